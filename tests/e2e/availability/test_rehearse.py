"""Goal: `boreal rehearse` tells a pool that survives a failover from one that does not.

Method: a small HTTP server with a naive or a careful pool, on the suite's cluster.
"""

import json
import shlex
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil
import psycopg
import pytest

from boreal.local import aws
from boreal.testing import Cluster
from lab.rehearse.scenarios import SCENARIOS
from tests.released.json_fields import check_fields
from tests.support.aws_account import Account
from tests.support.command import BOREAL
from tests.support.lab import pooled_server
from tests.support.lab.processes import is_running
from tests.support.lab.rehearsals import application_port
from tests.support.services import needs
from tests.support.waiting import TIMEOUT_S, until

READERS = 1


def _rehearse(directory, pool, *options):
    port = application_port()
    check = f"--check=curl -fsS --noproxy '*' 127.0.0.1:{port}"
    server = (sys.executable, pooled_server.__file__, str(port), pool)
    return [BOREAL, "rehearse", check, f"--report-dir={directory}", *options, "--", *server]


def _outcomes(command):
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=5 * TIMEOUT_S, check=False
    )
    assert done.stdout, done.stderr
    printed = json.loads(done.stdout)
    check_fields("rehearse", printed)
    return done.returncode, {each["scenario"]: each for each in printed}


@needs("curl")
@pytest.mark.expects("restart", "failover")
def test_a_careful_pool_recovers_from_a_failover(cluster, tmp_path):
    former = cluster.writer_name()
    options = (f"--data-dir={cluster.directory}", "--scenario=failover", "--stale-dns=1s")
    options += (f"--setup=env; echo {cluster.config.password}", "--within=2min", "--json")
    code, found = _outcomes(_rehearse(tmp_path, "careful", *options))
    assert (code, found["failover"]["holds"]) == (0, "passed"), found
    assert found["failover"]["recovered_after_s"] > 0
    assert "GET" in (tmp_path / "rehearse-failover.application.log").read_text()
    result = json.loads((tmp_path / "rehearse-failover.json").read_text())
    assert [span["title"] for span in result["stale_endpoint"]] == [former]
    assert result["duration_s"] < 120, "it did not end early"
    published = "".join(file.read_text() for file in tmp_path.rglob("*") if file.is_file())
    assert "PGPASSWORD=***" in published
    assert cluster.config.password not in published
    assert aws.find(cluster.directory).secret_key not in published


@needs("curl")
@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.expects("restart", "failover")
def test_a_naive_pool_fails_with_its_causes_and_spoils_no_later_scenario(cluster, tmp_path):
    options = (f"--data-dir={cluster.directory}", "--stale-dns=2s", "--json")
    code, found = _outcomes(_rehearse(tmp_path, "naive", *options))
    assert (code, tuple(found)) == (1, tuple(SCENARIOS))
    assert found["failover"]["cause"]["title"] == "writes reach a reader"
    assert "#writes-reach-a-reader" in Path(found["failover"]["report"]).read_text()
    assert found["silent-writer"]["cause"]["title"] == "sessions hang"
    assert [found[name]["holds"] for name in ("reboot", "lost-reader")] == ["passed", "void"]
    assert found["lost-reader"]["skipped"]


@pytest.mark.long
@pytest.mark.parametrize("is_temporary", [False, True])
def test_a_killed_lab_leaves_no_process(cluster, tmp_path, is_temporary):
    """It is killed while the application starts, and a check hangs. Both ignore SIGTERM."""
    started, hangs = tmp_path / "started", tmp_path / "hangs"
    place = () if is_temporary else (f"--data-dir={cluster.directory}",)
    check = f"test -s {started} && trap '' TERM && touch {hangs} && sleep 600"
    server = f"trap '' TERM; echo $BOREAL_DATA_DIR >{shlex.quote(str(started))}; sleep 600 & wait"
    options = (f"--check={check}", "--check-timeout=10min", f"--report-dir={tmp_path}", *place)
    with subprocess.Popen([BOREAL, "rehearse", *options, "--", "sh", "-c", server]) as lab:
        try:
            until(hangs.exists, "the check to hang")
            children = psutil.Process(lab.pid).children(recursive=True)
            marks = {f"--owner={child.pid}" for child in children}
            marks |= {started.read_text().strip()} if is_temporary else set()
        finally:
            lab.kill()

    def left():
        marked = [
            each
            for each in psutil.process_iter(["cmdline"])
            if any(mark in " ".join(each.info["cmdline"] or ()) for mark in marks)
        ]
        return [each for each in (*children, *marked) if is_running(each.pid)]

    until(lambda: left() == [], "the lab's processes to end")


def _hiding_errors(pool):
    with suppress(psycopg.Error):
        pool.write()


@pytest.mark.long
def test_a_pool_is_judged_within_a_test():
    with Cluster(readers=1) as cluster, cluster.rehearsal(stale_dns_s=2) as rehearsal:
        careful, naive = (pooled_server.Pool(rehearsal.dsn, careful=it) for it in (True, False))
        assert rehearsal.assert_recovers(careful.write, cluster.fail_over, within_s=120) > 0
        with pytest.raises(AssertionError, match="read-only transaction"):
            rehearsal.assert_recovers(naive.write, cluster.fail_over, within_s=20)
        with pytest.raises(AssertionError, match="readers have refused"):
            rehearsal.assert_recovers(partial(_hiding_errors, naive), lambda: None, within_s=2)
        with pytest.raises(AssertionError, match="committed nothing"):
            rehearsal.assert_recovers(lambda: None, lambda: None, within_s=0)
        careful.close()
        naive.close()


_LOOK_UP = """
import json, os, sys, botocore.session
client = botocore.session.Session().create_client
(found,) = client("rds").describe_db_clusters(DBClusterIdentifier="main")["DBClusters"]
told = found["Endpoint"], found["ReaderEndpoint"], str(found["Port"])
given = [os.environ[name] for name in ("PGHOST", "DATABASE_READER_HOST", "PGPORT")]
print(json.dumps([told, given]), flush=True)
if sys.argv[1:]:
    import psycopg
    for port in (found["Port"], 1):
        token = client("rds").generate_db_auth_token(told[0], port, "by_token")
        try:
            psycopg.connect(user="by_token", password=token, sslmode="require").close()
            print("admitted")
        except psycopg.OperationalError:
            print("refused")
"""


def test_the_aws_api_tells_a_program_its_endpoints_and_takes_tokens_for_them(cluster):
    Account(cluster.boreal("aws-env")).client("rds").modify_db_cluster(
        DBClusterIdentifier="main", EnableIAMDatabaseAuthentication=True, ApplyImmediately=True
    )
    cluster.query("create user by_token in role rds_iam")

    def run(option, *arguments):
        command = (BOREAL, "exec", f"--data-dir={cluster.directory}", option, "--", sys.executable)
        first, *rest = subprocess.check_output(
            (*command, "-c", _LOOK_UP, *arguments), text=True, timeout=2 * TIMEOUT_S
        ).splitlines()
        return *json.loads(first), rest

    try:
        told, given, logins = run("--addresses", "log in")
        assert (told, logins) == (given, ["admitted", "refused"])
        assert run("--no-redirect")[0][2] == str(cluster.config.postgres_port)
    finally:
        cluster.query("drop user by_token")
