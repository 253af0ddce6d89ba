"""Goal: the fixtures of `boreal.testing` isolate a user's tests, and leave nothing behind.

Method: a real pytest runs a user's tests, with a temporary directory that only it uses.
"""

import os
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import psutil
import psycopg
import pytest

from boreal.client.aws import AwsClient
from boreal.errors import BadUsage
from boreal.operations.aws import environment
from boreal.testing.postgres import PostgresTemplate
from boreal.testing.requirements import Requirements
from boreal.testing.run import Run
from boreal.testing.template import TEMPLATE
from boreal.testing.workspace import Workspace
from boreal.urls import with_database
from tests.e2e.clones import names
from tests.support.waiting import TIMEOUT_S, until

CONFTEST = """
from pathlib import Path
import psycopg, pytest

pytest_plugins = ["boreal.testing"]
LEFT_OPEN = []

def pytest_configure():
    from boreal.local import cluster
    from boreal.testing import run

    cluster.default_data_dir = lambda: Path("no-fleet")  # the machine's own may be running
    run._CLONE_WAL_BYTES = 2**21

@pytest.fixture(scope="session")
def boreal_prepare():
    def migrate(dsn):
        with open("preparations", "a") as file:
            file.write("once")
        LEFT_OPEN.append(psycopg.connect(dsn, autocommit=True))
        LEFT_OPEN[0].execute("create table orders (id serial); insert into orders default values")

    return migrate
"""

ISOLATED = """
import boto3, psycopg, pytest

@pytest.mark.parametrize("rows", [1, 50_000, 1])
def test_is_alone(boreal_database, boreal_aws, worker_id, rows):
    connection = psycopg.connect(boreal_database)  # left open, in a transaction
    connection.execute("insert into orders select from generate_series(1, %s)", [rows])
    connection.commit()
    assert connection.execute("select count(*), max(id) from orders").fetchone() == (rows + 1,) * 2
    data, target = boto3.client("rds-data"), boreal_aws.data_api_options
    found = data.execute_statement(sql="select count(*), current_database() from orders", **target)
    assert found["records"] == [[{"longValue": rows + 1}, {"stringValue": connection.info.dbname}]]
    data.begin_transaction(**target)  # left open, too
    with open(f"servers-{worker_id}", "a") as file:
        print(connection.execute("select pg_postmaster_start_time()").fetchone()[0], file=file)
"""

KILLED = """
import os, signal
from boreal.testing import Cluster

def test_is_killed(boreal_aws):
    with Cluster():
        os.killpg(0, signal.SIGKILL)
"""

CHOSEN = """
import psycopg

def test_has_icu_and_auroras_order(boreal_database):
    with psycopg.connect(boreal_database) as connection:
        assert connection.info.server_version // 10_000 == 18
        query = "select 'apple' < 'Banana', 'a' < 'B' collate \\"en-x-icu\\""
        assert connection.execute(query).fetchone() == (True, True)
"""

LIKE_AURORA = """
import os, boto3, psycopg, pytest

def test_has_auroras_mode_order_and_data_api(boreal_aws):
    data, target = boto3.client("rds-data"), boreal_aws.data_api_options
    sql = "select current_setting('boreal.like_aurora')::bool and 'apple' < 'Banana'"
    assert data.execute_statement(sql=sql, **target)["records"] == [[{"booleanValue": True}]]
    text = [{"name": "id", "value": {"stringValue": "1"}}]
    with pytest.raises(data.exceptions.DatabaseErrorException, match="operator does not exist"):
        data.execute_statement(sql="select from orders where id = :id", parameters=text, **target)

def test_the_shell_leads_no_client_elsewhere(boreal_aws, boreal_database):
    assert "AWS_ENDPOINT_URL_RDS_DATA" not in os.environ
    assert "aws-cli-rules" in os.environ["AWS_DATA_PATH"]
    for dsn in (boreal_database, ""):
        with psycopg.connect(dsn) as connection:
            assert connection.info.dbname == boreal_aws.database

def test_the_shell_is_back_afterwards():
    assert os.environ["PGHOSTADDR"] == "no address"
"""


