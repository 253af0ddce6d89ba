"""What AWS refuses in the calls for Aurora's clusters and instances. Some rows cover RDS instances
too.
"""

from __future__ import annotations

import re
from typing import Final

from aws_api import engines
from aws_api.rds.attributes import fields_of, options_of
from aws_api.rds.aurora_releases import CLASSES, may_have_class, may_have_version, numbers_of
from aws_api.rds.options import SCALING, WINDOW
from aws_api.rds.resources import DELETING, STOPPED
from aws_api.rds.validation import MAXIMUM, MINIMUM, PAUSE
from aws_api.refusals.rule import COMBINATION, VALUE, Request, Rule, outside, unlike
from aws_api.refusals.sources import AURORA_GUIDE, CFN_LINT, rds_call, report
from boreal.model.capacity import COMMON_MAX_ACU
from boreal.model.instance_class import size_of_class

_POSTGRES: Final = "aurora-postgresql"
_CLUSTER_CALLS: Final = "rds:(Create|Modify)DBCluster|rds:RestoreDBCluster.*"
_DATABASE_CALLS: Final = "rds:(Create|Modify)DB(Cluster|Instance)|rds:Restore.*"
_BACKUP_WINDOW: Final = "PreferredBackupWindow"
_DAY_MINUTES: Final = 24 * 60
_IDENTIFIER_CHARACTERS: Final = 63
_PASSWORD_CHARACTERS: Final = {_POSTGRES: 99, "aurora-mysql": 41, "mysql": 41}
_FIRST_WITH_PAUSE: Final = {_POSTGRES: (16, 3), "aurora-mysql": (8, 0, 3, 8)}
_LIFECYCLES: Final = (
    "open-source-rds-extended-support",
    "open-source-rds-extended-support-disabled",
)


def _is_older(version: str, other: tuple[int, ...]) -> bool:
    """Whether a version is older than another. An incomplete one is not older than its releases."""
    own = numbers_of(version)
    return own[: len(other)] < other[: len(own)]


def _unknown_version(request: Request) -> str:
    given = request.parameters
    is_member = given.get("GlobalClusterIdentifier") or given.get("ReplicationSourceIdentifier")
    if not request.inventory or (is_member and request.operation == "CreateDBCluster"):
        return ""  # a member has the version of its source, which may be in another fleet
    for version in request.values("EngineVersion", "TargetEngineVersion"):
        families = (x for each in engines.ENGINES for x in each.families)
        # The handlers refuse a version that Boreal cannot run.
        can_run = any(each.accepted.fullmatch(version) for each in families)
        if can_run and not may_have_version(request.inventory, version):
            return str(version)
    return ""


def _downgrade(request: Request) -> str:
    present = request.stored.get("EngineVersion", "")
    for asked in request.values("EngineVersion"):
        is_minor = request.cluster and request.cluster.family.accepted.fullmatch(asked)
        if is_minor and _is_older(asked, numbers_of(present)):
            return f"{request.engine} from {present} to {asked}"
    return ""


def _unknown_class(request: Request) -> str:
    for name in request.values("DBInstanceClass", "TargetDBInstanceClass"):
        # The handlers refuse a class without a size.
        is_of_aurora = size_of_class(name) and request.engine in CLASSES
        if is_of_aurora and not may_have_class(request.engine, name):
            return f"DBInstanceClass={name}, Engine={request.engine}"
    return ""


def _large_for_mysql(request: Request) -> bool:
    maxima = request.values(f"{SCALING}.{MAXIMUM}")
    return request.engine == "aurora-mysql" and any(each > COMMON_MAX_ACU for each in maxima)


def _pause_above_zero(request: Request) -> bool:
    given, stored = request.parameters.get(SCALING, {}), request.stored.get(SCALING, {})
    minimum = given.get(MINIMUM, stored.get(MINIMUM))
    is_repeated = (minimum, given.get(PAUSE)) == (stored.get(MINIMUM), stored.get(PAUSE))
    return PAUSE in given and minimum != 0 and not is_repeated


def _pause_too_early(request: Request) -> str:
    is_new = request.stored.get(SCALING, {}).get(MINIMUM) != 0
    version = str({**request.stored, **request.parameters}.get("EngineVersion", ""))
    is_old = _is_older(version, _FIRST_WITH_PAUSE.get(request.engine, ()))
    return version if is_old and is_new and 0 in request.values(f"{SCALING}.{MINIMUM}") else ""


