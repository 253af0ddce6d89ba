"""Goal: `boreal rehearse` passes an application only on evidence from the database.

Method: small applications whose checks succeed although they lose writes, and correct ones beside
them, on the suite's cluster. The rules themselves are tested in tests/unit/lab.
"""

import shlex
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from lab.rehearse.scenarios import SCENARIOS
from tests.support.lab.rehearsals import COUNTED, rehearsing
from tests.support.services import needs

READERS = 1

pytestmark = [needs("curl"), pytest.mark.expects("restart", "failover")]


@pytest.fixture
def rehearse(cluster, tmp_path):
    yield rehearsing(cluster, tmp_path)
    cluster.query("drop table if exists orders, jobs")


def test_acknowledged_writes_that_are_lost_are_counted(rehearse, tmp_path):
    junit = tmp_path / "results" / "junit.xml"
    options = ("--within=1s", "--stale-dns=2s", "--stored-timeout=1s", f"--junit={junit}")
    options += ('--verify=test -n "$BOREAL_DATABASE_URL" && echo unbalanced; false',)
    code, found = rehearse("failover", "exec APP answers-first", COUNTED, *options)
    assert (code, found["holds"]) == (1, "failed"), found
    failure = ElementTree.parse(junit).find(".//testcase[@name='failover']/failure")
    assert "\nmissing: " in failure.text
    assert "the verifying command gives exit code 1: unbalanced" in failure.text
    assert "The application&#x27;s errors" in Path(found["report"]).read_text()


@pytest.mark.long
def test_an_application_that_writes_elsewhere_is_void(rehearse):
    code, found = rehearse("reboot", "exec APP elsewhere", "--within=15s")
    assert (code, found["holds"]) == (1, "void")
    assert "committed nothing" in found["summary"]


@pytest.mark.long
def test_the_commits_tell_a_queue_from_dropped_writes(rehearse):
    code, found = rehearse("reboot", "exec APP drops", "--rate=5")
    assert (code, found["holds"]) == (1, "void"), found
    assert "--stored-ids" in found["summary"]
    code, found = rehearse("reboot", "exec APP queues", "--rate=5", "--within=2min")
    assert (code, found["holds"]) == (0, "passed"), found


@pytest.mark.long
def test_a_worker_without_a_port_is_tested_through_the_database(rehearse):
    script = (
        "import os; from lab.sessions import connect; "
        "connect(os.environ['BOREAL_DATABASE_URL'], 5)"
        ".run('insert into jobs values (%s)', int(os.environ['BOREAL_CHECK_ID']))"
    )
    check = shlex.join((sys.executable, "-c", script))
    options = (COUNTED, "--clients=1", "--rate=5", "--within=1min")
    code, found = rehearse("reboot", "while true; do APP worker; done", *options, check=check)
    assert (code, found["holds"]) == (0, "passed"), found


@pytest.mark.long
def test_a_lost_reader_that_the_application_does_not_use_tests_nothing(rehearse):
    code, found = rehearse("lost-reader", "exec APP careful")
    assert (code, found["holds"]) == (1, "void")
    assert found["summary"].startswith("nothing was tested")


@pytest.mark.long
def test_an_application_that_does_not_start_has_results_too(rehearse):
    code, found = rehearse(None, "echo no such file; exit 3")
    assert (code, found["scenario"], found["holds"]) == (1, [*SCENARIOS][-1], "void")
    assert "no such file" in found["summary"]
