"""Operations that move the application in from another server."""

from contextlib import contextmanager

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.majors import DEFAULT
from tests.differential import oracle
from tests.differential.cluster import instance_server
from tests.differential.fleets import eventually
from tests.differential.scripts import ADMIN, DATABASE, OWNER, PASSWORD
from tests.differential.sessions import reconnecting


def import_logically(run):
    """From the present cluster, as from a managed server."""
    source = run.cluster
    url = source.boreal("dsn").strip().rpartition("/")[0]
    if run.engine == MYSQL:
        _as_master(source, "call mysql.rds_set_configuration('binlog retention hours', 1)")
        _import(run, "logical", url)
        return
    master, _ = source.master_login()
    run.writer.rows(f"grant {OWNER} to {master}", ADMIN)
    _import(run, "logical", f"{url}/{DATABASE}", f"--engine-version={source.major()}")


def import_stock(run):
    """From the oracle: PostgreSQL's by base backup, which no cluster offers."""
    run.continue_outside(run.oracle)
    run.statements()
    _import(run, "physical" if run.engine == POSTGRES else "logical", run.oracle.url)


def _import(run, method, url, *options):
    fleet, target = run.fleet, run.new_cluster()
    options += (f"--from={url}", "--pause-after=never", "--yes", *run.maybe("--encrypt"))
    options += tuple(run.version_options)
    if run.engine == POSTGRES:
        options += (f"--method={method}",)

    def copy():
        if target.name in fleet.entries():
            fleet.boreal("import", target.name, "--abort", "--yes")
        reconnecting(lambda: run.writer.rows("select 1"))
        fleet.boreal("import", target.name, *options)

    def finish():
        reconnecting(lambda: run.writer.rows("select 1"))
        if fleet.entries()[target.name]["import"]:
            with _read_only_source(run):
                fleet.boreal("import", target.name, "--finish", "--yes")
        return target

    run.attempt(copy, lasts_s=10)
    is_one_database = (run.engine, method) == (POSTGRES, "logical")
    if is_one_database:
        run.statements_while_replicated()
        run.on_both("refresh-views")  # the cut-over makes a stale one current
    else:
        run.statements()
    run.attempt(finish, lasts_s=4, keeps=None)
    if is_one_database:
        _restore_what_stays_behind(run)
    if run.engine == POSTGRES:
        _as_master(target, f"grant rds_superuser to {ADMIN}")


@contextmanager
def _read_only_source(run):
    def set_read_only(value):
        if run.engine == MYSQL and run.cluster:
            eventually(lambda: run.cluster.boreal("settings", f"read_only={value}"), "the setting")
        elif run.engine == MYSQL:
            run.oracle.as_superuser(f"set global super_read_only = {value}, read_only = {value}")

    set_read_only(1)
    try:
        yield
    finally:
        set_read_only(0)


def _restore_what_stays_behind(run):
    """Other databases, and passwords, which a managed server does not reveal."""
    _as_master(run.cluster, f"alter role {ADMIN} password '{PASSWORD}'")
    run.oracle.run_script("drop-second-database")
    for script in ("reset-passwords", "second-database", "second-schema"):
        run.on_both(script)


def _as_master(cluster, statement):
    user, password = cluster.master_login()
    login = (user, oracle.SYSTEM_DATABASE[cluster.engine], password)
    reconnecting(lambda: cluster.writer().rows(statement, *login))


def migrate_from_rds(run):
    """The application begins anew on an RDS instance. `aws` chooses a replica over a snapshot."""
    run.cluster.release()
    oracle.uninstall(run.oracle, run.writer)
    run.continue_outside(None)
    rds, name = run.fleet.rds, run.new_name()
    arn = rds.create_db_instance(
        DBInstanceIdentifier=name,
        Engine=run.engine,
        DBInstanceClass="db.t4g.medium",
        AllocatedStorage=20,
        MasterUsername="master",
        MasterUserPassword=PASSWORD,
        **{"EngineVersion": "8.4.7"} if run.engine == MYSQL else {},
        **_parameter_group(run),
    )["DBInstance"]["DBInstanceArn"]
    run.writer = instance_server(run.fleet, run.engine, name)
    oracle.create_admin(run.writer, "master", PASSWORD)
    oracle.install(run.oracle, run.writer, run.size)
    run.statements()
    if run.step.aws:
        _promote_replica(run, arn)
    else:
        _restore_snapshot(run, name)


def _parameter_group(run):
    """The option that gives an RDS instance the parameters that the application needs, if any."""
    if run.engine == POSTGRES:
        family, name, value = f"postgres{DEFAULT.number}", "max_prepared_transactions", "10"
    elif run.lower_case:
        family, name, value = "mysql8.4", "lower_case_table_names", "1"
    else:
        return {}
    rds, named = run.fleet.rds, {"DBParameterGroupName": run.new_name()}
    rds.create_db_parameter_group(**named, DBParameterGroupFamily=family, Description=name)
    parameter = {"ParameterName": name, "ParameterValue": value, "ApplyMethod": "pending-reboot"}
    rds.modify_db_parameter_group(**named, Parameters=[parameter])
    return named


def _promote_replica(run, source_arn):
    replica = run.new_cluster()
    replica.aws(
        "create_db_cluster", Engine=replica.aws_engine, ReplicationSourceIdentifier=source_arn
    )
    replica.add_instance(run.new_name())

    def promote():
        replica.await_available()
        if replica.described().get("ReplicationSourceIdentifier"):
            replica.aws("promote_read_replica_db_cluster")
        replica.await_available()
        return replica

    run.attempt(replica.await_available, lasts_s=4)
    run.statements()
    run.attempt(promote, lasts_s=2, keeps=None)


def _restore_snapshot(run, source):
    rds, named = run.fleet.rds, {"DBSnapshotIdentifier": run.new_name()}
    rds.create_db_snapshot(**named, DBInstanceIdentifier=source)

    def available():
        (found,) = rds.describe_db_snapshots(**named)["DBSnapshots"]
        return found["Status"] == "available" and found["DBSnapshotArn"]

    def restore():
        copy = run.new_cluster()
        copy.aws("restore_db_cluster_from_snapshot", Engine=copy.aws_engine, SnapshotIdentifier=arn)
        copy.add_instance(run.new_name())
        copy.await_available()
        return copy

    arn = eventually(available, "the snapshot")
    run.statements_to_undo()
    run.attempt(restore, lasts_s=3, keeps=None)
