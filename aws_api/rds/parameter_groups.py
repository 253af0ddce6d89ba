"""Parameter groups: PostgreSQL's real settings, chosen for whole clusters.

An instance's own parameter group can be there and be named, but not say anything: every instance
must be able to take over, so all have the same settings.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from aws_api.names import plain
from aws_api.rds import describe
from aws_api.rds.context import RdsContext
from aws_api.rds.tagging import given_tags
from aws_api.records import Cluster, Group, Instance
from aws_api.wire.errors import AwsError
from boreal.engines.postgres import settings
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.trial_start import Setting
from boreal.errors import BadUsage, BorealError
from boreal.observability import logs

Parameters = Mapping[str, Any]
Call = Callable[[RdsContext, Parameters], Coroutine[Any, Any, dict[str, Any]]]

_DEFAULT: Final = "default."
_DEFAULT_NAME: Final = f"{_DEFAULT}{describe.FAMILY}"
_IMMEDIATE: Final = "immediate"
_PENDING_REBOOT: Final = "pending-reboot"
_DATA_TYPES: Final = {"bool": "boolean", "real": "float", "enum": "string"}
"""RDS's names, where they are not PostgreSQL's."""
_OF_THE_MODULE: Final = {
    name: Setting(
        name=name,
        value=default,
        context=context,
        kind="bool",
        default=default,
        allowed="0,1",
        description=description,
    )
    for name, context, default, description in (
        (settings.FORCE_SSL, "sighup", "0", "Refuses connections without TLS."),
        (settings.LOGICAL_REPLICATION, "postmaster", "1", "Logical replication is always on."),
    )
}
"""Instances have these by Boreal's module (extension/rds_settings.c)."""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Kind:
    """Cluster or instance groups: the same calls under other names."""

    prefix: str
    """Of names in the records."""
    noun: str
    """DBClusterParameterGroup or DBParameterGroup."""
    arn: str


CLUSTER: Final = _Kind(
    prefix="cluster-parameters", noun="DBClusterParameterGroup", arn="cluster-pg"
)
INSTANCE: Final = _Kind(prefix="parameters", noun="DBParameterGroup", arn="pg")


async def apply_group(context: RdsContext, record: Cluster) -> None:
    """Give a cluster the settings of its group, and none that it had from another one.

    A restored cluster or a clone begins with its source's settings. If it names no group it has the
    default one, so it loses those that a group sets.
    """
    name = plain(record.flags.get("DBClusterParameterGroupName", ""))
    if not name and not (record.source and record.status == "creating"):
        return
    chosen = _find(context, CLUSTER, name).values if name not in {"", _DEFAULT_NAME} else {}
    ours = {each for group in context.records.every(Group) for each in group.values}
    gone = sorted(ours - chosen.keys())
    if chosen or gone:
        await asyncio.to_thread(context.fleet.change_settings, record.home, chosen, gone)


async def attach_group(context: RdsContext, record: Cluster) -> None:
    """`apply_group` for a caller who waits: AwsError if the cluster refuses one of its values."""
    try:
        await apply_group(context, record)
    except BorealError as error:
        raise AwsError("InvalidParameterValue", error.message) from error


def _find(context: RdsContext, kind: _Kind, given: str) -> Group:
    found = context.records.get(Group, f"{kind.prefix}:{plain(given)}")
    if found is None:
        raise _missing(kind, plain(given))
    return found


def _find_or_default(context: RdsContext, kind: _Kind, given: str) -> Group:
    return _default(kind) if plain(given) == _DEFAULT_NAME else _find(context, kind, given)


def check_group(context: RdsContext, kind: _Kind, given: str, code: str) -> None:
    """AwsError of that code if there is no such group."""
    if plain(given) != _DEFAULT_NAME and not context.records.get(
        Group, f"{kind.prefix}:{plain(given)}"
    ):
        raise AwsError(code, f"{kind.noun} not found: {plain(given)}")


def _missing(kind: _Kind, name: str) -> AwsError:
    return AwsError("DBParameterGroupNotFoundFault", f"{kind.noun} not found: {name}")


def _shown(context: RdsContext, kind: _Kind, group: Group) -> dict[str, Any]:
    name = group.name.partition(":")[2]
    return {
        f"{kind.noun}Name": name,
        "DBParameterGroupFamily": group.family,
        "Description": group.description,
        f"{kind.noun}Arn": context.arn(kind.arn, name),
    }


def _default(kind: _Kind) -> Group:
    return Group(
        name=f"{kind.prefix}:{_DEFAULT_NAME}",
        family=describe.FAMILY,
        description=f"Default parameter group for {describe.FAMILY}",
    )


