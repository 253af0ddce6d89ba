"""Parameter groups: finding them, and applying their values as settings."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from copy import deepcopy
from dataclasses import dataclass, replace
from typing import Final

from aws_api import engines
from aws_api.engines import no_effect
from aws_api.engines.interface import Engine, Family
from aws_api.names import plain
from aws_api.rds import group_settings
from aws_api.rds.attributes import options_of
from aws_api.rds.context import RdsContext
from aws_api.rds.options import CLUSTER_GROUP, INSTANCE_GROUP
from aws_api.rds.resources import DELETING, Cluster, Instance
from aws_api.records import Group
from aws_api.wire.errors import AwsError
from boreal.client.blue_green import read_only_settings
from boreal.engines import MYSQL, former_defaults
from boreal.errors import BorealError
from boreal.model import name_case
from boreal.model.instance_settings import is_cluster_level
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSettings, InstanceSpec

_NOT_FOUND: Final = "DBParameterGroupNotFoundFault"

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupKind:
    """A kind of parameter group, for clusters or for instances. Their calls differ only in
    names.
    """

    prefix: str
    """The prefix of the record names of this kind of group."""
    noun: str
    """The kind's name in operations: DBClusterParameterGroup or DBParameterGroup."""
    arn: str
    missing: str
    """The error code for a missing group of this kind that a cluster or an instance is to use."""


CLUSTER: Final = GroupKind(
    prefix="cluster-parameters",
    noun="DBClusterParameterGroup",
    arn="cluster-pg",
    missing="DBClusterParameterGroupNotFoundFault",
)
INSTANCE: Final = GroupKind(
    prefix="parameters", noun="DBParameterGroup", arn="pg", missing=_NOT_FOUND
)


async def apply_group(
    context: RdsContext, cluster: Cluster, former: Collection[str] | None = None
) -> None:
    """Give a cluster the settings of its groups, and reset those that only other groups set.

    `former` names what its previous groups set, if those are known.
    A secondary has its primary's settings. `apply_first_group` applies its group later.
    """
    if cluster.is_secondary:
        return
    chosen = group_values(context, cluster)
    families = {each.name for each in (*cluster.engine.families, *cluster.instance_engine.families)}
    groups = (each for each in context.records.every(Group) if each.family in families)
    of_any_group = {name for each in groups for name in each.values}
    of_any_group |= {name for each in cluster.engine.families for name in each.settings}
    of_any_group.discard(name_case.SETTING)  # see check_name_case
    if cluster.spec.green_of:
        of_any_group -= read_only_settings(cluster.spec).keys()
    gone = of_any_group - chosen.keys()
    if gone and (former is not None or not cluster.state.like_aurora):
        # No group gave it what the migration of its defaults wrote.
        listed = await context.control.of(cluster.spec.name).change_settings({}, ())
        kept = former_defaults.among(cluster.spec.engine, {x.name: x.value for x in listed})
        gone = {x for x in gone if x in (former or ()) or no_effect.setting_name(x) not in kept}
    await _change_settings(context, cluster.spec.name, chosen, gone)


async def replace_group(context: RdsContext, cluster: Cluster, changed: Cluster) -> None:
    """Apply the parameter groups that a cluster will have with the options of `changed`.

    Raises AwsError.
    """
    group = changed.options.get(CLUSTER_GROUP)
    if group and group != cluster.options.get(CLUSTER_GROUP) and cluster.state.volume_id:
        await check_name_case(context, cluster, group)
    await apply_group(context, changed, group_values(context, cluster))


