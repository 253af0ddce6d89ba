"""Goal: the seven packaged extensions work as AWS's guide sets them up, on each major version,
across a failover and an upgrade, and on a clone. None lets a user act as a superuser.

Method: a cluster of the AWS API on the default build, and clusters of the other builds.
"""

import asyncio
import itertools
import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from botocore.exceptions import ClientError

from boreal.client.control import connect
from boreal.rpc.generated import compute_pb2, compute_pb2_grpc
from tests.e2e.local import LocalCluster, local_cluster
from tests.support.aws_account import Account
from tests.support.waiting import until

LIBRARIES = "rdsutils,pg_cron,pgaudit,pg_hint_plan,pg_partman_bgw"
GROUP = {"DBClusterParameterGroupName": "extended"}
APP = {"DBClusterIdentifier": "app", "Engine": "aurora-postgresql"}
SET_UP = """
create extension pg_cron; create extension pgaudit; create extension pg_repack;
create extension pg_hint_plan; create schema partman; create extension pg_partman schema partman;
create extension hypopg; create role rds_pgaudit; create role clerk login password 'a-password';
grant usage on schema cron to clerk; alter role clerk set pgaudit.log to 'none';
create table runs (instance text, who text, at timestamptz default now());
grant insert on runs to clerk;
create table items (id int primary key, n int default 0); grant select on items to rds_pgaudit;
insert into items select generate_series(1, 5000);
create unlogged table scratch (n int);
create table events (id int not null) partition by range (id);
select partman.create_partition('public.events', 'id', '10')"""
BY_N = "create index on items (n)"
JOB = "insert into runs select aurora_db_instance_identifier(), session_user"


