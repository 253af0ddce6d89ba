"""Handlers for parameter groups, which set the engine's real settings for whole clusters."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final

from aws_api import engines
from aws_api.engines import no_effect
from aws_api.engines.interface import IMMEDIATE, PENDING_REBOOT, Engine, EngineParameters, Family
from aws_api.names import plain
from aws_api.rds import group_settings
from aws_api.rds.context import Handler, Parameters, RdsContext, Result
from aws_api.rds.options import CLUSTER_GROUP, INSTANCE_GROUP
from aws_api.rds.resources import DELETING, Cluster, Instance
from aws_api.rds.tagging import given_tags
from aws_api.records import Group
from aws_api.wire.errors import AwsError
from boreal.client.blue_green import read_only_settings
from boreal.engines import MYSQL, former_defaults, volume_engine
from boreal.errors import BorealError
from boreal.model import name_case
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

_NOT_FOUND: Final = "DBParameterGroupNotFoundFault"

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Kind:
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


CLUSTER: Final = _Kind(
    prefix="cluster-parameters",
    noun="DBClusterParameterGroup",
    arn="cluster-pg",
    missing="DBClusterParameterGroupNotFoundFault",
)
INSTANCE: Final = _Kind(prefix="parameters", noun="DBParameterGroup", arn="pg", missing=_NOT_FOUND)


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
    values = _find_or_default(context, CLUSTER, group).values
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
    names = {name for each in changed for name in _find_or_default(context, INSTANCE, each).values}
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
        _find_or_default(context, CLUSTER, group),
        (_find_or_default(context, INSTANCE, each) for each in instance_groups),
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


def _find(context: RdsContext, kind: _Kind, given: str, code: str = _NOT_FOUND) -> Group:
    found = context.records.get(Group, f"{kind.prefix}:{plain(given)}")
    if found is None:
        raise AwsError(code, f"{kind.noun} not found: {plain(given)}")
    return found


def _find_or_default(context: RdsContext, kind: _Kind, given: str, code: str = _NOT_FOUND) -> Group:
    name = f"{kind.prefix}:{plain(given)}"
    default = next((each for each in _defaults(kind) if each.name == name), None)
    return default or _find(context, kind, given, code)


def family_of_group(context: RdsContext, kind: _Kind, given: str) -> tuple[Engine, Family]:
    """The family of a group that a cluster or instance is to use. Raises AwsError."""
    return engines.family_named(_find_or_default(context, kind, given, kind.missing).family)


def check_group(context: RdsContext, kind: _Kind, given: str, family: Family) -> None:
    """Raise AwsError unless the parameter group `given` exists and belongs to `family`."""
    _, found = family_of_group(context, kind, given)
    if found is not family:
        raise AwsError(
            "InvalidParameterCombination",
            f"The Parameter Group {plain(given)} with DBParameterGroupFamily {found.name} cannot "
            "be used for this instance. Please use a Parameter Group with DBParameterGroupFamily "
            f"{family.name}",
        )


def _engine_of(group: Group) -> str:
    engine, _ = engines.family_named(group.family)
    return engine.catalog_name


def _parameters_of(context: RdsContext, group: Group) -> EngineParameters:
    engine, family = engines.family_named(group.family)
    like = ClusterSpec(engine=engine.catalog_name, major=family.catalog_major)
    return context.deployment.parameters[volume_engine(like)]


def _describe(context: RdsContext, kind: _Kind, group: Group) -> Result:
    name = group.name.partition(":")[2]
    return {
        f"{kind.noun}Name": name,
        "DBParameterGroupFamily": group.family,
        "Description": group.description,
        f"{kind.noun}Arn": context.arn(kind.arn, name),
    }


def _default(kind: _Kind, family: Family) -> Group:
    return Group(
        name=f"{kind.prefix}:{family.default_group}",
        family=family.name,
        description=f"Default parameter group for {family.name}",
    )


def _defaults(kind: _Kind) -> list[Group]:
    families = engines.FAMILIES.values()
    return [_default(kind, family) for of, family in families if of.is_aurora or kind is INSTANCE]


class ParameterGroups:
    """The handlers for one kind of parameter group: those of clusters, or those of instances."""

    def __init__(self, kind: _Kind) -> None:
        self._kind = kind
        self._name = f"{kind.noun}Name"

    @property
    def calls(self) -> dict[str, Handler]:
        """The handlers by operation name."""
        noun = self._kind.noun
        return {
            f"Create{noun}": self._create,
            f"Describe{noun}s": self._describe_all,
            f"Copy{noun}": self._copy,
            f"Delete{noun}": self._delete,
            f"Modify{noun}": self._modify,
            f"Reset{noun}": self._reset,
            f"Describe{noun.removesuffix('Group')}s": self._parameters,
            f"DescribeEngineDefault{noun[2:].removesuffix('Group')}s": self._engine_defaults,
        }

    def _record(self, name: str) -> str:
        return f"{self._kind.prefix}:{name}"

    async def _create(self, context: RdsContext, parameters: Parameters) -> Result:
        for each in ("DBParameterGroupFamily", "Description"):
            if not parameters[each]:
                raise AwsError(
                    "InvalidParameterValue",
                    f"The parameter {each} must be provided and must not be blank.",
                )
        engine, family = engines.family_named(parameters["DBParameterGroupFamily"])
        if self._kind is CLUSTER and not engine.is_aurora:
            raise AwsError(
                "InvalidParameterValue",
                f"ParameterGroupFamily {family.name} is of RDS instances. Use "
                "CreateDBParameterGroup, or a family of Aurora.",
            )
        name, description = parameters[self._name], parameters["Description"]
        return self._store_new(
            context, name, description, given_tags(parameters), _default(self._kind, family)
        )

    async def _copy(self, context: RdsContext, parameters: Parameters) -> Result:
        noun = self._kind.noun
        return self._store_new(
            context,
            parameters[f"Target{noun}Identifier"],
            parameters[f"Target{noun}Description"],
            given_tags(parameters),
            _find_or_default(context, self._kind, parameters[f"Source{noun}Identifier"]),
        )

    def _store_new(
        self,
        context: RdsContext,
        given: str,
        description: str,
        tags: Mapping[str, str],
        source: Group,
    ) -> Result:
        """Store a new group with the parameters of `source`."""
        name = given.lower()
        if name.startswith("default.") or context.records.get(Group, self._record(name)):
            raise AwsError(
                "DBParameterGroupAlreadyExistsFault", f"Parameter group {name} already exists"
            )
        made = replace(source, name=self._record(name), description=description, tags=tags)
        context.records.put(made)
        return {self._kind.noun: _describe(context, self._kind, made)}

    async def _describe_all(self, context: RdsContext, parameters: Parameters) -> Result:
        prefix = self._record("")
        groups = [each for each in context.records.every(Group) if each.name.startswith(prefix)]
        groups = [*_defaults(self._kind), *groups]
        if self._name in parameters:
            groups = [_find_or_default(context, self._kind, parameters[self._name])]
        return {f"{self._kind.noun}s": [_describe(context, self._kind, each) for each in groups]}

    async def _delete(self, context: RdsContext, parameters: Parameters) -> Result:
        users = await _users(context, self._kind, parameters[self._name])
        found = _find(context, self._kind, parameters[self._name])
        if users:
            message = f"It is in use by {', '.join(each.name for each in users)}."
            raise AwsError("InvalidDBParameterGroupStateFault", message)
        context.records.drop(found)
        return {}

    async def _modify(self, context: RdsContext, parameters: Parameters) -> Result:
        group = _find(context, self._kind, parameters[self._name])
        chosen, methods = {}, {}
        for each in parameters["Parameters"]:
            name = _name_of(each)
            chosen[name] = each.get("ParameterValue", "")
            methods[name] = each.get("ApplyMethod", "")
            if methods[name] not in {"", IMMEDIATE, PENDING_REBOOT}:
                raise AwsError(
                    "InvalidParameterValue",
                    f"The ApplyMethod of {name} is {IMMEDIATE} or {PENDING_REBOOT}, not "
                    f"{methods[name]!r}.",
                )
        settings = no_effect.check(_engine_of(group), chosen)
        await asyncio.to_thread(_parameters_of(context, group).check, group.values, settings)
        await _change(context, self._kind, parameters[self._name], chosen, methods, ())
        return {self._name: plain(parameters[self._name])}

    async def _reset(self, context: RdsContext, parameters: Parameters) -> Result:
        found = _find(context, self._kind, parameters[self._name])
        named = {_name_of(each) for each in parameters.get("Parameters", ())}
        gone = set(found.values) if parameters.get("ResetAllParameters") else named
        await _change(
            context, self._kind, parameters[self._name], {}, {}, gone & found.values.keys()
        )
        return {self._name: plain(parameters[self._name])}

    async def _parameters(self, context: RdsContext, parameters: Parameters) -> Result:
        group = _find_or_default(context, self._kind, parameters[self._name])
        shown = await _listing(context, group)
        source = parameters.get("Source")
        return {"Parameters": [each for each in shown if source in {None, each["Source"]}]}

    async def _engine_defaults(self, context: RdsContext, parameters: Parameters) -> Result:
        _, family = engines.family_named(parameters["DBParameterGroupFamily"])
        group = _default(self._kind, family)
        shown = await _listing(context, group)
        return {"EngineDefaults": {"DBParameterGroupFamily": family.name, "Parameters": shown}}


async def _listing(context: RdsContext, group: Group) -> list[Result]:
    """All parameters of a group, as RDS describes them."""
    listing = _parameters_of(context, group).listing
    known = await asyncio.to_thread(listing, group.values)
    known = sorted(
        [*known, *no_effect.PARAMETERS[_engine_of(group)].values()], key=lambda x: x.name
    )
    _, family = engines.family_named(group.family)
    defaults = {**family.defaults, **family.settings}
    known = [
        replace(x, default=defaults.get(no_effect.setting_name(x.name), x.default)) for x in known
    ]
    return [each.describe(group.values, group.apply_methods) for each in known]


def _cluster_of(user: Cluster | Instance) -> Cluster:
    return user.cluster if isinstance(user, Instance) else user


async def _users(context: RdsContext, kind: _Kind, given: str) -> list[Cluster | Instance]:
    inventory = await context.inventory()
    found: list[Cluster | Instance] = [*inventory.clusters.values(), *inventory.instances.values()]
    option = f"{kind.noun}Name"
    return [each for each in found if plain(each.options.get(option, "")) == plain(given)]


def _name_of(parameter: Parameters) -> str:
    if not parameter.get("ParameterName"):
        raise AwsError("InvalidParameterValue", "Each parameter needs a ParameterName.")
    return str(parameter["ParameterName"]).lower()


async def _change(
    context: RdsContext,
    kind: _Kind,
    given: str,
    chosen: Mapping[str, str],
    methods: Mapping[str, str],
    gone: Collection[str],
) -> None:
    """Change a parameter group and the settings of all its clusters, or on a failure nothing."""
    users = await _users(context, kind, given) if chosen or gone else []
    group = _find(context, kind, given)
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
