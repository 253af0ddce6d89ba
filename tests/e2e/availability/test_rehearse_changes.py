"""Goal: the scenarios `blue-green` and `command` tell a broken application from its correction.

Method: one small server with and without each fault, on a cluster of each engine.
"""

import json
import shlex
import subprocess
import sys

import pytest

from boreal.testing import Cluster
from tests.e2e.local import local_cluster
from tests.support.command import BOREAL
from tests.support.lab import changed_server, pooled_server
from tests.support.lab.rehearsals import application_port
from tests.support.services import needs

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), needs("curl")]

SERVER = (sys.executable, changed_server.__file__)


@pytest.fixture(scope="module", params=["postgres", "mysql"])
def fleet(request):
    with local_cluster(f"--engine={request.param}") as running:
        yield running


def _outcome(fleet, directory, scenario, kind, *options):
    port = application_port()
    check = f"--check=curl -fsS --noproxy '*' 127.0.0.1:{port}/$BOREAL_CHECK_ID"
    place = (f"--data-dir={fleet.directory}", f"--report-dir={directory / kind}")
    options += (
        f"--scenario={scenario}",
        "--rate=5",
        "--json",
        "--stored-ids=select id from orders",
    )
    command = [BOREAL, "rehearse", check, *place, *options, "--", *SERVER, str(port), kind]
    done = subprocess.run(command, capture_output=True, text=True, timeout=400, check=False)
    assert done.stdout, done.stderr
    (found,) = json.loads(done.stdout)
    assert done.returncode == (found["holds"] != "passed")
    return found


def test_verdict_of_a_blue_green_switchover(fleet, tmp_path):
    broken = _outcome(fleet, tmp_path, "blue-green", "trusts-the-role", "--within=12s")
    assert broken["holds"] == "failed", broken
    assert broken["cause"]["title"] == "sessions stay on the former blue cluster"
    corrected = _outcome(fleet, tmp_path, "blue-green", "careful")
    assert corrected["holds"] == "passed", corrected
    assert corrected["recovered_after_s"] > 0
    assert "test-" not in fleet.boreal("clusters"), "a former blue is left"


def test_verdict_of_a_command(fleet, tmp_path):
    migrate = f"--during={shlex.join((*SERVER, '0', 'migrate'))}"
    corrected = _outcome(fleet, tmp_path, "command", "careful", migrate)
    assert corrected["holds"] == "passed", corrected
    assert "the longest time without a success" in str(corrected["evidence"])
    broken = _outcome(fleet, tmp_path, "command", "stays-in-a-transaction", migrate, "--within=4s")
    assert broken["holds"] == "failed", broken
    assert broken["cause"]["title"] == "a lock is held for long"
    (lock,) = (line for line in broken["evidence"] if line.startswith("`alter table orders add"))
    assert "idle in a transaction" in lock


def test_a_switchover_within_a_test():
    with Cluster() as cluster, cluster.rehearsal(stale_dns_s=2) as rehearsal:
        careful, naive = (pooled_server.Pool(rehearsal.dsn, careful=it) for it in (True, False))
        assert rehearsal.assert_recovers(careful.write, rehearsal.switch_over, within_s=120) > 0
        with pytest.raises(AssertionError, match="read-only transaction"):
            # The time includes the making of the former blue: about 20 s on a busy machine.
            rehearsal.assert_recovers(naive.write, rehearsal.switch_over, within_s=60)
        careful.close()
        naive.close()