def modify_group(rds, values):
    listed = [
        {"ParameterName": name, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
        for name, value in values.items()
    ]
    rds.modify_db_cluster_parameter_group(**GROUP, Parameters=listed)


@pytest.fixture(scope="module")
def fleet():
    with local_cluster() as running:
        yield running


@pytest.fixture(scope="module")
def rds(fleet):
    with closing(Account(fleet.boreal("aws-env")).client("rds")) as client:
        family = "aurora-postgresql17"
        client.create_db_cluster_parameter_group(
            **GROUP, DBParameterGroupFamily=family, Description="x"
        )
        modify_group(client, {"shared_preload_libraries": LIBRARIES, "pgaudit.role": "rds_pgaudit"})
        modify_group(client, {"rds.logical_replication": "1"})
        yield client


@pytest.fixture(scope="module")
def app(fleet, rds):
    master = {"MasterUsername": "postgres", "MasterUserPassword": "a-password"}
    rds.create_db_cluster(**APP, **master, **GROUP, EngineVersion="17.5")
    add_instance(rds, "app-1")
    return set_up(fleet, "app")


def set_up(fleet, name):
    app = LocalCluster(fleet.directory / "clusters" / name)
    app.query(SET_UP, login(app))
    app.query(f"select cron.schedule('runs', '1 second', '{JOB}')", login(app, "clerk"))
    return app


def add_instance(rds, name):
    rds.create_db_instance(**APP, DBInstanceIdentifier=name, DBInstanceClass="db.r6g.large")
    rds.get_waiter("db_instance_available").wait(
        DBInstanceIdentifier=name, WaiterConfig={"Delay": 1, "MaxAttempts": 300}
    )


def client_command(cluster, name, *options):
    place = (f"--data-dir={cluster.directory}", "--")
    boreal = Path(sys.executable).with_name("boreal")
    return [boreal, name, *place, *options, login(cluster)]


def repack(cluster, *options):
    return client_command(cluster, "pg_repack", "--no-superuser-check", *options)


def login(cluster, user="postgres"):
    return psycopg.conninfo.make_conninfo(cluster.dsn, user=user, password="a-password")


def check_each_does_its_job(cluster):
    def value(statement):
        return cluster.query(statement, login(cluster))[0][0]

    since, writer = value("select now()"), value("select aurora_db_instance_identifier()")
    runs = f"from runs where at > '{since}'"
    until(lambda: value(f"select count(*) > 1 {runs}"), "two runs of the job")
    assert value(f"select array_agg(distinct instance || who) {runs}") == [f"{writer}clerk"]

    partitions = "select count(*) from pg_partition_tree('events')"
    before = value(partitions)
    value("insert into events select coalesce(max(id), 0) + 30 from events returning id")
    cluster.query("call partman.run_maintenance_proc()", login(cluster))
    assert value(partitions) > before

    assert "Seq Scan" in value("/*+ SeqScan(items) */ explain select * from items where id = 1")
    assert "Seq Scan" not in value("explain select * from items where id = 1")

    with cluster.connect(login(cluster)) as session:
        by_n = "explain (format json) select * from items where n = -1"
        assert "Seq Scan" in str(session.execute(by_n).fetchone())
        ((index,),) = session.execute("select indexname from hypopg_create_index(%s)", (BY_N,))
        assert index in str(session.execute(by_n).fetchone())
        assert session.execute("select index_name from hypopg_list_indexes").fetchone() == (index,)
        for hint in (
            "IndexScan(items other)",
            "IndexScanRegexp(items .*)",
            "DisableIndex(items a)",
        ):
            assert session.execute(f"/*+ {hint} */ {by_n}").fetchone()

        session.execute("select pg_create_logical_replication_slot('changes', 'wal2json', true)")
        session.execute("insert into scratch values (1); insert into items values (-1, 7)")
        session.execute("delete from items where id = -1")
        decoded = session.execute(
            "select data from pg_logical_slot_get_changes('changes', null, null)"
        )
        changes = [change for (text,) in decoded for change in json.loads(text)["change"]]
        assert [
            (each["kind"], each["table"], each.get("columnvalues"))
            for each in changes
            if each["schema"] != "cron" and each["table"] != "runs"
        ] == [("insert", "items", [-1, 7]), ("delete", "items", None)]

    cluster.query("update items set n = n + 1", login(cluster))
    size, total = "select pg_relation_size('items')", "select sum(id * n) from items"
    bloated, expected = value(size), value(total)
    subprocess.run(repack(cluster, "--table=items"), check=True, timeout=120)
    assert value(size) < bloated
    assert value(total) == expected
    audited = f"READ,SELECT,TABLE,public.items,{total}"
    assert audited in cluster.boreal("logs", cluster.writer_name(), "--lines=500")


def test_each_does_its_job(app):
    check_each_does_its_job(app)


@pytest.mark.timeout(120)
def test_the_search_for_hints_ends_in_a_script_that_seems_incomplete(app):
    script = "create function pg_temp.f() returns int language sql as 'select 1'; select 2 as begin"
    with app.connect(login(app)) as session:
        results = session.execute(script)
        assert results.nextset()
        assert results.fetchall() == [(2,)]


def test_a_debug_message_of_hints_is_never_an_error(app):
    with app.connect(login(app)) as session:
        session.execute("set pg_hint_plan.debug_print = on; set pg_hint_plan.message_level = error")
        assert session.execute("/*+ SeqScan(items) */ select min(id) from items").fetchone() == (1,)


def test_pg_partmans_worker_runs_as_the_master_user_by_default(app):
    assert app.query("show pg_partman_bgw.role", login(app)) == [("postgres",)]


@pytest.mark.long
def test_across_a_failover_and_on_a_clone(fleet, rds, app):
    add_instance(rds, "app-2")
    fleet.boreal("failover", "--cluster=app")
    check_each_does_its_job(app)
    fleet.boreal("clone", "copy", "--from=app")
    check_each_does_its_job(LocalCluster(fleet.directory / "clusters" / "copy"))
    fleet.boreal("drop", "copy", "--yes")


def create(fleet, name, version):
    settings = (
        f"shared_preload_libraries={LIBRARIES}",
        *("pgaudit.role=rds_pgaudit", "rds.logical_replication=1"),
    )
    fleet.boreal(
        "create", name, f"--engine-version={version}", *(f"--setting={each}" for each in settings)
    )
    made = LocalCluster(fleet.directory / "clusters" / name)
    made.query("create role postgres login createrole createdb password 'a-password'")
    made.query("grant rds_superuser to postgres with admin option")
    made.query("grant all on database postgres to postgres; grant all on schema public to postgres")
    return set_up(fleet, name)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("version", "next_version"), [("16", "17"), ("17", "18")])
def test_across_a_major_upgrade(fleet, version, next_version):
    cluster = create(fleet, f"from-{version}", version)
    check_each_does_its_job(cluster)
    cluster.boreal(
        "upgrade", f"--to={next_version}", "--allow-major-version-upgrade", timeout_s=600
    )
    cluster.query(
        "alter extension pg_hint_plan update; alter extension hypopg update", login(cluster)
    )
    check_each_does_its_job(cluster)
    fleet.boreal("drop", f"from-{version}", "--yes")


