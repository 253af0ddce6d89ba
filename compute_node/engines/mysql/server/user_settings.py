"""Users' MySQL settings on one instance: the cluster's, and the instance's own `--setting`.

A value goes into the option file only if `boreal.engines.mysql.settings` can tell that it is valid.
The others, such as a time zone, are set on the running server before it takes clients. So no value
can prevent a start.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import NoReturn

import pymysql

from boreal.engines.mysql.defaults import defaults_of
from boreal.engines.mysql.parameters import OF_THE_AGENT, OF_THE_PLUGIN, PARAMETERS, PASSWORD_RULES
from boreal.engines.mysql.settings import Value, value_of
from boreal.errors import BadUsage, NotNow
from boreal.model import name_case
from boreal.model.capacity import CapacityRange, size_of
from boreal.model.instance_size import Size, size_or_machine
from boreal.observability import logs
from boreal.rpc.generated import compute_pb2
from boreal.system.memory import memory_limit_bytes
from compute_node.config import ComputeConfig, Settings
from compute_node.engines.mysql.server import password_rules, performance_schema, pool_sizing
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.engines.mysql.server.session import Session

_BUFFER_POOL = "innodb_buffer_pool_size"
_CHARACTER_SET, _COLLATION = "character_set_server", "collation_server"
_READ_ONLY, _SCHEDULER = "read_only", "event_scheduler"
_OWN_DEFAULTS = (_BUFFER_POOL, "thread_cache_size", "local_infile")
"""The settings for which Boreal's default differs from MySQL's."""
_CHECKED_BY_SERVER = frozenset(
    name
    for name, each in PARAMETERS.items()
    if each.kind == "string" and not (each.choices or each.is_static)
)
_GLOBAL_TEXTS = frozenset({"init_connect", "mandatory_roles", "ssl_cipher"})
"""The settings among those that a session cannot try."""
_TLS_CHOICES = ("tls_version", "ssl_cipher", "tls_ciphersuites")
_OF_TLS_CONTEXT = (*_TLS_CHOICES, "ssl_session_cache_mode", "ssl_session_cache_timeout")
"""The settings that take effect when the server rebuilds its TLS context."""
_SET_AFTER_START = (
    _CHECKED_BY_SERVER
    | PASSWORD_RULES.keys()
    | {_CHARACTER_SET}  # it must agree with the collation
    | {f"character_set_{each}" for each in ("client", "connection", "database", "results")}
    | {"sql_select_limit"}
)
"""The settings that are set by SQL after the start, instead of in the option file.

The last five are variables that `mysqld` has no option for.
"""
_FLAG_SETS = ("optimizer_switch", "optimizer_trace", "optimizer_trace_features")
_REQUIRE_TLS = "require_secure_transport"
_SMALLEST_CLASS_MIB, _SMALLEST_SERVERLESS_MIB = 2048, 4096
"""The least memory sizes in Aurora's formula for max_connections, which give 45 and 90."""
_MIB = 1024 * 1024
_RETRY_S = 1.0
_CONNECTION_ERRORS = range(2000, 3000)

_log = logs.Log()


@dataclass(frozen=True, slots=True)
class _Validation:
    values: Mapping[str, Value]
    """The valid settings by name, in the order of `PARAMETERS`: character set before collation."""
    problems: Mapping[str, str]