class ParameterGroups:
    """The calls about groups of one kind."""

    def __init__(self, kind: _Kind) -> None:
        self._kind = kind
        self._name = f"{kind.noun}Name"

    @property
    def calls(self) -> dict[str, Call]:
        """By their names."""
        noun = self._kind.noun
        return {
            f"Create{noun}": self._create,
            f"Describe{noun}s": self._every,
            f"Copy{noun}": self._copy,
            f"Delete{noun}": self._delete,
            f"Modify{noun}": self._modify,
            f"Reset{noun}": self._reset,
            f"Describe{noun.removesuffix('Group')}s": self._settings,
        }

    def _record(self, name: str) -> str:
        return f"{self._kind.prefix}:{name}"

    async def _create(self, context: RdsContext, parameters: Parameters) -> dict[str, Any]:
        for each in ("DBParameterGroupFamily", "Description"):
            if not parameters[each]:
                raise AwsError(
                    "InvalidParameterValue",
                    f"The parameter {each} must be provided and must not be blank.",
                )
        if parameters["DBParameterGroupFamily"] != describe.FAMILY:
            raise AwsError("InvalidParameterValue", f"Boreal's family is {describe.FAMILY}.")
        name, description = parameters[self._name], parameters["Description"]
        return self._keep(context, name, description, given_tags(parameters), _default(self._kind))

    async def _copy(self, context: RdsContext, parameters: Parameters) -> dict[str, Any]:
        noun = self._kind.noun
        return self._keep(
            context,
            parameters[f"Target{noun}Identifier"],
            parameters[f"Target{noun}Description"],
            given_tags(parameters),
            _find_or_default(context, self._kind, parameters[f"Source{noun}Identifier"]),
        )

    def _keep(
        self,
        context: RdsContext,
        given: str,
        description: str,
        tags: Mapping[str, str],
        source: Group,
    ) -> dict[str, Any]:
        """As a new group, with the parameters of `source`."""
        name = given.lower()
        if name.startswith(_DEFAULT) or context.records.get(Group, self._record(name)):
            raise AwsError(
                "DBParameterGroupAlreadyExistsFault", f"Parameter group {name} already exists"
            )
        made = replace(source, name=self._record(name), description=description, tags=tags)
        context.records.put(made)
        return {self._kind.noun: _shown(context, self._kind, made)}

    async def _every(self, context: RdsContext, parameters: Parameters) -> dict[str, Any]:
        prefix = self._record("")
        groups = [each for each in context.records.every(Group) if each.name.startswith(prefix)]
        groups = [_default(self._kind), *groups]
        if self._name in parameters:
            name = plain(parameters[self._name])
            groups = [each for each in groups if each.name == self._record(name)]
            if not groups:
                raise _missing(self._kind, name)
        return {f"{self._kind.noun}s": [_shown(context, self._kind, each) for each in groups]}

    async def _delete(self, context: RdsContext, parameters: Parameters) -> dict[str, Any]:
        found = _find(context, self._kind, parameters[self._name])
        if users := _users(context, self._name, plain(parameters[self._name])):
            raise AwsError("InvalidDBParameterGroupStateFault", f"{', '.join(users)} has it.")
        context.records.drop(found)
        return {}

    async def _modify(self, context: RdsContext, parameters: Parameters) -> dict[str, Any]:
        group = _find(context, self._kind, parameters[self._name])
        if parameters["Parameters"] and self._kind is INSTANCE:
            raise AwsError(
                "InvalidParameterCombination",
                "All instances of a Boreal cluster have the same settings: change them in its "
                "DBClusterParameterGroup.",
            )
        chosen, methods = {}, {}
        for each in parameters["Parameters"]:
            name = _name_of(each)
            chosen[name] = each.get("ParameterValue", "")
            methods[name] = each.get("ApplyMethod", "")
            if methods[name] not in {"", _IMMEDIATE, _PENDING_REBOOT}:
                raise AwsError(
                    "InvalidParameterValue",
                    f"The ApplyMethod of {name} is {_IMMEDIATE} or {_PENDING_REBOOT}, not "
                    f"{methods[name]!r}.",
                )
        await context.do(lambda: _check(context.fleet.engine(), group, chosen))
        await _change(context, self._kind, parameters[self._name], chosen, methods, ())
        return {self._name: plain(parameters[self._name])}

    async def _reset(self, context: RdsContext, parameters: Parameters) -> dict[str, Any]:
        found = _find(context, self._kind, parameters[self._name])
        named = {_name_of(each) for each in parameters.get("Parameters", ())}
        gone = set(found.values) if parameters.get("ResetAllParameters") else named
        await _change(
            context, self._kind, parameters[self._name], {}, {}, gone & found.values.keys()
        )
        return {self._name: plain(parameters[self._name])}

    async def _settings(self, context: RdsContext, parameters: Parameters) -> dict[str, Any]:
        group = _find_or_default(context, self._kind, parameters[self._name])
        known = await context.do(lambda: _known(context.fleet.engine(), group.values))
        shown = [_parameter(known[name], group) for name in sorted(known)]
        source = parameters.get("Source")
        return {"Parameters": [each for each in shown if source in {None, each["Source"]}]}


