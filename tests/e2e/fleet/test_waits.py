"""Goal: a wait shows why it lasts, and ends early if it cannot succeed.

Method: one fleet, in which a file takes the place of an instance's log directory, and whose control
plane is killed at last.
"""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from boreal.errors import BadUsage, ProcessFailed
from boreal.operations import instances
from boreal.operations.reporter import Silent
from tests.e2e.local import local_cluster
from tests.e2e.rds import ENGINE
from tests.support.aws_account import Account
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.expects("restart", "failover")


@pytest.fixture(scope="module")
def fleet():
    with local_cluster() as running:
        yield running


@pytest.fixture(scope="module")
def rds(fleet):
    return Account(fleet.boreal("aws-env")).client("rds")


@pytest.mark.long
def test_an_instance_that_cannot_start_ends_every_wait_until_it_is_repaired(fleet, rds):
    def described():
        return rds.describe_db_instances(DBInstanceIdentifier="second")["DBInstances"][0]

    obstacle = fleet.directory / "db-2" / "logs"
    obstacle.parent.mkdir()
    obstacle.parent.chmod(0o755)
    obstacle.touch()
    new = {"DBInstanceIdentifier": "second", "DBInstanceClass": "db.t4g.medium", **ENGINE}
    rds.create_db_instance(DBClusterIdentifier="main", **new)
    until(lambda: "db-2" in fleet.instances, "the instance to be placed")
    with ThreadPoolExecutor() as threads:
        commands = (("up",), ("wait", "--readers=1"))
        outputs = list(threads.map(lambda words: fleet.boreal(*words, check=False), commands))
    cause = f"File exists: '{obstacle}'"
    for output in outputs:
        for start in ("note: still waiting", "error: .*gave up waiting"):
            assert re.search(f"{start} .*db-2 cannot start: .*{re.escape(cause)}", output)
    assert "db-1 is the writer" in fleet.boreal("wait")  # it needs no reader

    assert described()["DBInstanceStatus"] == "failed"
    assert any(cause in each["Message"] for each in described()["StatusInfos"])
    events = rds.describe_events(SourceType="db-instance", SourceIdentifier="second")["Events"]
    (failure,) = (each for each in events if each["EventCategories"] == ["failure"])
    assert cause in failure["Message"]

    obstacle.unlink()
    assert "readers: second" in fleet.boreal("wait", "--readers=1")
    until(lambda: described()["DBInstanceStatus"] == "available", "the instance to be available")
    assert all(each["Normal"] for each in described()["StatusInfos"])


def test_the_wait_for_a_new_reader_ends_if_it_was_removed(fleet):
    waiting = instances._await_added(fleet.config, fleet.entry().spec, "db-3", Silent())
    with pytest.raises(BadUsage, match="db-3 was removed before it took clients"):
        asyncio.run(asyncio.wait_for(waiting, TIMEOUT_S))


def test_an_agent_that_cannot_run_reports_why(fleet):
    def error():
        return fleet.entry().state.start_failures["db-1"].error

    fleet.restart_with("db-1", "--postgres=/nowhere")
    until(lambda: "there is no PostgreSQL in /nowhere" in error(), "the agent's report")


@pytest.mark.long
def test_a_wait_for_a_change_ends_with_the_control_plane(fleet):
    spec = fleet.entry().spec
    fleet.boreal("kill", "control")
    ended = "gave up waiting for .*: the control plane has ended"
    with ThreadPoolExecutor() as thread:
        command = thread.submit(fleet.boreal, "wait", check=False)
        with pytest.raises(ProcessFailed, match=ended):
            fleet.catalog(lambda catalog: catalog.wait(spec, lambda _: False, "the switchover"))
    assert re.search(ended, command.result())