@pytest.fixture
def temporary():
    """Unlike `tmp_path`, it is open to the servers' account."""
    with tempfile.TemporaryDirectory(prefix="boreal-tmp-") as directory:
        Path(directory).chmod(0o755)
        yield Path(directory)


def run_pytest(project, temporary, tests, *options, **variables):
    (project / "conftest.py").write_text(CONFTEST)
    (project / "test_user.py").write_text(tests)
    environment = {k: v for k, v in os.environ.items() if k != "BOREAL_DATA_DIR"}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-q", f"--basetemp={project / 'tmp'}", *options],
        cwd=project,
        env={**environment, **variables, "TMPDIR": str(temporary)},
        capture_output=True,
        text=True,
        check=False,
        start_new_session=True,
        timeout=3 * TIMEOUT_S,
    )


def left_in(directory):
    processes = psutil.process_iter(["cmdline", "cwd"])
    return [*directory.iterdir(), *(p for p in processes if str(directory) in str(p.info))]


@pytest.mark.long
def test_workers_share_one_preparation_and_replace_a_full_clone(tmp_path, temporary):
    run = run_pytest(tmp_path, temporary, ISOLATED, "--numprocesses=2", "--dist=each")
    assert "6 passed" in run.stdout, run.stdout + run.stderr
    assert (tmp_path / "preparations").read_text() == "once"
    for worker in ("gw0", "gw1"):
        first, second, third = (tmp_path / f"servers-{worker}").read_text().splitlines()
        assert first == second != third
    until(lambda: left_in(temporary) == [])


def test_a_killed_pytest_leaves_no_clone_snapshot_or_fleet(cluster, tmp_path, temporary):
    databases = cluster.query("select datname from pg_database order by 1")
    run = run_pytest(tmp_path, temporary, KILLED, "--boreal-data-dir", cluster.directory)
    assert run.returncode == -9, run.stdout + run.stderr
    until(lambda: left_in(temporary) == [])
    assert names(cluster) == ["main"]
    with closing(AwsClient(environment(cluster.config))) as aws:
        listed = aws.call("secretsmanager", "list_secrets", IncludePlannedDeletion=True)
    assert [each for each in listed["SecretList"] if each["Name"].startswith("test-")] == []
    assert cluster.query("select datname from pg_database order by 1") == databases


@pytest.mark.long  # that the options are never ignored: the next test
def test_a_throwaway_fleet_has_the_chosen_version_and_locale(tmp_path, temporary):
    options = ("--boreal-engine-version", "18", "--boreal-locale", "en_US.UTF-8")
    run = run_pytest(tmp_path, temporary, CHOSEN, *options)
    assert "1 passed" in run.stdout, run.stdout + run.stderr


def test_a_throwaway_fleet_and_its_aws_api_are_like_aurora(tmp_path, temporary):
    shell = {
        "PGHOSTADDR": "no address",
        "PGSSLMODE": "disable",
        "AWS_ENDPOINT_URL_RDS_DATA": "no URL",
    }
    run = run_pytest(tmp_path, temporary, LIKE_AURORA, **shell)
    assert "3 passed" in run.stdout, run.stdout + run.stderr


def test_a_cluster_is_used_only_if_it_has_the_required_version_and_locale(cluster):
    Requirements(engine="postgres", engine_version="17", locale="en_US.UTF-8").check(cluster.config)
    assert Requirements(engine="postgres").accepts_default_fleet(cluster.config)
    for wrong in ({"engine": "mysql"}, {"engine_version": "18"}, {"locale": "C"}):
        assert not Requirements(**wrong).accepts_default_fleet(cluster.config)
        with pytest.raises(BadUsage, match="but the cluster to clone"):
            Requirements(**wrong).check(cluster.config)