def _users(context: RdsContext, flag: str, name: str) -> list[str]:
    owners: list[Cluster | Instance] = [
        *context.records.every(Cluster),
        *context.records.every(Instance),
    ]
    return [each.name for each in owners if plain(each.flags.get(flag, "")) == name]


def _name_of(parameter: Parameters) -> str:
    if not parameter.get("ParameterName"):
        raise AwsError("InvalidParameterValue", "Each parameter needs a ParameterName.")
    return str(parameter["ParameterName"]).lower()


def _known(engine: PostgresBinaries, values: Mapping[str, str]) -> Mapping[str, Setting]:
    """The parameters of a group with these values: the libraries that it preloads add theirs."""
    libraries = {name: value for name, value in values.items() if name == settings.PRELOADED}
    try:
        return {**settings.check(engine, libraries), **_OF_THE_MODULE}
    except BadUsage:  # a check of the value itself reports that
        return {**settings.catalog(engine), **_OF_THE_MODULE}


def _check(engine: PostgresBinaries, group: Group, chosen: Mapping[str, str]) -> None:
    """BadUsage if the group cannot have these, whether or not a cluster uses it.

    Its other values play no part: a bad one that is stored must not stand in the way of a change.
    """
    libraries = {name: value for name, value in group.values.items() if name == settings.PRELOADED}
    settings.check(engine, {**libraries, **chosen})
    if unknown := sorted(chosen.keys() - _known(engine, {**libraries, **chosen}).keys()):
        raise BadUsage(f"{unknown[0]} cannot be changed: PostgreSQL has no such setting.")


async def _change(
    context: RdsContext,
    kind: _Kind,
    given: str,
    chosen: Mapping[str, str],
    methods: Mapping[str, str],
    gone: Collection[str],
) -> None:
    """Change the group and its clusters: all of them, or none."""
    group = _find(context, kind, given)
    values = {name: value for name, value in {**group.values, **chosen}.items() if name not in gone}
    methods = {name: how for name, how in {**group.apply_methods, **methods}.items() if how}
    kept = {name: methods[name] for name in values if name in methods}
    context.records.put(replace(group, values=values, apply_methods=kept))
    users = _users(context, f"{kind.noun}Name", plain(given)) if chosen or gone else []
    changed: list[str] = []
    try:
        for home in [context.cluster(name).home for name in users]:
            await asyncio.to_thread(context.fleet.change_settings, home, chosen, sorted(gone))
            changed.append(home)
    except BorealError as error:
        context.records.put(group)
        for home in changed:
            await _undo(context, home, group, {*chosen, *gone})
        raise AwsError("InvalidParameterValue", error.message) from error


async def _undo(context: RdsContext, home: str, group: Group, names: set[str]) -> None:
    former = {name: value for name, value in group.values.items() if name in names}
    try:
        await asyncio.to_thread(
            context.fleet.change_settings, home, former, sorted(names - {*former})
        )
    except BorealError as error:
        _log.error("a cluster keeps a change that was refused", cluster=home, why=error.message)


def _parameter(setting: Setting, group: Group) -> dict[str, Any]:
    """Value and ApplyMethod are as they were given: Terraform compares them with its own."""
    usual_method = _PENDING_REBOOT if setting.is_static else _IMMEDIATE
    shown = {
        "ParameterName": setting.name,
        "Description": setting.description,
        "Source": "user" if setting.name in group.values else "engine-default",
        "ApplyType": "static" if setting.is_static else "dynamic",
        "ApplyMethod": group.apply_methods.get(setting.name, usual_method),
        "DataType": _DATA_TYPES.get(setting.kind, setting.kind),
        "AllowedValues": setting.allowed,
        "IsModifiable": setting.context != "internal" and settings.refusal(setting.name) is None,
        "ParameterValue": group.values.get(setting.name, setting.default),
    }
    return {key: value for key, value in shown.items() if value != ""}