def _stopped(request: Request) -> str:
    cluster = request.cluster
    if not cluster or cluster.is_standalone or cluster.status not in {STOPPED, "stopping"}:
        return ""
    is_empty = all(each.status == DELETING for each in cluster.instances)
    if is_empty and request.operation == "DeleteDBCluster":
        return ""
    return f"{cluster.name} is in {cluster.status} state"


def _backtrack_added(request: Request) -> bool:
    # A cluster of another front end had no call in which to ask for it.
    is_own = request.cluster and fields_of(request.cluster.spec).resource_id
    is_new = any(request.values("BacktrackWindow")) and not request.stored.get("BacktrackWindow")
    return bool(is_own and is_new)


def _minutes_of_day(window: str) -> set[int]:
    """The minutes of the day that a daily or weekly window covers; none if it is malformed."""
    times = [int(hour) * 60 + int(minute) for hour, minute in re.findall(r"(\d\d):(\d\d)", window)]
    if len(times) != 2:
        return set()
    return {(times[0] + x) % _DAY_MINUTES for x in range((times[1] - times[0]) % _DAY_MINUTES)}


def _windows_overlap(request: Request) -> bool:
    """Whether two chosen windows overlap. AWS moves a default window out of the other's way."""
    chosen = dict(request.parameters)
    if request.stored and (cluster := request.cluster):
        if request.instance and not cluster.is_standalone:
            return False
        chosen = {**options_of(cluster.spec), WINDOW: cluster.spec.maintenance_window, **chosen}
    windows = {name: chosen.get(name, "").lower() for name in (_BACKUP_WINDOW, WINDOW)}
    is_changed = any(window != request.stored.get(name) for name, window in windows.items())
    return is_changed and bool(set.intersection(*map(_minutes_of_day, windows.values())))


def _long_identifier(request: Request) -> str:
    noun = "DBInstanceIdentifier" if "DBInstance" in request.operation else "DBClusterIdentifier"
    name = request.parameters.get(f"New{noun}" if "Modify" in request.operation else noun, "")
    return str(name) if len(name) > _IDENTIFIER_CHARACTERS else ""


def _long_password(request: Request) -> str:
    most = _PASSWORD_CHARACTERS.get(request.engine)
    return (
        str(most) if most and len(request.parameters.get("MasterUserPassword", "")) > most else ""
    )


