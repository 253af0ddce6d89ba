"""Goal: root's strict umask does not shut the servers' account out, and opens no data to others.

Method: a fleet with a cluster of each engine, created by commands that run with the umask 077.
"""

import subprocess

import pytest

from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster, fleet_directory
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.command import BOREAL
from tests.support.incidents import fleet_logs
from tests.support.services import needs_root
from tests.support.waiting import TIMEOUT_S


class StrictUmaskCluster(LocalCluster):
    def _run(self, arguments, timeout_s):
        return subprocess.run(
            [BOREAL, *arguments],
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
            umask=0o077,
        )


def readable_by_others(directory):
    find = ["find", directory, "-type", "d", "!", "-perm", "-o=x", "-prune", "-o"]
    find += ["-type", "f", "-perm", "-o=r", "-printf", "%P\n"]
    return subprocess.check_output(find, text=True, timeout=TIMEOUT_S).splitlines()


@needs_root
@pytest.mark.long
def test_both_engines_start_under_a_strict_umask():
    with fleet_directory() as parent:
        fleet = StrictUmaskCluster(parent / "missing" / "fleet")
        with fleet_logs.watching(fleet.directory):
            try:
                fleet.up("--setting=work_mem=5MB")  # its check creates the engines' directory
                fleet.boreal("create", "shop", "--engine=mysql")
                assert fleet.query("show work_mem") == [("5MB",)]
                shop = MysqlCluster(directory_of(fleet.directory, "shop"))
                assert list(shop.query("select 1")) == [(1,)]
                readable = readable_by_others(fleet.directory)
                assert [x for x in readable if not x.endswith(".crt") and x[:7] != "engine/"] == []
            finally:
                fleet.boreal("down")
