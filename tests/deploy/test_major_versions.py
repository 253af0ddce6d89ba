"""Goal: containers run PostgreSQL 18, and get there in place or by a blue/green deployment."""

from __future__ import annotations

import json

import pytest

from boreal.engines.majors import MAJORS
from lab.workloads.ledger_run import LedgerRun
from tests.deploy.compose.builds import with_builds
from tests.deploy.compose.stack import whole
from tests.deploy.composed import composed_cluster

NEW = MAJORS[18].bundled
UPGRADE_S = 900
"""An upgrade starts many servers in turn, and beside other suites containers get little CPU."""


def versions(stack, name):
    rows = json.loads(stack.boreal("status", f"--cluster={name}", "--json"))["compute"]
    return {row["postgres"]["version"] for row in rows}


@pytest.mark.long
@pytest.mark.timeout(2400, func_only=True)
def test_a_clone_is_upgraded_in_place_and_main_by_blue_green(image):
    with with_builds(image, NEW) as both, composed_cluster(both) as stack:
        stack.up("RUNTIME=docker")
        stack.boreal("clone", "trial")
        in_place = ("upgrade", "--cluster=trial", "--to=18", "--allow-major-version-upgrade")
        print(stack.boreal(*in_place, timeout_s=UPGRADE_S))
        assert versions(stack, "trial") == {NEW}
        stack.boreal("drop", "trial", "--yes")

        with LedgerRun(stack.dsn, rate=5, timeout_s=8) as ledger:
            ledger.progress()
            print(stack.boreal("blue-green", "create", "--to=18", "--yes", timeout_s=UPGRADE_S))
            print(stack.boreal("blue-green", "switchover"))
            ledger.progress()
        assert ledger.violations(one_history=False) == []
        whole(stack)
        assert versions(stack, "main") == {NEW}
        assert stack.query("show server_version") == [(NEW,)]