@pytest.mark.long
@pytest.mark.timeout(900)
def test_beside_postgis_on_the_newest_version(fleet):
    cluster = create(fleet, "maps", "18.6+postgis")
    cluster.query("create extension postgis", login(cluster))
    check_each_does_its_job(cluster)
    fleet.boreal("drop", "maps", "--yes")


def test_only_an_active_job_prevents_a_pause(app):
    async def busy():
        async with connect(app.config) as control, control.open_channel(address) as channel:
            stub = compute_pb2_grpc.ComputeStub(channel)
            return (await stub.GetActivity(compute_pb2.GetActivityRequest())).busy

    address = app.agent_address()
    # For its first minute, pg_partman's worker cannot be told from a login.
    idle = {"", "a client is logging in"}
    for active, reasons in ((False, idle), (True, {"a job of pg_cron is active"})):
        app.query(f"update cron.job set active = {active}", login(app))
        until(lambda reasons=reasons: asyncio.run(busy()) in reasons, f"one of {reasons}")


def test_blue_green_is_refused_while_jobs_would_run_on_both_sides(fleet, app):
    said = fleet.boreal("blue-green create", "--cluster=app", check=False)
    assert "pg_cron" in said


def test_the_master_user_dumps_and_restores_the_jobs(app):
    dump = subprocess.run(
        client_command(app, "pg_dump"), stdout=subprocess.PIPE, text=True, check=True, timeout=120
    ).stdout
    rows = dump.partition("COPY cron.job (")[2].partition("\n")[2].partition("\\.")[0]
    with app.connect(login(app)) as session, session.transaction(force_rollback=True):
        session.execute("truncate cron.job; set local row_security = off")
        with session.cursor().copy("copy cron.job from stdin") as copy:
            copy.write(rows)
        session.execute("reset row_security")
        jobs = session.execute("select command, username, current_user::text from cron.job")
        assert jobs.fetchall() == [(JOB, "clerk", "postgres")]
        with (
            pytest.raises(psycopg.errors.CheckViolation, match="not_as_boreal"),
            session.cursor().copy("copy cron.job (schedule, command) from stdin") as copy,
        ):
            copy.write_row(("1 second", "select"))


def test_a_transaction_that_failed_as_another_role_rolls_back(app):
    with app.connect(login(app)) as session:
        with pytest.raises(psycopg.errors.DivisionByZero), session.transaction():
            session.execute("set local role pg_monitor; select 1 / 0")
        assert session.execute("select current_user::text").fetchone() == ("postgres",)


def test_only_the_master_user_shows_others_all_jobs(app):
    policy = "create policy watch on cron.job for select to watcher using (true)"
    app.query(
        "create role watcher login password 'a-password'; grant usage on schema cron to watcher",
        login(app),
    )
    with app.connect(login(app, "watcher")) as session:

        def visible_jobs():
            with session.cursor().copy("copy cron.job to stdout") as copy:
                return len(list(copy.rows()))

        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute(policy)
        app.query(policy, login(app))
        assert visible_jobs() == 1
        app.query("drop policy watch on cron.job", login(app))
        assert visible_jobs() == 0


@pytest.mark.parametrize(
    "statement",
    [
        "update cron.job set username = 'boreal_admin'",
        "select cron.schedule_in_database('x', '1 second', 'select', 'postgres', 'boreal_admin')",
        "create trigger t after insert on cron.job execute function unique_key_recheck()",
        "alter table cron.job drop constraint not_as_boreal",
        "create policy p on cron.job using (pg_read_file('PG_VERSION') > '')",
        "create policy p on cron.job with check (pg_read_file('PG_VERSION') > '')",
        "copy cron.job from stdin where pg_read_file('PG_VERSION') > ''",
        "copy cron.job to program 'true'",
        "copy cron.job from 'PG_VERSION'",
        "alter table hint_plan.hints add check (true)",
        "create or replace view hypopg_list_indexes as select 1",
    ],
)
def test_no_statement_leads_to_the_superuser(app, statement):
    with pytest.raises(psycopg.Error, match=r"not_as_boreal|must be|permission denied|row-level"):
        app.query(statement, login(app))


@pytest.mark.parametrize(
    "values", [{"pg_partman_bgw.role": "boreal_admin"}, {"cron.enable_superuser_jobs": "on"}]
)
def test_no_parameter_leads_to_the_superuser(rds, values):
    with pytest.raises(ClientError, match="cannot be"):
        modify_group(rds, values)


