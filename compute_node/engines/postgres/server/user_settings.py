"""Validates users' PostgreSQL settings for one instance.

They come from the cluster's settings in the control plane and from the instance's `--setting`. None
reaches postgresql.conf without a trial start of that file.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from types import MappingProxyType

import psycopg

from boreal.engines.formulas import is_formula
from boreal.engines.postgres import tls_settings
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.settings import (
    CONNECTION_LIMIT,
    FORCE_SSL,
    LEAST,
    LOGICAL_REPLICATION,
    LOGIN_METHODS,
    admit,
    check,
    evaluated,
    is_on,
    render,
)
from boreal.engines.postgres.trial_start import Setting, trial_start
from boreal.errors import BadUsage, NotNow, ProcessFailed
from boreal.model import like_aurora
from boreal.model.capacity import CapacityRange
from boreal.model.instance_size import Size, size_or_machine
from boreal.observability import logs
from boreal.rpc.generated import compute_pb2
from compute_node.config import ComputeConfig, Settings
from compute_node.engines.postgres.server.configuration import needed, settings_of
from compute_node.engines.postgres.server.server import Postgres
from compute_node.engines.postgres.server.sizing import own_size, sized_defaults

_log = logs.Log()

_WAIT_S = 0.1
_COMPARED = (*LEAST, "max_prepared_transactions")
_CONNECTIONS = "max_connections"
_CURRENT_VALUES = """
    select lower(name), setting, current_setting(name), context = 'postmaster', short_desc
    from pg_catalog.pg_settings where lower(name) = any(%s::text[])
"""
_KEPT_WITHOUT_TRIAL = (
    *(FORCE_SSL, LOGICAL_REPLICATION, LOGIN_METHODS, like_aurora.SETTING),
    *tls_settings.VERSIONS,
)
"""The settings that are accepted even if no trial start is possible.

They cannot prevent a start. Without them slots would be dropped, and the server would not refuse
what the user expects it to.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Validation:
    """The result of validating a set of settings."""

    accepted: Mapping[str, str] = field(default_factory=dict)
    """The values to write, with formulas evaluated."""
    problems: Mapping[str, str] = field(default_factory=dict)
    """The reason for each rejected setting."""
    found: Mapping[str, Setting] = field(default_factory=dict)
    """All settings as reported by a trial start with the accepted user settings; empty if not
    known.
    """

    def over(self, defaults: Mapping[str, str]) -> dict[str, str]:
        """Return the accepted settings merged over `defaults`, as `write_settings` needs them.

        Clients are limited to the accepted max_connections, even if the server's value has to be
        higher for it to run as a standby.
        """
        limit = self.accepted.get(_CONNECTIONS)
        return {**defaults, **self.accepted, **({CONNECTION_LIMIT: limit} if limit else {})}


