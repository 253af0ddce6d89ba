"""Parameter groups: finding them, and applying their values as the settings of whole clusters."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final

from aws_api import engines
from aws_api.engines import no_effect
from aws_api.engines.interface import Engine, Family
from aws_api.names import plain
from aws_api.rds import group_settings
from aws_api.rds.context import RdsContext
from aws_api.rds.options import CLUSTER_GROUP, INSTANCE_GROUP
from aws_api.rds.resources import DELETING, Cluster, Instance
from aws_api.records import Group
from aws_api.wire.errors import AwsError
from boreal.client.blue_green import read_only_settings
from boreal.engines import MYSQL, former_defaults
from boreal.errors import BorealError
from boreal.model import name_case
from boreal.observability import logs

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
    chosen = _settings(context, cluster)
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
    await apply_group(context, changed, _settings(context, cluster))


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


async def apply_instance_group(
    context: RdsContext, cluster: Cluster, instance: str, group: str | None
) -> None:
    """Update a cluster's settings because one instance gets the parameter group `group`.

    With None, the instance no longer has a group.
    """
    former = _instance_groups(cluster)
    groups = {name: its for name, its in {**former, instance: group}.items() if its}
    after = _settings(context, cluster, instance_groups=groups.values())
    changed = filter(None, {former.get(instance), group})
    names = {name for each in changed for name in find_or_default(context, INSTANCE, each).values}
    if not cluster.is_secondary:
        await _set_or_reset(context, cluster, names, after)


def _instance_groups(cluster: Cluster) -> dict[str, str]:
    """The parameter group of each instance that names one and is not being deleted, by the
    instance's identifier.
    """
    return {
        each.name: each.options[INSTANCE_GROUP]
        for each in cluster.instances
        if INSTANCE_GROUP in each.options and each.status != DELETING
    }


def group_values(context: RdsContext, cluster: Cluster) -> dict[str, str]:
    """The values that the cluster's groups set, also those that have no effect on its servers."""
    return _settings(context, cluster)


def _settings(
    context: RdsContext, cluster: Cluster, *, instance_groups: Collection[str] | None = None
) -> dict[str, str]:
    """The server settings that a cluster's parameter groups, and those of its instances, give it.

    `instance_groups`, if given, are used instead of the instances' present groups.
    """
    group = cluster.options.get(CLUSTER_GROUP, cluster.family.default_group)
    if instance_groups is None:
        instance_groups = _instance_groups(cluster).values()
    return group_settings.merged(
        cluster.family,
        find_or_default(context, CLUSTER, group),
        (find_or_default(context, INSTANCE, each) for each in instance_groups),
    )


async def _set_or_reset(
    context: RdsContext, cluster: Cluster, names: set[str], settings: Mapping[str, str]
) -> None:
    """Set each of `names` on a cluster to its value in `settings`, or else to its default."""
    chosen = {name: settings[name] for name in sorted(names) if name in settings}
    await _change_settings(context, cluster.spec.name, chosen, names - chosen.keys())


async def _change_settings(
    context: RdsContext, cluster: str, chosen: Mapping[str, str], gone: Collection[str]
) -> None:
    names = {x: no_effect.setting_name(x) for x in (*chosen, *gone) if no_effect.reaches_server(x)}
    chosen = {names[name]: value for name, value in chosen.items() if name in names}
    reset = sorted(names[name] for name in gone if name in names)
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
    has_group |= bool(cluster.family.settings or _instance_groups(cluster))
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
    name = f"{kind.prefix}:{plain(given)}"
    default = next((each for each in default_groups(kind) if each.name == name), None)
    return default or find_group(context, kind, given, code)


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
    """Change a parameter group and the settings of all its clusters, or on a failure nothing."""
    users = await users_of(context, kind, given) if chosen or gone else []
    group = find_group(context, kind, given)
    values = {name: value for name, value in {**group.values, **chosen}.items() if name not in gone}
    methods = {name: how for name, how in {**group.apply_methods, **methods}.items() if how}
    kept = {name: methods[name] for name in values if name in methods}
    context.records.put(replace(group, values=values, apply_methods=kept))
    clusters = {
        each.name: each for each in map(_cluster_of, users) if not each.is_secondary
    }.values()
    names, changed = {*chosen, *gone}, []
    try:
        for cluster in clusters:
            await _set_or_reset(context, cluster, names, _settings(context, cluster))
            changed.append(cluster)
    except BorealError, AwsError:
        context.records.put(group)
        for cluster in changed:
            await _undo(context, cluster, names)
        raise


async def _undo(context: RdsContext, cluster: Cluster, names: set[str]) -> None:
    try:
        await _set_or_reset(context, cluster, names, _settings(context, cluster))
    except BorealError as error:
        _log.error("cannot undo a change of settings", cluster=cluster.name, why=error.message)