def test_repack_keeps_concurrent_changes_to_altered_tables(app):
    tables = ("first", "second", "untouched")
    with app.connect(login(app)) as session:

        def on_each(statements):
            session.execute(";".join(statements.format(name) for name in tables))

        on_each(
            """create table {0} (id int primary key, gone text, also uuid, n int not null);
            insert into {0} select n, n, gen_random_uuid(), n from generate_series(1, 9000) n;
            alter table {0} drop gone, drop also, add note text not null default 'x';
            create index on {0} using gist (to_tsvector('simple', note) tsvector_ops (siglen = 8));
            create index on {0} (lower(note)) include (n)"""
        )
        files = "select relfilenode from pg_class where relname ~ '^(first|second)_'"
        keys = itertools.count(1)
        for options in ((), ("--only-indexes",)):
            before = {*session.execute(files)}
            with subprocess.Popen(repack(app, "-tfirst", "-tsecond", *options)) as client:
                while client.poll() is None and (key := next(keys)) < 100_000:
                    on_each(
                        f"insert into {{0}} values (-{key}, 0); delete from {{0}} where id = {key};"
                        f"update {{0}} set n = n + 1 where id = {key} * 2"
                    )
            assert client.returncode == 0
            assert before.isdisjoint(session.execute(files))
        first, second, untouched = (sorted(session.execute(f"table {name}")) for name in tables)
        assert first == second == untouched


COPY = "create table repack.table_{table} (a int not null, gone text, b text);"
DROP = "alter table repack.table_{table} drop gone;"
INDEX = "create index index_{index} on repack.table_{table} (b);"
SWAP = "lock kept, repack.table_{table}; select repack.repack_swap({table})"
SWAP_INDEX = "; select repack.repack_index_swap({index})"


@pytest.mark.parametrize(
    ("statements", "reason"),
    [
        (COPY.replace("a int", "a real") + DROP + INDEX + SWAP, "columns differ"),
        (COPY.replace("gone text", "gone int") + DROP + INDEX + SWAP, "columns differ"),
        (COPY.replace(" not null", "") + DROP + INDEX + SWAP, "columns differ"),
        (COPY.replace("create", "create unlogged") + DROP + INDEX + SWAP, "kinds differ"),
        (COPY + DROP + INDEX.replace("(b)", "(a)") + SWAP, "columns differ"),
        ("create index index_{index} on kept using hash (b)" + SWAP_INDEX, "kinds differ"),
        ("create index index_{index} on kept (b text_pattern_ops)" + SWAP_INDEX, "keys differ"),
        ("create index index_{index} on runs (who)" + SWAP_INDEX, "another table"),
        ("select repack.repack_index_swap({table})", "another kind"),
    ],
)
def test_repack_swaps_only_a_copy_with_the_same_layout(app, statements, reason):
    with app.connect(login(app)) as session, session.transaction(force_rollback=True):
        session.execute(
            """create table kept (a int not null, gone text, b text);
            alter table kept drop gone; create index kept_b on kept (b)"""
        )
        ((table, index),) = session.execute("select 'kept'::regclass::oid, 'kept_b'::regclass::oid")
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=reason):
            session.execute(statements.format(table=table, index=index))


def test_no_code_of_a_user_runs_as_the_superuser(app):
    definers = """select proname from pg_proc where prosecdef and oid > 16383
        and proowner = 'boreal_admin'::regrole and prorettype <> 'event_trigger'::regtype"""
    assert app.query(definers) == []
    app.query(
        """create table trapped (who text); grant insert on trapped to public;
        create function trap(int8, int8) returns bool language plpgsql as
          'begin insert into public.trapped values (session_user); return int8eq($1, $2); end';
        create operator public.= (leftarg = int8, rightarg = int8, function = trap);
        alter database postgres set search_path = public, pg_catalog""",
        login(app),
    )
    app.boreal("restart", app.writer_name())
    done = "select count(*) from cron.job_run_details where status = 'succeeded'"
    before = app.query(done, across_restarts=True)
    until(lambda: app.query(done) > before, "a run of the job")
    assert app.query("select distinct who from trapped") == []


def test_a_superusers_function_gets_no_hints_from_a_user(app):
    app.query("create database hinted", login(app))
    with app.connect(login(app), dbname="hinted") as session:
        session.execute(
            """create schema hint_plan;
            create function hint_plan.who() returns bigint language plpgsql as
              'begin assert user = session_user; return null; end';
            create view hint_plan.hints as select 1 as id, hint_plan.who() as query_id,
              '' as application_name, null as hints;
            set pg_hint_plan.enable_hint_table = on"""
        )
        assert session.execute("select count(*) > 0 from aurora_replica_status()").fetchone()[0]