def validate(
    config: ComputeConfig,
    binaries: PostgresBinaries,
    wanted: Mapping[str, str],
    defaults: Mapping[str, str] = MappingProxyType({}),
) -> Validation:
    """Find by trial starts which of the wanted settings PostgreSQL accepts.

    The settings may have been stored unchecked, or checked by a different PostgreSQL. Starting
    without a setting is better than not starting. It blocks, and may raise ProcessFailed.
    """
    validation = Validation()
    problems: dict[str, str] = {}
    for name, value in wanted.items():
        try:
            admit({name: value})
        except BadUsage as error:
            problems[name] = error.message
    batches = [[name for name in wanted if name not in problems]]
    while batches:  # bisect, so that one bad setting among many takes few trials
        names = batches.pop()
        try:
            validation = _try(
                config, binaries, {**validation.accepted, **{n: wanted[n] for n in names}}, defaults
            )
        except BadUsage as error:
            if len(names) > 1:
                batches += [names[len(names) // 2 :], names[: len(names) // 2]]
            else:
                problems |= dict.fromkeys(names, error.message)
    return replace(validation, problems=problems)


def _try(
    config: ComputeConfig,
    binaries: PostgresBinaries,
    wanted: Mapping[str, str],
    defaults: Mapping[str, str],
) -> Validation:
    def file_of(values: Mapping[str, str]) -> str:
        settings = tuple({**defaults, **values}.items())
        return render(settings_of(replace(config, settings=settings), binaries))

    size = size_or_machine(config.data_dir)
    found = check(binaries, wanted, size, file_of)
    if config.tls_dir is None and is_on(wanted.get(FORCE_SSL, "0")):
        raise BadUsage(f"{FORCE_SSL} needs TLS, and {config.name} runs without it")
    # The agent compares these with pg_control, so it needs them as plain numbers.
    parsed = {name: found[name].value for name in _COMPARED if name in wanted}
    accepted = evaluated(binaries, wanted, size) | parsed
    slots = needed(config.pgdata).get(_CONNECTIONS, 0)
    if slots > int(found[_CONNECTIONS].value):  # the server keeps them, with their shared memory
        trial_start(binaries, file_of(accepted | {_CONNECTIONS: str(slots)}))
    return Validation(accepted=accepted, found=found)


class UserSettings:
    """The user settings of one instance, across its incarnations."""

    def __init__(self, config: ComputeConfig, binaries: PostgresBinaries) -> None:
        self._config = config
        self._binaries = binaries
        self._chosen: Mapping[str, str] | None = None
        """The cluster's settings at the last validation."""
        self._size: CapacityRange | Size | None = None
        self._defaults: Mapping[str, str] = {}
        """The default settings that depend on the instance's size."""
        self._validation = Validation()
        self._taking: asyncio.Task[None] | None = None

    @property
    def accepted(self) -> Settings:
        """The settings to write to postgresql.conf."""
        return tuple(self._validation.over(self._defaults).items())

    def has_validated(self, chosen: Mapping[str, str]) -> bool:
        """Whether `accepted` results from these settings of the cluster."""
        return chosen == self._chosen

    async def take(
        self, config: ComputeConfig, chosen: Mapping[str, str], capacity: CapacityRange | None
    ) -> None:
        """Validate the cluster's settings. Invalid ones are omitted and logged as errors.

        It is called for every heartbeat, and trials continue if the caller is cancelled. Only the
        first validation is awaited in full, so that later orders are not delayed.
        """
        if self._taking is not None and self._taking.done():
            finished, self._taking = self._taking, None
            finished.result()
        self._config = config
        size = capacity or own_size(config)
        if self._taking is None and (chosen, size) != (self._chosen, self._size):
            self._size = size
            self._taking = asyncio.create_task(self._take(chosen, capacity), name="settings")
        if self._taking is not None:
            await asyncio.wait({self._taking}, timeout=None if self._chosen is None else _WAIT_S)

    async def wait_for_trial(self) -> None:
        """Wait until the validation that `take` has begun is complete."""
        if self._taking is not None:
            await asyncio.wait({self._taking})

    async def _take(self, chosen: Mapping[str, str], capacity: CapacityRange | None) -> None:
        given = {**dict(self._config.settings), **chosen}
        defaults = sized_defaults(self._config, self._binaries.major, capacity, given)
        self._validation, self._chosen = await self._validate(chosen, defaults), dict(chosen)
        self._defaults = defaults
        for name, why in self._validation.problems.items():
            _log.error("a setting is left out", setting=name, why=why)

    async def _validate(self, chosen: Mapping[str, str], defaults: Mapping[str, str]) -> Validation:
        given = (*self._config.settings, *chosen.items())
        wanted = {name.lower(): value for name, value in given}
        if not wanted and not self._validation.accepted:
            return Validation()  # most clusters have none, and start without a trial
        try:
            return await asyncio.to_thread(validate, self._config, self._binaries, wanted, defaults)
        except ProcessFailed as error:
            kept = {
                **self._validation.accepted,
                **{n: v for n, v in wanted.items() if n in _KEPT_WITHOUT_TRIAL},
            }
            others = [name for name, value in wanted.items() if kept.get(name) != value]
            problems = dict.fromkeys(others, error.message)
            return replace(self._validation, accepted=kept, problems=problems, found={})

    async def describe(
        self, postgres: Postgres | None, proposed: Mapping[str, str], names: Collection[str]
    ) -> list[compute_pb2.SettingState]:
        """Return the settings' state if the cluster set `names`, with the new values in `proposed`.

        The result also lists any other setting that has a problem or awaits a restart. Raises
        BadUsage for an invalid new value, and otherwise NotNow if `postgres` is None.
        """
        await self.wait_for_trial()
        known, present = self._chosen, self._validation
        if known is None:
            raise NotNow(f"{self._config.name} has not heard from the control plane yet")
        chosen = {name: known[name] for name in names if name in known} | dict(proposed)
        validation = present if chosen == known else await self._validate(chosen, self._defaults)
        least = {**LEAST, **needed(self._config.pgdata)}
        problems = validation.problems
        for name, why in problems.items():
            displaced = name in present.accepted and name not in validation.accepted
            if name in chosen and (displaced or chosen[name] != known.get(name)):
                raise BadUsage(why)
        if postgres is None:
            raise NotNow(f"{self._config.name} does not serve yet")
        after = await self._after_restart(postgres, validation, least)
        states = {name: compute_pb2.SettingState(name=name) for name in problems}
        if asked := [*chosen, *after]:
            try:
                async with postgres.connect() as connection:
                    cursor = await connection.execute(_CURRENT_VALUES, (asked,))
                    rows = await cursor.fetchall()
            except psycopg.OperationalError as error:
                raise NotNow(f"{self._config.name} does not answer: {error}") from error
            for row, now, shown, static, description in rows:
                name = str(row)
                states[name] = compute_pb2.SettingState(
                    name=name,
                    value=str(shown),
                    needs_restart=bool(static),
                    awaits_restart=bool(static) and after.get(name, now) != now,
                    description=str(description),
                )
        for name, why in problems.items():
            states[name].problem = why
        for name, why in _lowered(chosen, validation, least).items():
            states[name].not_in_force = why
        return [states[name] for name in sorted(states)]

    async def _after_restart(
        self, postgres: Postgres, validation: Validation, least: Mapping[str, int]
    ) -> dict[str, str]:
        """The value after a restart of each setting that has changed since PostgreSQL started."""
        settings = validation.over(self._defaults)
        changed = {name for name, _ in set(postgres.started_with) ^ settings.items()}
        if not changed:
            return {}
        if CONNECTION_LIMIT in changed:
            changed.add(_CONNECTIONS)
        found = validation.found
        if not found:
            with suppress(ProcessFailed):
                arguments = (self._config, self._binaries, validation.accepted, self._defaults)
                found = (await asyncio.to_thread(validate, *arguments)).found
        after = {name: found[name].value for name in changed & found.keys()}
        raised = (after.keys() & least) - {_CONNECTIONS}
        return after | {name: str(max(int(after[name]), least[name])) for name in raised}


def _lowered(
    chosen: Mapping[str, str], validation: Validation, least: Mapping[str, int]
) -> dict[str, str]:
    """Return an explanation for each chosen setting that the server keeps at a higher minimum.

    Formulas are exempt, because instance sizes differ. So is max_connections (CONNECTION_LIMIT).
    """
    return {
        name: f"the server keeps {least[name]}, which its volume has had. It can only be raised"
        for name in (chosen.keys() & validation.accepted.keys() & least.keys()) - {_CONNECTIONS}
        if int(validation.accepted[name]) < least[name] and not is_formula(chosen[name])
    }
