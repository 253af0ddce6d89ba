"""Goal: a volume of format 5 gives back the pages that its release kept for nothing.

Method: that release keeps a dropped snapshot's images, and on a replaced node a dropped table's
initial pages. This checkout starts the directory, and its nodes are killed as they free those.
"""

import json
import subprocess

import pytest

from boreal.errors import NotNow
from boreal.local.command_lines import command_line
from boreal.local.processes import LocalProcesses
from tests.e2e.local import LocalCluster, fleet_directory
from tests.e2e.space import MIB, collect_garbage, page_file_bytes
from tests.released.test_upgrade import REPOSITORY, ReleasedCluster, install_release
from tests.support.incidents import expect
from tests.support.services import only_if
from tests.support.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.long,
    only_if((REPOSITORY / ".git").exists(), "needs the repository's history"),
    pytest.mark.timeout(1500),
]

NOISE = "(select string_agg(md5(random()::text || id || n), '') from generate_series(1, 20) n)"
SUM = "select count(*), sum(hashtext(body)) from kept"
TAKE_BUNDLE = """
import asyncio, pathlib, sys
from boreal.client.control import connect
from boreal.errors import NotNow
from boreal.local import cluster

async def take():
    async with connect(cluster.load(pathlib.Path(sys.argv[1]))) as control:
        return await control.take_bundle()

try:
    print(asyncio.run(take()).end_lsn)
except NotNow:
    pass
"""


class CollectedCluster(ReleasedCluster):
    """Makes the calls of `collect_garbage` with the release's code; it knows none of ours."""

    def status(self):
        command = [self._program, "status", f"--data-dir={self.directory}", "--json"]
        done = subprocess.run(command, stdout=subprocess.PIPE, timeout=TIMEOUT_S, check=False)
        return json.loads(done.stdout)

    def take_bundle(self):
        command = [self._program.with_name("python"), "-I", "-c", TAKE_BUNDLE, self.directory]
        if not (end_lsn := subprocess.check_output(command, timeout=TIMEOUT_S)):
            raise NotNow("the writer cannot take a bundle now")
        return int(end_lsn)


def leak_space(old):
    for table in ("kept", "dropped"):
        rows = f"select id, {NOISE} as body from generate_series(1, 30000) id"
        old.query(f"create table {table} with (fillfactor = 10) as {rows}")
    collect_garbage(old)
    old.boreal("storage replace", "sn-6")
    old.boreal("snapshot", "day")
    old.query("update kept set id = -id; drop table dropped")
    collect_garbage(old)
    old.boreal("drop", "day", "--yes")
    until(lambda: len([*old.directory.glob("sn-*/volumes/*")]) == 6, "the snapshot's deletion")


def kill_at_first_write(fleet, node, store):
    """A node that runs alone writes to its page stores only to sweep them."""
    (file,) = (fleet.directory / node).glob(f"volumes/*/pages/{store}/data.mdb")
    before, processes = file.stat().st_mtime_ns, LocalProcesses(fleet.directory)
    processes.start(node, command_line(fleet.config, node))
    until(lambda: file.stat().st_mtime_ns != before, "the sweep to begin")
    processes.kill(node)


def test_leaked_space_comes_back_also_after_kills(tmp_path):
    program = install_release(tmp_path, "8a5f7bd5")
    with fleet_directory() as directory:
        old, new = CollectedCluster(directory, program), LocalCluster(directory)
        expect("traceback", matching="_schedule_rpc_coro")
        old.up("--history-size=0", "--retain-log-mib=16", "--postgres=bundled")
        leak_space(old)
        rows = old.query(SUM)
        old.boreal("down")
        leaked = page_file_bytes(old)
        kill_at_first_write(new, "sn-1", "index")
        kill_at_first_write(new, "sn-7", "imports")
        new.boreal("up")
        until(lambda: all(size < 0.6 * leaked[x] for x, size in page_file_bytes(new).items()))
        print({x: (leaked[x] // MIB, size // MIB) for x, size in page_file_bytes(new).items()})
        new.boreal("restart", "--cold", "db-1")
        assert new.query(SUM) == rows
        new.boreal("verify")
        new.boreal("down")
        new.boreal("verify", "--offline", "sn-7")