def test_databases_made_and_dropped_in_the_background_leave_tests_isolated(cluster):
    def execute(dsn, statement):
        with psycopg.connect(dsn, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def database():
        return run.database(lambda dsn: execute(dsn, "create table t (n int)"), "key")

    options = {"data_dir": cluster.directory, "source": "", "required": Requirements()}
    with Workspace.create() as workspace, closing(Run(workspace, **options)) as run:
        for _ in range(2):  # the role can be dropped only after the database that has used it
            with database() as dsn:
                execute(dsn, "drop role if exists app; create role app; grant all on t to app")
        with database() as dsn:
            left_open = psycopg.connect(dsn, autocommit=True)
            left_open.execute("insert into t values (1)")
        with closing(left_open), pytest.raises(psycopg.OperationalError):
            left_open.execute("select 1")
        with database() as dsn:
            assert execute(dsn, "table t") == []
            copies = "select 1 from pg_database where datname like 'test\\_%'"
            sessions = "from pg_stat_activity where usename = user and pid <> pg_backend_pid()"
            until(
                lambda: (
                    execute(dsn, f"select state {sessions}") == [("idle",)] * 2
                    and len(execute(dsn, copies)) == 2
                )
            )
            execute(dsn, f"select pg_terminate_backend(pid, 9000) {sessions} and query ~ '^CREATE'")
        with database():  # this one was ready
            pass
        with pytest.warns(RuntimeWarning, match="replaces its server"), database() as dsn:
            assert execute(dsn, "table t") == []
    assert names(cluster) == ["main"]


PROPERTIES = """
    select datdba, datconnlimit, shobj_description(oid, 'pg_database'),
        array(select unnest(datacl)::text order by 1),
        array(select (setrole, setconfig)::text from pg_db_role_setting
            where setdatabase = d.oid order by 1)
    from pg_database d where datname = '{}'"""
MIGRATION = f"""
    create role "Sh%op"; create role clerk; grant "Sh%op" to current_user;
    create sequence numbers; select nextval('numbers');
    create text search configuration own (copy = english);
    alter database {TEMPLATE} owner to "Sh%op";
    alter database {TEMPLATE} connection limit 7;
    comment on database {TEMPLATE} is 'it''s 100%';
    revoke connect on database {TEMPLATE} from public;
    grant connect on database {TEMPLATE} to clerk with grant option;
    alter database {TEMPLATE} set timezone = 'Asia/Tokyo';
    alter database {TEMPLATE} set datestyle = iso, dmy;
    alter database {TEMPLATE} set search_path = "$user", "A, ""b""\", public;
    alter database {TEMPLATE} set default_text_search_config = 'public.own';
    alter database {TEMPLATE} set default_transaction_read_only = on;
    alter role clerk in database {TEMPLATE} set search_path = '';
    alter role clerk in database {TEMPLATE} set work_mem = '7MB'"""


def test_a_copy_has_the_templates_owner_privileges_comment_and_settings(cluster):
    with closing(PostgresTemplate(cluster.dsn)) as template:
        template.create()
        with psycopg.connect(with_database(cluster.dsn, TEMPLATE)) as session:
            session.execute(MIGRATION)
        template.finish()
        template.copy("mine")
        original, copy = (cluster.query(PROPERTIES.format(x)) for x in (TEMPLATE, "mine"))
        assert template.isolate("mine")
        assert template.drop("mine")
        assert template.drop(TEMPLATE)
    cluster.query('drop role "Sh%op", clerk')
    assert copy == original


def test_a_drop_ends_only_a_session_that_has_locked_the_database(cluster):
    with closing(PostgresTemplate(cluster.dsn)) as template, cluster.connect() as unrelated:
        unrelated.execute("create database mine strategy file_copy")
        unrelated.execute("begin; comment on database postgres is 'unrelated'")
        with closing(cluster.connect()) as blocking:
            blocking.execute("begin; comment on database mine is 'locked'")
            assert template.drop("mine")
            with pytest.raises(psycopg.OperationalError):
                blocking.execute("select 1")
        unrelated.execute("rollback")