async def check_name_case(context: RdsContext, cluster: Cluster, group: str) -> None:
    """Raise AwsError if a group's `lower_case_table_names` differs from the cluster's.

    A group that does not set it fits any cluster. On Aurora it stands for 0.
    """
    values = find_or_default(context, CLUSTER, group).values
    is_implied = cluster.state.like_aurora and cluster.engine.catalog_name == MYSQL
    if name_case.SETTING not in values and not is_implied:
        return
    listed = await context.control.of(cluster.spec.name).change_settings({}, ())
    value = name_case.of_settings({each.name: each.value for each in listed})
    if value != name_case.of_settings(values):
        raise AwsError(
            "InvalidParameterCombination",
            f"The parameter value for {name_case.SETTING} can't be changed. Specify a DB cluster "
            f"parameter group in which it is {value}, as for the data of {cluster.name}.",
        )


async def prepare_instance_group(
    context: RdsContext, cluster: Cluster, instance: str, group: str
) -> None:
    """Prepare for an instance, named as in the catalog or "" if new, to get a DB parameter group.

    An Aurora instance only checks the values, since `take_instance_group` stores them with it. The
    group of an RDS instance holds for the cluster that stands for it. Raises BadUsage.
    """
    values = find_or_default(context, INSTANCE, group).values
    if not cluster.is_standalone:
        await _check_on_instance(context, cluster, instance, values)
    elif not cluster.is_secondary:
        former = _standalone_values(context, cluster)
        after = {**_cluster_values(context, cluster), **values}
        await _set_or_reset(context, cluster, {*former, *values}, after)


async def _check_on_instance(
    context: RdsContext, cluster: Cluster, instance: str, values: Mapping[str, str]
) -> None:
    if instance and (own := group_settings.for_instance(values)):
        await context.control.of(cluster.spec.name).check_instance_settings(instance, own)


def take_instance_group(context: RdsContext, spec: InstanceSpec) -> None:
    """Give the spec of an Aurora instance the settings of the DB parameter group that it names.

    If the group's record was lost, the instance keeps the settings that it has.
    """
    name = options_of(spec).get(INSTANCE_GROUP)
    group = _lookup(context, INSTANCE, name) if name else None
    if group and engines.family_named(group.family)[0].is_aurora:
        spec.settings.CopyFrom(InstanceSettings(values=group_settings.for_instance(group.values)))


async def follow_instance_groups(context: RdsContext, cluster: Cluster) -> None:
    """Bring the settings of a cluster's instances up to date with their DB parameter groups."""

    def change(spec: ClusterSpec) -> None:
        for instance in spec.instances:
            if not instance.deleting:
                take_instance_group(context, instance)

    change(wanted := deepcopy(cluster.spec))
    if wanted != cluster.spec:
        await _reset_shared_values(context, cluster, wanted)
        await context.update(cluster, change)


async def _reset_shared_values(context: RdsContext, cluster: Cluster, wanted: ClusterSpec) -> None:
    """Migrate a cluster of release 2.0, whose settings include the values of its instances' groups.

    The specs of such instances have never had settings.
    """
    shared = {
        setting
        for stored, new in zip(cluster.spec.instances, wanted.instances, strict=True)
        if not stored.HasField("settings")
        for setting in new.settings.values.items()
    }
    if shared and not cluster.is_secondary:
        control = context.control.of(cluster.spec.name)
        listed = await control.change_settings({}, ())
        names = {each.name for each in listed if (each.name, each.value) in shared}
        of_group = group_settings.for_servers(_cluster_values(context, cluster))
        chosen = {name: of_group[name] for name in names & of_group.keys()}
        await control.change_settings(chosen, sorted(names - chosen.keys()))


def group_values(context: RdsContext, cluster: Cluster) -> dict[str, str]:
    """The values that groups set for the whole cluster, also those that have no effect."""
    return {**_cluster_values(context, cluster), **_standalone_values(context, cluster)}


def _cluster_values(context: RdsContext, cluster: Cluster) -> dict[str, str]:
    """The values of the cluster's DB cluster parameter group, over those of its family."""
    group = cluster.options.get(CLUSTER_GROUP, cluster.family.default_group)
    return {**cluster.family.settings, **find_or_default(context, CLUSTER, group).values}