class UserSettings:
    """The user settings of one instance, across its incarnations."""

    def __init__(self, config: ComputeConfig) -> None:
        self._config = config
        self._chosen: Mapping[str, str] | None = None
        self.last_applied: Mapping[str, str] | None = None
        """The cluster's settings from which a server's global variables were last set."""
        self._capacity: CapacityRange | None = None
        self._changed = asyncio.Event()
        self._applied: Collection[str] = ()
        """The settings that may differ from their defaults on the running server."""
        self._rejected: Mapping[str, str] = {}
        """The running server's reason for each value that it rejected, by setting name."""
        self._resized: Mapping[str, str] = {}
        """The buffer pool's size setting if the running server's pool was resized;
        otherwise empty.
        """
        self._name_case: int | None = None
        """The volume's `lower_case_table_names`; None before a server has started on it."""

    def take_name_case(self, value: int) -> None:
        """Record the volume's `lower_case_table_names`, which overrides any setting."""
        self._name_case = value
        _log_problems(self._validate(self._chosen or {}).problems)

    def take(self, chosen: Mapping[str, str], capacity: CapacityRange | None = None) -> None:
        """Accept the cluster's settings and capacity range. Invalid settings are omitted and
        logged.
        """
        if (chosen, capacity) != (self._chosen, self._capacity):
            self._chosen, self._capacity = dict(chosen), capacity
            self._changed.set()
            _log_problems(self._validate(chosen).problems)

    def reconfigure(self, config: ComputeConfig) -> None:
        """Adopt a changed instance configuration, whose Aurora version determines defaults."""
        if config != self._config:
            self._config = config
            self._changed.set()

    def resized(self) -> None:
        """Have the settings that are formulas evaluated again, because the instance size has
        changed.
        """
        self._changed.set()

    @property
    def pool_bytes(self) -> int:
        """The configured size of the buffer pool, which on a serverless instance is its upper
        limit.
        """
        return int(self._server_values()[_BUFFER_POOL])

    def pool_resized(self, size_bytes: int) -> None:
        """Record that the running server's buffer pool now has this size, so that no restart is
        due.
        """
        self._resized = {_BUFFER_POOL: str(size_bytes)}

    def overrides(self) -> Settings:
        """Return the buffer pool options that override `options` at a serverless instance's
        start.
        """
        return tuple(pool_sizing.start_options(self.pool_bytes).items()) if self._capacity else ()

    def options(self) -> Settings:
        """The settings for the option file of a server that starts now."""
        values = self._server_values()
        return tuple((name, str(values[name])) for name in values if name not in _SET_AFTER_START)

    async def start(self, mysqld: Mysqld) -> None:
        """Apply the dynamic settings to a server that has just started."""
        self._applied = [name for name, _ in mysqld.started_with]
        self._resized = {}
        await self._apply(mysqld)

    async def follow(self, mysqld: Mysqld) -> NoReturn:
        """Apply changes of dynamic settings until cancelled."""
        while True:
            await self._changed.wait()
            try:
                await self._apply(mysqld)
            except pymysql.Error as error:
                _log.warning("settings are not applied yet", why=str(error))
                self._changed.set()
                await asyncio.sleep(_RETRY_S)

    async def _apply(self, mysqld: Mysqld) -> None:
        self._changed.clear()
        chosen, values = self._chosen, self._server_values()
        size = self._size()
        reset = {
            name: value_of(name, PARAMETERS[name].default, size)
            for name in self._applied
            if name not in values and not PARAMETERS[name].is_static
        }
        # read_only comes first, or an event could run while it cannot write yet.
        ordered = sorted((reset | values).items(), key=lambda each: each[0] != _READ_ONLY)
        dynamic = {
            name: value
            for name, value in ordered
            if not PARAMETERS[name].is_static and (mysqld.writer or name != _SCHEDULER)
        }
        self._applied = list(dynamic)
        rules = {name: dynamic.pop(name) for name in PASSWORD_RULES if name in dynamic}
        self._rejected = await _set(mysqld, "GLOBAL", dynamic) | await _set_rules(mysqld, rules)
        if dynamic.keys() & _OF_TLS_CONTEXT and self._config.tls_dir is not None:
            with mysqld.own_session() as session:
                await session.execute("ALTER INSTANCE RELOAD TLS")
        self._applied, self.last_applied = list(values), chosen
        _log_problems(self._rejected)

    def _size(self) -> Size:
        if self._capacity:  # a container has no size file
            return size_of(self._capacity.max_acu)
        return size_or_machine(self._config.data_dir)

    def _server_values(self) -> dict[str, Value]:
        values = self._validate(self._chosen or {}).values
        return {name: value for name, value in values.items() if name not in OF_THE_AGENT}

    def _validate(self, chosen: Mapping[str, str]) -> _Validation:
        size = self._size()
        values = {name: self._value(name, text, size) for name, text in self._defaults().items()}
        problems = {}
        for name, text in {**dict(self._config.settings), **chosen}.items():
            try:
                values[name] = self._value(name, text, size)
            except BadUsage as error:
                problems[name] = error.message
        if self._name_case is not None:
            if values.get(name_case.SETTING, self._name_case) != self._name_case:
                problems[name_case.SETTING] = name_case.refusal(self._name_case)
            values[name_case.SETTING] = self._name_case
        if problem := _mismatch(values):
            problems[_COLLATION] = problem
            del values[_COLLATION]
        if values.get(_READ_ONLY):  # the scheduler would drop a one-time event that has failed
            values[_SCHEDULER] = "OFF"
        return _Validation({name: values[name] for name in PARAMETERS if name in values}, problems)

    def _defaults(self) -> dict[str, str]:
        """Return the defaults that Boreal sets in place of MySQL's own."""
        config = self._config
        defaults = {name: PARAMETERS[name].default for name in _OWN_DEFAULTS}
        defaults |= defaults_of(config.aurora_version)
        if config.tls_dir is None:  # nobody could log in
            defaults.pop(_REQUIRE_TLS, None)
        return defaults

    def _value(self, name: str, text: str, size: Size) -> Value:
        if name == _BUFFER_POOL:  # it is allocated, and a class may exceed the machine
            memory_mib = min(size.memory_mib, memory_limit_bytes() // _MIB)
            pool_bytes = int(value_of(name, text, replace(size, memory_mib=memory_mib)))
            if pool_bytes > size.memory_mib * _MIB:
                raise BadUsage(f"{name} exceeds the {size.memory_mib} MiB of {self._config.name}")
            return pool_bytes if pool_bytes <= memory_mib * _MIB else memory_mib // 2 * _MIB
        if name == "max_connections":
            least_mib = _SMALLEST_SERVERLESS_MIB if self._capacity else _SMALLEST_CLASS_MIB
            size = replace(size, memory_mib=max(size.memory_mib, least_mib))
        value = value_of(name, text, size)
        if name in {_REQUIRE_TLS, *_TLS_CHOICES} and value and self._config.tls_dir is None:
            raise BadUsage(f"{name} needs TLS, and {self._config.name} runs without it")
        return value

    async def describe(
        self, mysqld: Mysqld | None, proposed: Mapping[str, str], names: Collection[str]
    ) -> list[compute_pb2.SettingState]:
        """Return the settings' state if the cluster set `names`, with the new values in `proposed`.

        The result also lists any other setting that has a problem or awaits a restart. Raises
        BadUsage for an invalid new value, and otherwise NotNow if `mysqld` is None.
        """
        known = self._chosen
        if known is None:
            raise NotNow(f"{self._config.name} has not heard from the control plane yet")
        chosen = {name: known[name] for name in names if name in known} | dict(proposed)
        new = {name for name in chosen if chosen[name] != known.get(name)}
        validation = self._validate(chosen)
        _refuse(validation.problems, new | ({_COLLATION} if _CHARACTER_SET in new else set()))
        if mysqld is None:
            raise NotNow(f"{self._config.name} does not serve yet")
        try:
            await _try_in_session(mysqld, {n: v for n, v in validation.values.items() if n in new})
            rejected = {n: why for n, why in self._rejected.items() if n in chosen.keys() - new}
            in_effect = {**dict(mysqld.started_with), **self._resized}
            if self._capacity:  # the pool's upper bound applies at once
                in_effect[_BUFFER_POOL] = str(validation.values[_BUFFER_POOL])
            problems = rejected | {**validation.problems}
            return await _states(mysqld, chosen, validation.values, in_effect, problems)
        except pymysql.Error as error:
            raise NotNow(f"{self._config.name} does not answer: {error}") from error


def _mismatch(values: Mapping[str, Value]) -> str | None:
    """Return an error message if the server's collation does not belong to its character set.

    A collation's name begins with that of its character set.
    """
    if _CHARACTER_SET not in values or _COLLATION not in values:
        return None
    character_set, collation = str(values[_CHARACTER_SET]), str(values[_COLLATION])
    prefix = collation.lower().partition("_")[0]
    if prefix.removesuffix("mb3") == character_set.removesuffix("mb3"):
        return None
    return f"{_COLLATION} {collation[:100]!r} is not one of {_CHARACTER_SET} {character_set}"


def _refuse(problems: Mapping[str, str], names: Collection[str]) -> None:
    for name, why in problems.items():
        if name in names:
            raise BadUsage(why)


def _log_problems(problems: Mapping[str, str]) -> None:
    for name, why in problems.items():
        _log.error("a setting is left out", setting=name, why=why)


async def _try_in_session(mysqld: Mysqld, values: Mapping[str, Value]) -> None:
    """Try `values` in a new session, and raise BadUsage for one that the server rejects."""
    names = values.keys() & _CHECKED_BY_SERVER - _GLOBAL_TEXTS
    if names:
        _refuse(await _set(mysqld, "SESSION", {name: values[name] for name in names}), names)


async def _set(mysqld: Mysqld, scope: str, values: Mapping[str, Value]) -> dict[str, str]:
    """Set the variables in order; return the server's reasons for those that it rejects."""
    with mysqld.own_session() as session:
        await session.execute("SET sql_mode = ''")  # a strict one rejects a size that gets rounded
        reasons = {name: await _set_one(session, scope, name, values[name]) for name in values}
    return {name: f"{name}: {why}" for name, why in reasons.items() if why}


async def _set_rules(mysqld: Mysqld, rules: Mapping[str, Value]) -> dict[str, str]:
    """Apply the rules for passwords; return the server's reasons for the settings it rejects."""
    if not mysqld.writer:  # a reader gets only the hashes of passwords
        return {}
    switch, is_on = password_rules.SWITCH, bool(rules.get(password_rules.SWITCH))
    try:
        with mysqld.own_session() as session:
            await password_rules.load_component(session, is_on=is_on)
    except pymysql.DatabaseError as error:
        if error.args[0] in _CONNECTION_ERRORS:
            raise
        return {switch: f"{switch}: {error.args[1]}"}
    # The server raises the length to what the counts need, so it is set last.
    names = sorted(rules.keys() - {switch}, key=lambda name: name.endswith(".length"))
    return await _set(mysqld, "GLOBAL", {name: rules[name] for name in names}) if is_on else {}


async def _set_one(session: Session, scope: str, name: str, value: Value) -> str | None:
    if name in _FLAG_SETS and "default" not in str(value).lower().split(","):
        value = f"default,{value}"  # the flags of an earlier value would stay
    try:
        if name in {"ssl_cipher", "tls_ciphersuites"} and not value:  # empty would allow none
            await session.execute(f"SET GLOBAL {name} = NULL")
        elif name == _READ_ONLY:
            await session.execute("SET GLOBAL aurora_read_only = %s", (value,))
            # Turning it off would end the super_read_only of a reader or an import channel.
            await session.execute("SET GLOBAL read_only = @@aurora_read_only OR @@super_read_only")
        elif name in OF_THE_PLUGIN:
            suffix = name.removeprefix("aurora_").removeprefix("boreal.")
            await session.execute(f"SET GLOBAL aurora_{suffix} = %s", (value,))
        else:
            await session.execute(f"SET {scope} {name} = %s", (value,))
    except pymysql.DatabaseError as error:
        if error.args[0] in _CONNECTION_ERRORS:
            raise
        return str(error.args[1])
    return None


async def _states(
    mysqld: Mysqld,
    chosen: Collection[str],
    values: Mapping[str, Value],
    started: Mapping[str, str],
    problems: Mapping[str, str],
) -> list[compute_pb2.SettingState]:
    awaiting = {
        name
        for name, each in PARAMETERS.items()
        if each.is_static
        and name not in OF_THE_AGENT
        and str(values.get(name, each.default)) != started.get(name, each.default)
    }
    states = []
    for name in sorted({*chosen, *awaiting, *problems}):
        state = compute_pb2.SettingState(name=name, problem=problems.get(name, ""))
        if parameter := PARAMETERS.get(name):
            value = values.get(name, parameter.default)
            # The agent's session has a Performance Schema whatever the setting is.
            is_hidden = name in OF_THE_PLUGIN or name == performance_schema.PARAMETER
            if parameter.is_static and (is_hidden or not parameter.is_variable):
                value = started.get(name, parameter.default)
            elif parameter.is_variable and name not in OF_THE_AGENT | OF_THE_PLUGIN:
                ((value,),) = await mysqld.session.execute(f"SELECT @@GLOBAL.{name}")
            state.value, state.description = str(value), parameter.description
            state.needs_restart, state.awaits_restart = parameter.is_static, name in awaiting
        states.append(state)
    return states
