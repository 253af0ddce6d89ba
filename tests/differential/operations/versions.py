"""Upgrades, in place and by a blue/green deployment."""

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.majors import DEFAULT
from tests.differential.cluster import Cluster
from tests.differential.comparison import assert_refuses_writes
from tests.differential.fleets import CommandFailed, eventually
from tests.differential.scripts import Kind
from tests.differential.sessions import reconnecting
from tests.support.engine_builds import OLDER, OLDER_MYSQL

_MINORS = {POSTGRES: (OLDER, DEFAULT.bundled), MYSQL: (OLDER_MYSQL, "8.4.2")}
_LAST_MAJOR = 18
_UNDER_WAY = {"PROVISIONING", "SWITCHOVER_IN_PROGRESS"}


def has_other_minor(cluster):
    return cluster.version() in _MINORS[cluster.engine]


def next_major(cluster):
    """The major version after the cluster's; None if there is none."""
    if cluster.engine == MYSQL or (major := cluster.major()) == _LAST_MAJOR:
        return None
    return major + 1


def _upgrade(run, target, option, call):
    cluster = run.cluster

    def is_done():
        cluster.await_available()
        return cluster.version().startswith(target)

    def action():
        if is_done():
            return
        if (
            call
            and run.step.aws
            and not (cluster.json("maintenance")["upgrade"] or {}).get("error")
        ):
            call()
        else:
            cluster.boreal("upgrade", f"--to={target}", option)
        if not is_done():
            raise CommandFailed(cluster.json("maintenance"))

    run.attempt(action, lasts_s=10)


def upgrade_minor(run):
    """To the older of two builds and back. AWS has a call only for the way back."""
    cluster, (older, newer) = run.cluster, _MINORS[run.engine]

    def call():
        run.fleet.rds.apply_pending_maintenance_action(
            ResourceIdentifier=cluster.arn, ApplyAction="db-upgrade", OptInType="immediate"
        )

    if cluster.version() == newer:
        if run.fleet.is_local:
            run.fleet.boreal("engines add", older)
        _upgrade(run, older, "--allow-downgrade", None)
        run.statements()
    _upgrade(run, newer, "--allow-downgrade", call)


def upgrade_major(run):
    target = str(next_major(run.cluster))

    def call():
        run.cluster.aws(
            "modify_db_cluster",
            EngineVersion=f"{target}.4",
            AllowMajorVersionUpgrade=True,
            ApplyImmediately=True,
        )

    _upgrade(run, target, "--allow-major-version-upgrade", call)


def switch_to_green(run):
    blue, rds = run.cluster, run.fleet.rds
    target = next_major(blue) if run.chance.random() < 0.25 else None

    def create():
        blue.delete_deployment()
        blue.await_available()
        if run.step.aws:
            version = {"TargetEngineVersion": f"{target}.4"} if target else {}
            rds.create_blue_green_deployment(
                BlueGreenDeploymentName=run.new_name(), Source=blue.arn, **version
            )
            _require(blue, "AVAILABLE")
        else:
            version = [f"--to={target}"] if target else []
            blue.boreal("blue-green create", f"--green={run.new_name()}", *version)

    def switch_over():
        if (found := _settled(blue))["Status"] == "SWITCHOVER_COMPLETED":
            return
        blue.await_available()
        if run.step.aws:
            key = "BlueGreenDeploymentIdentifier"
            rds.switchover_blue_green_deployment(**{key: found[key]})
            _require(blue, "SWITCHOVER_COMPLETED")
        else:
            blue.boreal("blue-green switchover")

    run.attempt(create, lasts_s=6)
    _assert_read_only(blue, "Target", "green")
    run.statements_while_replicated(also=set(run.maybe(Kind.ACCOUNTS)))
    run.attempt(switch_over, lasts_s=8)
    _assert_read_only(blue, "Source", "the former blue")


def _settled(blue):
    def read():
        found = blue.deployment()
        return found and found["Status"] not in _UNDER_WAY and found

    return eventually(read, "the deployment")


def _require(blue, status):
    if (found := _settled(blue))["Status"] != status:
        raise CommandFailed(f"{found['Status']}: {found.get('StatusDetails')}")


def _assert_read_only(blue, role, what):
    other = Cluster(blue.fleet, _settled(blue)[role].rpartition(":")[2], blue.engine)
    reconnecting(lambda: assert_refuses_writes(what, other.writer()))
