"""Goal: `lagging-reader` and `resume` give the right verdicts, and a lag harms nothing.

Method: a fleet for each engine, whose cluster has a reader and a minimum capacity of 0.
"""

import json
import subprocess
import sys
import time
from contextlib import closing

import pytest

from boreal.client.capacity import RESUME_S
from boreal.errors import NotNow
from boreal.testing import Cluster
from lab.sessions import SqlError, connect, retrying
from tests.support.command import BOREAL
from tests.support.lab import routine_server
from tests.support.lab.rehearsals import application_port
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S, until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), needs("curl")]


@pytest.fixture(scope="module", params=["postgres", "mysql"])
def fleet(request):
    with Cluster(engine=request.param, readers=1, capacity="0:16") as cluster:
        yield cluster


def _rehearse(fleet, directory, scenario, kind):
    """Return the verdict on `routine_server`, its cause's title, and the whole outcome."""
    port = application_port()
    command = (
        *(BOREAL, "rehearse", f"--data-dir={fleet.data_dir}", f"--scenario={scenario}", "--json"),
        f"--check=curl -fsS --noproxy '*' 127.0.0.1:{port}/$BOREAL_CHECK_ID",
        *("--stored-ids=select id from orders", "--rate=5", "--check-timeout=20s", "--within=90s"),
        *(f"--report-dir={directory}", "--", sys.executable, routine_server.__file__, str(port)),
        kind,
    )
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=8 * TIMEOUT_S, check=False
    )
    assert done.stdout, done.stderr
    (outcome,) = json.loads(done.stdout)
    print(outcome)  # shown after a failure
    return outcome["holds"], (outcome["cause"] or {}).get("title")


def test_verdict_of_a_lagging_reader(fleet, tmp_path):
    assert _rehearse(fleet, tmp_path, "lagging-reader", "stale") == ("failed", "reads are stale")
    assert _rehearse(fleet, tmp_path, "lagging-reader", "careful") == ("passed", None)
    assert _rehearse(fleet, tmp_path, "lagging-reader", "unread") == ("void", None)


def test_verdict_of_a_resume(fleet, tmp_path):
    broken = ("failed", "the application gives up on a resume")
    assert _rehearse(fleet, tmp_path, "resume", "impatient") == broken
    assert _rehearse(fleet, tmp_path, "resume", "careful") == ("passed", None)


def test_a_pool_that_prevents_the_pause_is_named(fleet, tmp_path):
    assert _rehearse(fleet, tmp_path, "resume", "pooled") == ("void", "the pool prevents the pause")


def test_a_test_pauses_an_idle_cluster_which_resumes_slowly(fleet):
    with closing(connect(fleet.dsn, TIMEOUT_S)), pytest.raises(NotNow, match="stayed in use"):
        fleet.pause(idle_within_s=1)
    fleet.pause()
    began_s = time.monotonic()
    connect(fleet.dsn, TIMEOUT_S).close()
    assert time.monotonic() - began_s > RESUME_S - 0.1


def _run(dsn, statement):
    return retrying(dsn, lambda session: session.run(statement))


def _lags(fleet):
    """Whether a reader takes over a second to show a commit."""
    number = time.time_ns()
    try:
        with closing(connect(fleet.reader_dsn, TIMEOUT_S)) as reader:
            _run(fleet.dsn, f"insert into lagged values ({number})")
            began_s = time.monotonic()
            until(lambda: reader.run(f"select 1 from lagged where id = {number}"), "the row")
    except SqlError:  # the reader is restarting
        return None
    return time.monotonic() - began_s > 1


def test_a_lag_loses_nothing_in_a_failover_and_ends_with_a_killed_command(fleet):
    _run(fleet.dsn, "create table lagged (id bigint)")
    command = (BOREAL, "exec", f"--data-dir={fleet.data_dir}", "--reader-lag=3s", "--")
    with subprocess.Popen(
        (*command, "sh", "-c", "echo; exec cat"), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as lagging:
        lagging.stdout.readline()
        for number, fault in enumerate((fleet.fail_over, lambda: fleet.kill(fleet.writer()))):
            until(lambda: _lags(fleet), "the reader to lag")
            _run(fleet.dsn, f"insert into lagged values ({number})")
            fault()
            assert _run(fleet.dsn, f"select id from lagged where id = {number}")
        until(lambda: _lags(fleet), "the restarted reader to lag")
        lagging.kill()
    until(lambda: _lags(fleet) is False, "the lag to end")
    assert len(_run(fleet.reader_dsn, "select id from lagged where id < 2")) == 2