REFUSALS: Final = (
    Rule(
        what="Changing a stopped cluster or its instances, deleting either, and taking a snapshot",
        calls="rds:(Modify|Delete)DB(Cluster|Instance)|rds:CreateDBClusterSnapshot"
        "|rds:(AddRoleTo|RemoveRoleFrom)DBCluster",
        when=_stopped,
        code="InvalidDBClusterStateFault",
        message="Db cluster {}. Start it first, with StartDBCluster.",
        source=f"{AURORA_GUIDE}/aurora-cluster-stop-start.html",
    ),
    Rule(
        what="An engine version that Aurora has skipped, such as 16.7, unless the fleet has it",
        calls=f"{_CLUSTER_CALLS}|rds:(Create|Modify)GlobalCluster|rds:CreateBlueGreenDeployment",
        when=_unknown_version,
        code=COMBINATION,
        message="Cannot find version {} for Aurora. Choose one that DescribeDBEngineVersions "
        "lists, or name only the major version.",
        source=CFN_LINT,
    ),
    Rule(
        what="Changing a cluster to an older minor version",
        calls="rds:ModifyDBCluster",
        when=_downgrade,
        code=COMBINATION,
        message="Cannot upgrade {}. Name the present version or a newer one.",
        source=f"{AURORA_GUIDE}/USER_UpgradeDBInstance.PostgreSQL.UpgradeVersion.html",
    ),
    Rule(
        what="An instance class that Aurora lacks for the engine, such as `db.r3.xlarge`",
        calls="rds:(Create|Modify)DBInstance|rds:CreateBlueGreenDeployment",
        when=_unknown_class,
        code=COMBINATION,
        message="RDS does not support creating a DB instance with the following combination: {}. "
        "DescribeOrderableDBInstanceOptions lists the classes.",
        source=CFN_LINT,
    ),
    Rule(
        what=f"A `MaxCapacity` above {COMMON_MAX_ACU} for MySQL",
        calls=_CLUSTER_CALLS,
        when=_large_for_mysql,
        code=VALUE,
        message=f"Aurora MySQL has at most {COMMON_MAX_ACU} ACUs. Lower MaxCapacity.",
        source=rds_call("ServerlessV2ScalingConfiguration"),
    ),
    Rule(
        what="`SecondsUntilAutoPause` with a `MinCapacity` above 0",
        calls=_CLUSTER_CALLS,
        when=_pause_above_zero,
        code=VALUE,
        message="SecondsUntilAutoPause can only be specified when minimum capacity is 0. Leave it "
        "out, or set MinCapacity to 0.",
        source="https://github.com/hashicorp/terraform-provider-aws/issues/40637",
    ),
    Rule(
        what="`MinCapacity=0` before PostgreSQL 16.3 or Aurora MySQL 3.08",
        calls=_CLUSTER_CALLS,
        when=_pause_too_early,
        code=VALUE,
        message="Version {} cannot pause. Raise MinCapacity to 0.5, or choose a newer version.",
        source=f"{AURORA_GUIDE}/aurora-serverless-v2-auto-pause.html",
    ),
    Rule(
        what="A `BacktrackWindow` on PostgreSQL",
        calls=_CLUSTER_CALLS,
        when=lambda request: request.engine == _POSTGRES and any(request.values("BacktrackWindow")),
        code=VALUE,
        message="Backtrack is not enabled for the aurora-postgresql engine. Leave BacktrackWindow "
        "out: Boreal can backtrack without it, as `boreal docs history` shows.",
        source=report("rds", "backtrack"),
    ),
    Rule(
        what="A `BacktrackWindow` for a cluster that the API created without one",
        calls="rds:ModifyDBCluster",
        when=_backtrack_added,
        code=VALUE,
        message="Backtrack cannot be enabled for an existing cluster. Give BacktrackWindow when "
        "you create the cluster, or restore a snapshot.",
        source="https://github.com/awsdocs/amazon-aurora-user-guide/pull/63",
    ),
    Rule(
        what="A backup window that overlaps the maintenance window",
        calls=_DATABASE_CALLS,
        when=_windows_overlap,
        code=VALUE,
        message="The backup window and maintenance window must not overlap. Move one of them.",
        source=report("rds", "window-overlap"),
    ),
    Rule(
        what="More than three `AvailabilityZones`",
        calls=_CLUSTER_CALLS,
        when=lambda request: len(request.values("AvailabilityZones")) > 3,
        code=VALUE,
        message="You cannot specify more than 3 availability zones.",
        source=report("rds", "cluster-az-count"),
    ),
    Rule(
        what="An identifier of over 63 characters for a new cluster or instance",
        calls=_DATABASE_CALLS,
        when=_long_identifier,
        code=VALUE,
        message="The identifier {} is too long. It can have 63 characters.",
        source=rds_call("CreateDBCluster"),
    ),
    Rule(
        what="A database name with other characters than letters, digits and `_`, or a digit first",
        calls=f"{_DATABASE_CALLS}|rds:CreateGlobalCluster",
        when=unlike(r"([A-Za-z_][A-Za-z0-9_]{0,63})?", "DatabaseName", "DBName"),
        code=VALUE,
        message="The database name {} must begin with a letter and contain only letters, digits "
        "and underscores, 64 at the most.",
        source=report("rds", "dbname-format"),
    ),
    Rule(
        what="A master password of over 99 characters, or over 41 for MySQL",
        calls=_DATABASE_CALLS,
        when=_long_password,
        code=VALUE,
        message="The parameter MasterUserPassword is not a valid password because it is longer "
        "than {} characters.",
        source=report("rds", "password-max-length"),
    ),
    Rule(
        what="An unknown `EngineLifecycleSupport`",
        calls=f"{_DATABASE_CALLS}|rds:CreateGlobalCluster",
        when=outside({"", *_LIFECYCLES}, "EngineLifecycleSupport"),
        code=VALUE,
        message=f"Invalid EngineLifecycleSupport: {{}}. It is {' or '.join(_LIFECYCLES)}.",
        source=rds_call("CreateDBCluster"),
    ),
)
