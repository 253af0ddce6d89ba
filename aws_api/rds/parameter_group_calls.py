"""The handlers of the calls that create, change and describe parameter groups."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from dataclasses import replace

from aws_api import engines
from aws_api.engines import no_effect
from aws_api.engines.interface import IMMEDIATE, PENDING_REBOOT, EngineParameters, Parameter
from aws_api.names import plain
from aws_api.rds.context import Handler, Parameters, RdsContext, Result
from aws_api.rds.parameter_groups import (
    CLUSTER,
    GroupKind,
    change_group,
    check_levels,
    default_group,
    default_groups,
    find_group,
    find_or_default,
    has_parameter,
    users_of,
)
from aws_api.rds.tagging import given_tags
from aws_api.records import Group
from aws_api.refusals.parameter_groups import (
    DEFAULT_GROUP,
    IMMEDIATE_STATIC,
    LOG_LINE_PREFIXES,
    MOST_PARAMETERS,
    OTHER_LOG_LINE_PREFIX,
    TOO_MANY_PARAMETERS,
)
from aws_api.wire.errors import AwsError
from boreal.engines import volume_engine
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


class ParameterGroups:
    """The handlers for one kind of parameter group: those of clusters, or those of instances."""

    def __init__(self, kind: GroupKind) -> None:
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
            context, name, description, given_tags(parameters), default_group(self._kind, family)
        )

    async def _copy(self, context: RdsContext, parameters: Parameters) -> Result:
        noun = self._kind.noun
        return self._store_new(
            context,
            parameters[f"Target{noun}Identifier"],
            parameters[f"Target{noun}Description"],
            given_tags(parameters),
            find_or_default(context, self._kind, parameters[f"Source{noun}Identifier"]),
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
        groups = [*default_groups(self._kind), *groups]
        if self._name in parameters:
            groups = [find_or_default(context, self._kind, parameters[self._name])]
        return {f"{self._kind.noun}s": [_describe(context, self._kind, each) for each in groups]}

    async def _delete(self, context: RdsContext, parameters: Parameters) -> Result:
        users = await users_of(context, self._kind, parameters[self._name])
        found = find_group(context, self._kind, parameters[self._name])
        if users:
            message = f"It is in use by {', '.join(each.name for each in users)}."
            raise AwsError("InvalidDBParameterGroupStateFault", message)
        context.records.drop(found)
        return {}

    async def _modify(self, context: RdsContext, parameters: Parameters) -> Result:
        given = parameters["Parameters"]
        group = self._changeable(context, parameters[self._name])
        methods = _methods(context, given)
        chosen = {_name_of(each): each.get("ParameterValue", "") for each in given}
        check_levels(self._kind, group, chosen)
        settings = no_effect.check(_engine_of(group), chosen)
        await asyncio.to_thread(_parameters_of(context, group).check, group.values, settings)
        _check_log_line_prefix(context, chosen)
        await _check_methods(context, replace(group, values={**group.values, **chosen}), methods)
        await change_group(context, self._kind, parameters[self._name], chosen, methods, ())
        return {self._name: plain(parameters[self._name])}

    async def _reset(self, context: RdsContext, parameters: Parameters) -> Result:
        group = self._changeable(context, parameters[self._name])
        methods = _methods(context, parameters.get("Parameters", ()))
        await _check_methods(context, group, methods)
        gone = group.values.keys() & (
            group.values if parameters.get("ResetAllParameters") else methods
        )
        await change_group(context, self._kind, parameters[self._name], {}, {}, gone)
        return {self._name: plain(parameters[self._name])}

    def _changeable(self, context: RdsContext, given: str) -> Group:
        """The stored group with this name. Raises AwsError for a default or a missing one."""
        group = find_or_default(context, self._kind, given)
        if group in default_groups(self._kind):
            raise AwsError(
                DEFAULT_GROUP.code,
                f"Cannot modify a default parameter group. Create a group of the family "
                f"{group.family}, and change that.",
            )
        return group

    async def _parameters(self, context: RdsContext, parameters: Parameters) -> Result:
        group = find_or_default(context, self._kind, parameters[self._name])
        shown = await _listing(context, self._kind, group)
        source = parameters.get("Source")
        return {"Parameters": [each for each in shown if source in {None, each["Source"]}]}

    async def _engine_defaults(self, context: RdsContext, parameters: Parameters) -> Result:
        _, family = engines.family_named(parameters["DBParameterGroupFamily"])
        group = default_group(self._kind, family)
        shown = await _listing(context, self._kind, group)
        return {"EngineDefaults": {"DBParameterGroupFamily": family.name, "Parameters": shown}}


def _methods(context: RdsContext, given: Collection[Parameters]) -> dict[str, str]:
    """The ApplyMethod of each parameter of a change, by name. Raises AwsError."""
    if len(given) > MOST_PARAMETERS:
        TOO_MANY_PARAMETERS.enforce(
            f"Cannot modify more than {MOST_PARAMETERS} parameters in a single request. Send the "
            f"{len(given)} parameters in several requests.",
            like_aurora=context.like_aurora(),
        )
    methods = {_name_of(each): each.get("ApplyMethod", "") for each in given}
    for name, method in methods.items():
        if method not in {"", IMMEDIATE, PENDING_REBOOT}:
            raise AwsError(
                "InvalidParameterValue",
                f"The ApplyMethod of {name} is {IMMEDIATE} or {PENDING_REBOOT}, not {method!r}.",
            )
    return methods


def _check_log_line_prefix(context: RdsContext, chosen: Mapping[str, str]) -> None:
    """Raise AwsError for a prefix that Aurora lacks. AWS's guide omits the last colon of one."""
    prefix = chosen.get("log_line_prefix", LOG_LINE_PREFIXES[0])
    if prefix not in {*LOG_LINE_PREFIXES, LOG_LINE_PREFIXES[-1].removesuffix(":")}:
        OTHER_LOG_LINE_PREFIX.enforce(
            f"log_line_prefix can only be {' or '.join(map(repr, LOG_LINE_PREFIXES))}.",
            like_aurora=context.like_aurora(),
        )