def _standalone_values(context: RdsContext, cluster: Cluster) -> Mapping[str, str]:
    """The values of an RDS instance's DB parameter group; none for a DB cluster."""
    for instance in cluster.instances if cluster.is_standalone else ():
        if INSTANCE_GROUP in instance.options and instance.status != DELETING:
            return find_or_default(context, INSTANCE, instance.options[INSTANCE_GROUP]).values
    return {}


async def _set_or_reset(
    context: RdsContext, cluster: Cluster, names: set[str], settings: Mapping[str, str]
) -> None:
    """Set each of `names` on a cluster to its value in `settings`, or else to its default."""
    chosen = {name: settings[name] for name in sorted(names) if name in settings}
    await _change_settings(context, cluster.spec.name, chosen, names - chosen.keys())


async def _change_settings(
    context: RdsContext, cluster: str, chosen: Mapping[str, str], gone: Collection[str]
) -> None:
    chosen = group_settings.for_servers(chosen)
    reset = sorted(group_settings.for_servers(dict.fromkeys(gone, "")))
    if chosen or reset:
        await context.control.of(cluster).change_settings(chosen, reset)


async def apply_first_group(context: RdsContext, cluster: Cluster) -> None:
    """Apply a new cluster's parameter groups, if that is still to be done.

    A restored cluster begins with its source's settings. Without a group of its own it has the
    default one, so it loses those that a group sets. From the archive they arrive with the volume,
    so the group is applied before that, for the first instance, and again afterwards.

    A secondary gets its group, if it has one, each time that it becomes writable.
    """
    needs_group = context.private(cluster.key).needs_group
    has_group = CLUSTER_GROUP in cluster.options
    has_group |= bool(cluster.family.settings or _standalone_values(context, cluster))
    if cluster.is_secondary:
        if needs_group != has_group:
            context.change_private(cluster.key, needs_group=not needs_group)
    elif needs_group:
        if has_group or cluster.spec.HasField("origin"):
            await apply_group(context, cluster)
        context.change_private(cluster.key, needs_group=cluster.is_restoring)


def find_group(context: RdsContext, kind: GroupKind, given: str, code: str = _NOT_FOUND) -> Group:
    """The stored group with this name or ARN. Raises AwsError with `code` if there is none."""
    found = context.records.get(Group, f"{kind.prefix}:{plain(given)}")
    if found is None:
        raise AwsError(code, f"{kind.noun} not found: {plain(given)}")
    return found


def find_or_default(
    context: RdsContext, kind: GroupKind, given: str, code: str = _NOT_FOUND
) -> Group:
    """The stored or default group with this name or ARN. Raises AwsError with `code`."""
    return _lookup(context, kind, given) or find_group(context, kind, given, code)


def _lookup(context: RdsContext, kind: GroupKind, given: str) -> Group | None:
    name = f"{kind.prefix}:{plain(given)}"
    default = next((each for each in default_groups(kind) if each.name == name), None)
    return default or context.records.get(Group, name)


def family_of_group(context: RdsContext, kind: GroupKind, given: str) -> tuple[Engine, Family]:
    """The family of a group that a cluster or instance is to use. Raises AwsError."""
    return engines.family_named(find_or_default(context, kind, given, kind.missing).family)


def check_group(context: RdsContext, kind: GroupKind, given: str, family: Family) -> None:
    """Raise AwsError unless the parameter group `given` exists and belongs to `family`."""
    _, found = family_of_group(context, kind, given)
    if found is not family:
        raise AwsError(
            "InvalidParameterCombination",
            f"The Parameter Group {plain(given)} with DBParameterGroupFamily {found.name} cannot "
            "be used for this instance. Please use a Parameter Group with DBParameterGroupFamily "
            f"{family.name}",
        )
    check_levels(kind, group := find_or_default(context, kind, given), group.values)


