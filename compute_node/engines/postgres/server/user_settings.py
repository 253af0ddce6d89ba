"""Validates users' PostgreSQL settings for one instance.

They come from the cluster's settings in the control plane and from the instance's `--setting`. None
reaches postgresql.conf without a trial start of that file.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

import psutil

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.formulas import is_formula
from boreal.engines.postgres.settings import FORCE_SSL, LEAST, admit, check, evaluated, render
from boreal.engines.postgres.trial_start import Setting
from boreal.errors import BadUsage, NotNow, ProcessFailed
from boreal.instance_size import Size, read_size
from boreal.memory import memory_limit_bytes
from boreal.observability import logs
from boreal.rpc.generated import compute_pb2
from compute_node.config import ComputeConfig, Settings
from compute_node.engines.postgres.server.configuration import needed, settings_of
from compute_node.engines.postgres.server.server import Postgres

_log = logs.Log()

_WAIT_S = 0.1
_COMPARED = (*LEAST, "max_prepared_transactions")
_STANDING = """
    select lower(name), setting, current_setting(name), context = 'postmaster', short_desc
    from pg_catalog.pg_settings where lower(name) = any(%s::text[])
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The result of validating a set of settings."""

    accepted: Mapping[str, str] = field(default_factory=dict)
    """The values to write, with formulas evaluated."""
    problems: Mapping[str, str] = field(default_factory=dict)
    """The reason for each rejected setting."""
    found: Mapping[str, Setting] = field(default_factory=dict)
    """All settings of a PostgreSQL that starts with the accepted ones; empty if not known."""


def judge(config: ComputeConfig, engine: PostgresBinaries, wanted: Mapping[str, str]) -> Verdict:
    """Accept as many settings as PostgreSQL starts with. Blocks; may raise ProcessFailed.

    They may have been stored unchecked, or checked by a different PostgreSQL. Starting without a
    setting is better than not starting.
    """
    verdict = Verdict()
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
            verdict = _try(config, engine, {**verdict.accepted, **{n: wanted[n] for n in names}})
        except BadUsage as error:
            if len(names) > 1:
                batches += [names[len(names) // 2 :], names[: len(names) // 2]]
            else:
                problems |= dict.fromkeys(names, error.message)
    return replace(verdict, problems=problems)


def _try(config: ComputeConfig, engine: PostgresBinaries, wanted: Mapping[str, str]) -> Verdict:
    def file_of(values: Mapping[str, str]) -> str:
        return render(settings_of(replace(config, settings=tuple(values.items())), engine))

    size = _size(config)
    found = check(engine, wanted, size, file_of)
    enforced = FORCE_SSL in found and config.tls_dir is not None
    if not enforced and wanted.get(FORCE_SSL, "0").lower() in {"1", "on", "true", "yes"}:
        raise BadUsage(f"{FORCE_SSL} needs TLS and Boreal's module, and {config.name} lacks one")
    # The agent compares these with pg_control, so it needs them as plain numbers.
    parsed = {name: found[name].value for name in _COMPARED if name in wanted}
    return Verdict(accepted=evaluated(engine, wanted, size) | parsed, found=found)


def _size(config: ComputeConfig) -> Size:
    """Its instance class, or else its container's or its machine's size."""
    with suppress(BadUsage):  # `Capacity` logs an invalid size file
        if size := read_size(config.data_dir):
            return size
    return Size(cpus=psutil.cpu_count() or 1, memory_mib=memory_limit_bytes() // (1024 * 1024))


class UserSettings:
    """The user settings of one instance, across its incarnations."""

    def __init__(self, config: ComputeConfig, engine: PostgresBinaries) -> None:
        self._config = config
        self._engine = engine
        self._chosen: Mapping[str, str] | None = None
        """The cluster's settings at the last validation."""
        self._verdict = Verdict()
        self._taking: asyncio.Task[None] | None = None

    @property
    def accepted(self) -> Settings:
        """The settings to write to postgresql.conf."""
        return tuple(self._verdict.accepted.items())

    async def take(self, chosen: Mapping[str, str]) -> None:
        """Validate the cluster's settings. Invalid ones are omitted and logged as errors.

        It is called for every heartbeat, and trials continue if the caller is cancelled. Only the
        first validation is awaited in full, so that later orders are not delayed.
        """
        if self._taking is not None and self._taking.done():
            finished, self._taking = self._taking, None
            finished.result()
        if self._taking is None and chosen != self._chosen:
            self._taking = asyncio.create_task(self._take(chosen), name="settings")
        if self._taking is not None:
            await asyncio.wait({self._taking}, timeout=None if self._chosen is None else _WAIT_S)

    async def _take(self, chosen: Mapping[str, str]) -> None:
        self._verdict, self._chosen = await self._judge(chosen), dict(chosen)
        for name, why in self._verdict.problems.items():
            _log.error("a setting is left out", setting=name, why=why)

    async def _judge(self, chosen: Mapping[str, str]) -> Verdict:
        given = (*self._config.settings, *chosen.items())
        wanted = {name.lower(): value for name, value in given}
        if not wanted and not self.accepted:
            return Verdict()  # most clusters have none, and start without a trial
        try:
            return await asyncio.to_thread(judge, self._config, self._engine, wanted)
        except ProcessFailed as error:
            # Keep what was accepted, and keep TLS required: that setting cannot prevent a start.
            kept = {**self._verdict.accepted, **{n: v for n, v in wanted.items() if n == FORCE_SSL}}
            others = [name for name, value in wanted.items() if kept.get(name) != value]
            return Verdict(accepted=kept, problems=dict.fromkeys(others, error.message))

    async def describe(
        self, postgres: Postgres | None, proposed: Mapping[str, str], names: Collection[str]
    ) -> list[compute_pb2.SettingState]:
        """The state of the settings if the cluster's were `names`, with the values in `proposed`.

        The result also lists any other setting that has a problem or awaits a restart. Raises
        BadUsage for an invalid new value, and otherwise NotNow if `postgres` is None.
        """
        if self._taking is not None:
            await asyncio.wait({self._taking})
        known, present = self._chosen, self._verdict
        if known is None:
            raise NotNow(f"{self._config.name} has not heard from the control plane yet")
        chosen = {name: known[name] for name in names if name in known} | dict(proposed)
        verdict = present if chosen == known else await self._judge(chosen)
        least = needed(self._config.pgdata)
        problems = {**verdict.problems, **_lowered(chosen, verdict, least)}
        for name, why in problems.items():
            displaced = name in present.accepted and name not in verdict.accepted
            if name in chosen and (displaced or chosen[name] != known.get(name)):
                raise BadUsage(why)
        if postgres is None:
            raise NotNow(f"{self._config.name} does not serve yet")
        after = await self._after_restart(postgres, verdict, least)
        states = {name: compute_pb2.SettingState(name=name) for name in problems}
        if asked := [*chosen, *after]:
            async with postgres.connect() as connection:
                rows = await (await connection.execute(_STANDING, (asked,))).fetchall()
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
        return [states[name] for name in sorted(states)]

    async def _after_restart(
        self, postgres: Postgres, verdict: Verdict, least: Mapping[str, int]
    ) -> dict[str, str]:
        """The value after a restart of each setting that has changed since PostgreSQL started."""
        changed = {name for name, _ in set(postgres.started_with) ^ verdict.accepted.items()}
        if not changed:
            return {}
        found = verdict.found
        if not found:
            with suppress(ProcessFailed):
                arguments = (self._config, self._engine, verdict.accepted)
                found = (await asyncio.to_thread(judge, *arguments)).found
        after = {name: found[name].value for name in changed & found.keys()}
        return after | {n: str(max(int(after[n]), least[n])) for n in after.keys() & least}


def _lowered(
    chosen: Mapping[str, str], verdict: Verdict, least: Mapping[str, int]
) -> dict[str, str]:
    """Errors for settings below a standby's minimum. Formulas are exempt: instance sizes differ."""
    return {
        name: f"{name} cannot be lowered to {verdict.accepted[name]}: readers replay what a writer "
        f"did that had {least[name]}, and must hold as much. It can only be raised"
        for name in chosen.keys() & verdict.accepted.keys() & least.keys()
        if int(verdict.accepted[name]) < least[name] and not is_formula(chosen[name])
    }