async def _check_methods(context: RdsContext, group: Group, methods: Mapping[str, str]) -> None:
    """Raise AwsError if a static parameter of the group is to be applied immediately."""
    if IMMEDIATE not in methods.values():
        return
    known = await _known(context, group)
    if static := [x.name for x in known if x.is_static and methods.get(x.name) == IMMEDIATE]:
        IMMEDIATE_STATIC.enforce(
            f"cannot use immediate apply method for static parameter {', '.join(static)}. Give "
            f"it the ApplyMethod {PENDING_REBOOT}.",
            like_aurora=context.like_aurora(),
        )


async def _known(context: RdsContext, group: Group) -> list[Parameter]:
    """All parameters of a group, sorted by name, with the defaults and types of its family."""
    listed = await asyncio.to_thread(_parameters_of(context, group).listing, group.values)
    known = {each.name: each for each in listed}
    applied = {each.name: each for each in listed if each.is_modifiable}
    known |= {**no_effect.PARAMETERS[_engine_of(group)], **applied}
    _, family = engines.family_named(group.family)
    defaults = {**family.defaults, **family.settings}
    return [
        replace(
            each,
            default=defaults.get(no_effect.setting_name(name), each.default),
            is_static=each.is_static or name in family.static,
        )
        for name, each in sorted(known.items())
    ]


async def _listing(context: RdsContext, kind: GroupKind, group: Group) -> list[Result]:
    """All parameters of a group, as RDS describes them."""
    known = await _known(context, group)
    shown = (x for x in known if has_parameter(kind, group, x.name) or x.name in group.values)
    return [each.describe(group.values, group.apply_methods) for each in shown]


def _engine_of(group: Group) -> str:
    engine, _ = engines.family_named(group.family)
    return engine.catalog_name


def _parameters_of(context: RdsContext, group: Group) -> EngineParameters:
    engine, family = engines.family_named(group.family)
    like = ClusterSpec(engine=engine.catalog_name, major=family.catalog_major)
    return context.deployment.parameters[volume_engine(like)]


def _describe(context: RdsContext, kind: GroupKind, group: Group) -> Result:
    name = group.name.partition(":")[2]
    return {
        f"{kind.noun}Name": name,
        "DBParameterGroupFamily": group.family,
        "Description": group.description,
        f"{kind.noun}Arn": context.arn(kind.arn, name),
    }


def _name_of(parameter: Parameters) -> str:
    if not parameter.get("ParameterName"):
        raise AwsError("InvalidParameterValue", "Each parameter needs a ParameterName.")
    return str(parameter["ParameterName"]).lower()