def check_levels(kind: GroupKind, group: Group, names: Iterable[str]) -> None:
    """Raise AwsError if a group for Aurora instances is to have a cluster-level parameter."""
    if found := sorted(name for name in names if not has_parameter(kind, group, name)):
        raise AwsError(
            "InvalidParameterValue",
            f"Could not find parameter with name: {found[0]}. It holds for a whole cluster, so "
            f"set it in a DB cluster parameter group, and not in {group.name.partition(':')[2]}.",
        )


def has_parameter(kind: GroupKind, group: Group, name: str) -> bool:
    """Whether a group's kind and family allow for the level of a parameter."""
    is_of_cluster = kind is CLUSTER or not engines.family_named(group.family)[0].is_aurora
    return is_of_cluster or not is_cluster_level(no_effect.setting_name(name))


def default_group(kind: GroupKind, family: Family) -> Group:
    """A family's default group, which is not stored and sets nothing."""
    return Group(
        name=f"{kind.prefix}:{family.default_group}",
        family=family.name,
        description=f"Default parameter group for {family.name}",
    )


def default_groups(kind: GroupKind) -> list[Group]:
    """The default groups of all families that have this kind of group."""
    families = engines.FAMILIES.values()
    return [
        default_group(kind, family) for of, family in families if of.is_aurora or kind is INSTANCE
    ]


def _cluster_of(user: Cluster | Instance) -> Cluster:
    return user.cluster if isinstance(user, Instance) else user


async def users_of(context: RdsContext, kind: GroupKind, given: str) -> list[Cluster | Instance]:
    """The clusters or instances that name a group."""
    inventory = await context.inventory()
    found: list[Cluster | Instance] = [*inventory.clusters.values(), *inventory.instances.values()]
    option = f"{kind.noun}Name"
    return [each for each in found if plain(each.options.get(option, "")) == plain(given)]


async def change_group(
    context: RdsContext,
    kind: GroupKind,
    given: str,
    chosen: Mapping[str, str],
    methods: Mapping[str, str],
    gone: Collection[str],
) -> None:
    """Change a parameter group and the settings of all its users, or on a failure nothing."""
    users = await users_of(context, kind, given) if chosen or gone else []
    instances = [x for x in users if isinstance(x, Instance) and not x.cluster.is_standalone]
    for each in instances if chosen else ():
        proposed = _after(find_group(context, kind, given), chosen, methods, gone)
        await _check_on_instance(context, each.cluster, each.spec.name, proposed.values)
    group = find_group(context, kind, given)
    context.records.put(_after(group, chosen, methods, gone))
    whole = (_cluster_of(each) for each in users if each not in instances)
    names, changed = {*chosen, *gone}, []
    try:
        for cluster in (each for each in whole if not each.is_secondary):
            await _set_or_reset(context, cluster, names, group_values(context, cluster))
            changed.append(cluster)
    except BorealError, AwsError:
        context.records.put(group)
        for cluster in changed:
            await _undo(context, cluster, names)
        raise
    context.changed.set()  # if the rest fails, the reconciler does it
    for cluster in {each.cluster.name: each.cluster for each in instances}.values():
        if not cluster.spec.deleting:
            await follow_instance_groups(context, cluster)


def _after(
    group: Group, chosen: Mapping[str, str], methods: Mapping[str, str], gone: Collection[str]
) -> Group:
    """The group with the `chosen` values and their apply methods, and without those in `gone`."""
    values = {name: value for name, value in {**group.values, **chosen}.items() if name not in gone}
    methods = {name: how for name, how in {**group.apply_methods, **methods}.items() if how}
    kept = {name: methods[name] for name in values if name in methods}
    return replace(group, values=values, apply_methods=kept)


async def _undo(context: RdsContext, cluster: Cluster, names: set[str]) -> None:
    try:
        await _set_or_reset(context, cluster, names, group_values(context, cluster))
    except BorealError as error:
        _log.error("cannot undo a change of settings", cluster=cluster.name, why=error.message)
