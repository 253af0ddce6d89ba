"""A whole cluster of real processes, driven as a person drives it: by the `boreal` command."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from typing import Any

import psutil
import psycopg

from boreal.client.control import connect
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.errors import NotWriter
from boreal.local import cluster, ports
from boreal.local.processes import LocalProcesses
from boreal.names import CACHE_RECORD
from boreal.operations import status
from boreal.operations.pausing import resumed
from boreal.rpc.generated import compute_pb2
from tests.support import sql
from tests.support.command import run_boreal
from tests.support.incidents import expect, fleet_logs
from tests.support.waiting import TIMEOUT_S, until

NODES = tuple(f"sn-{n}" for n in range(1, 7))


def _provoked_by(verb: str, arguments: list[str]) -> tuple[str, ...]:
    """The incidents that a command is meant to cause. The loss of a storage node causes none."""
    disrupts = verb in {"kill", "pause", "restart"}
    if verb == "failover" or (disrupts and any(name.startswith("db-") for name in arguments)):
        return ("restart", "failover")
    if verb == "kill" and not any(name.startswith("sn-") for name in arguments):
        return ("restart",)
    return ()


class LocalCluster:
    """One cluster in a directory of its own."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port = ports.free_ports(1)[0]

    def boreal(self, *arguments: str, timeout_s: float = TIMEOUT_S, check: bool = True) -> str:
        """Run one `boreal` command on this cluster; return what it printed.

        A successful `--json` gives only standard output: a slow command also shows its progress.
        """
        verb, *rest = arguments
        expect(*_provoked_by(verb, rest))
        fleet_logs.open_new()
        done = self._run([*verb.split(), f"--data-dir={self.directory}", *rest], timeout_s)
        printed = done.stdout + (done.stderr or "")
        if check and done.returncode != 0:
            raise AssertionError(f"boreal {' '.join(arguments)} failed:\n{printed}")
        return printed if done.returncode else done.stdout

    def _run(self, arguments, timeout_s):
        merged = "--json" not in arguments or arguments[0] == "import"  # its tests read both
        return run_boreal(*arguments, merged=merged, timeout_s=timeout_s)

    def up(self, *options: str) -> None:
        """Start it, or what is missing of it."""
        self.boreal("up", f"--port={self.port}", *options, timeout_s=TIMEOUT_S)

    def status(self) -> dict[str, Any]:
        """What `boreal status --json` prints, without a process for each time a test asks."""
        return status.to_json(asyncio.run(status.gather(self.config)))

    @property
    def config(self) -> cluster.ClusterConfig:
        """Names, ports, connection strings."""
        return cluster.load(self.directory)

    @property
    def dsn(self) -> str:
        """The master user's connection string, at the writer endpoint."""
        return self.config.dsn

    @property
    def reader_dsn(self) -> str:
        """The same at the reader endpoint."""
        return self.config.reader_dsn

    def dsn_of(self, instance: str) -> str:
        """The same at one instance, whatever its role."""
        return self.config.instance_dsn(instance)

    def connect(
        self, dsn: str | None = None, **options: Any
    ) -> psycopg.Connection[tuple[Any, ...]]:
        """An autocommit connection of the master user; without a `dsn`, to the writer endpoint."""
        return psycopg.connect(dsn or self.dsn, autocommit=True, connect_timeout=30, **options)

    def query(self, statement: str, dsn: str | None = None, **options: bool) -> list[tuple]:
        """`sql.query`; without a `dsn`, at the writer endpoint."""
        return sql.query(lambda: self.connect(dsn), statement, **options)

    # --- instances -------------------------------------------------------------------------------

    @property
    def instances(self) -> tuple[str, ...]:
        """Every instance's name."""
        return self.config.instance_names

    def writer_name(self) -> str:
        """The writer at work, waited for if there is none."""
        return until(lambda: self._writer() or None, "a writer").instance

    def reader_names(self) -> list[str]:
        """The instances that are not the writer at work."""
        writer = self.writer_name()
        return [name for name in self.instances if name != writer]

    def _writer(self) -> compute_pb2.ComputeStatus | None:
        async def ask() -> compute_pb2.ComputeStatus:
            async with connect(self.config) as remote:
                return await remote.writer()

        try:
            return asyncio.run(ask())
        except NotWriter:
            return None

    def instance_status(self, name: str) -> compute_pb2.ComputeStatus:
        """What an instance says of itself."""

        async def ask() -> compute_pb2.ComputeStatus:
            async with connect(self.config) as remote:
                return await remote.instance_status(name)

        return asyncio.run(ask())

    def catalog(self, call):
        """The result of `call`, a coroutine function that takes the catalog's client."""

        async def ask():
            async with connect(self.config) as control:
                return await call(control.catalog)

        return asyncio.run(ask())

    def chosen_settings(self) -> dict[str, str]:
        """The settings that the cluster stores, by name."""
        listed = json.loads(self.boreal("settings", "--json"))
        return {each["name"]: each["value"] for each in listed}

    def entry(self):
        """This cluster's spec and state."""
        return self.catalog(lambda catalog: catalog.get(self.config.name))

    @contextmanager
    def held(self):
        """Within it the cluster runs and does not pause."""
        with asyncio.Runner() as runner:
            stack = AsyncExitStack()
            runner.run(stack.enter_async_context(resumed(self.config)))
            try:
                yield
            finally:
                runner.run(stack.aclose())

    def agent_address(self) -> str:
        """Of the present writer's agent."""
        return self.config.instance(self.writer_name()).agent_address

    def admin_address(self, instance: str) -> dict[str, str]:
        """The `host` and `port` of the Unix socket on which the agent logs in to PostgreSQL."""
        port = (self.pgdata(instance) / "postmaster.pid").read_text().splitlines()[3]
        return {"host": str(self.pgdata(instance).with_name("run")), "port": port}

    def pgdata(self, instance: str = "db-1") -> Path:
        """An instance's PostgreSQL data directory."""
        return self.directory / instance / "pgdata"

    def kill_cold(self, instance: str = "db-1") -> None:
        """Kill an instance whose next life is to have every page from storage."""
        (self.directory / instance / CACHE_RECORD).unlink(missing_ok=True)
        self.boreal("kill", instance)

    def restart_with(self, name: str, *options: str) -> None:
        """Start a process anew with these options beside its own."""
        record = json.loads((self.directory / "run" / f"{name}.json").read_text())
        LocalProcesses(self.directory).restart(name, [*record["command"], *options])

    def postmaster(self, instance: str = "db-1") -> int:
        """The pid of an instance's PostgreSQL."""
        return int((self.pgdata(instance) / "postmaster.pid").read_text().split()[0])

    def events(self) -> list[dict[str, Any]]:
        """`boreal events --json`."""
        return [json.loads(line) for line in self.boreal("events", "--json").splitlines()]

    @property
    def engine(self) -> PostgresBinaries:
        """The PostgreSQL it runs."""
        return find_binaries(self.config.fleet.engine_dir, self.config.installation)

    def pid(self, name: str) -> int:
        """The pid of a process of the cluster."""
        record = json.loads((self.directory / "run" / f"{name}.json").read_text())
        return int(record["pid"])

    def take_bundle(self) -> int:
        """Have the writer take a bundle; return the LSN it is consistent at."""

        async def ask() -> int:
            async with connect(self.config) as remote:
                return (await remote.take_bundle()).end_lsn

        return asyncio.run(ask())

    def kill_pid(self, pid: int, name: str) -> None:
        """SIGKILL one process of the cluster, after a look that it is the one meant."""
        process = psutil.Process(pid)
        assert process.name() == name
        assert any(str(self.directory) in part for part in process.cmdline())
        expect("restart", "failover")
        process.kill()

    def pgbench(self, *arguments: str, dsn: str | None = None) -> subprocess.Popen[str]:
        """Start pgbench; without a `dsn`, at the writer endpoint."""
        return subprocess.Popen(
            [str(self.engine.tool("pgbench")), *arguments, dsn or self.dsn],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )


@contextmanager
def fleet_directory(*, long_path: bool = False) -> Iterator[Path]:
    """An empty directory for a fleet, with its logs watched. Stopped and deleted afterwards.

    With `long_path`, its path alone is too long for the address of a Unix socket.
    """
    suffix = "-long" * 22 if long_path else ""
    directory = Path(tempfile.mkdtemp(suffix, "boreal-test-", dir="/var/tmp"))
    directory.chmod(0o755)  # the server's account must get in
    try:
        with fleet_logs.watching(directory):
            try:
                yield directory
            finally:
                LocalCluster(directory).boreal("down")
    finally:
        if directory.exists():  # a refused first `up` deletes it
            shutil.rmtree(directory)


@contextmanager
def local_cluster(
    *options: str, kind: type[LocalCluster] = LocalCluster, long_path: bool = False
) -> Iterator[LocalCluster]:
    """A running cluster in a `fleet_directory`. `options` are those of `boreal up`."""
    with fleet_directory(long_path=long_path) as directory:
        running = kind(directory)
        running.up(*options)
        yield running
