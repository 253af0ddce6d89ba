"""Goal: each scenario that loses an instance tells a broken application from its correction.

Method: both run on one cluster of each engine. The rules themselves are tested in tests/unit/lab.
"""

import pytest

from tests.e2e.local import local_cluster
from tests.support.lab.rehearsals import COUNTED, rehearsing
from tests.support.services import needs

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    needs("curl"),
    pytest.mark.expects("restart", "failover"),
]

_OPTIONS = ("--rate=5", "--stale-dns=2s", "--check-timeout=10s", "--start-timeout=2min")


@pytest.fixture(scope="module", params=["postgres", "mysql"])
def fleet(request):
    with local_cluster(f"--engine={request.param}", "--readers=1") as running:
        yield running


@pytest.fixture
def failure(fleet, tmp_path):
    """Asserts that the corrected application passes and the broken one fails; returns how."""
    rehearse = rehearsing(fleet, tmp_path)

    def run(scenario, broken, corrected, *options, within="40s"):
        code, found = rehearse(scenario, corrected, *_OPTIONS, *options, "--within=3min")
        assert (code, found["holds"]) == (0, "passed"), found
        code, found = rehearse(scenario, broken, *_OPTIONS, *options, f"--within={within}")
        assert (code, found["holds"]) == (1, "failed"), found
        return found

    return run


def test_verdict_of_a_failover(failure):
    found = failure("failover", "exec APP answers-first", "exec APP careful")
    assert found["cause"]["title"] == "writes reach a reader"
    assert "readers have refused" in found["summary"]


def test_verdict_of_a_killed_writer(failure):
    supervised = "while true; do APP worker; sleep 1; done & exec APP careful"
    found = failure("killed-writer", "APP worker & exec APP careful", supervised, COUNTED)
    assert "worker`, pid" in found["summary"]


def test_verdict_of_a_silent_writer(failure):
    found = failure("silent-writer", "exec APP no-timeout", "exec APP careful")
    assert found["cause"]["title"] == "sessions hang"


def test_verdict_of_a_reboot(failure, request):
    found = failure("reboot", "exec APP locks-once", "exec APP locks-again", "--verify=true")
    assert found["cause"]["title"] == "a channel or lock is not taken again"
    names = {"postgres": "LISTEN changes, advisory lock 7", "mysql": "GET_LOCK leader"}
    (warning,) = found["warnings"]
    assert warning.endswith(names[request.node.callspec.params["fleet"]])


def test_verdict_of_a_lost_reader(failure):
    found = failure("lost-reader", "exec APP reads-once", "exec APP reads-again")
    assert found["summary"].startswith("not recovered")
