"""Plays one scenario, and checks that commits go on and that the fleet recovers."""

import asyncio
import hashlib
import logging
import math
import random
import re
import traceback
from dataclasses import dataclass
from time import monotonic

from boreal.errors import BorealError, Internal
from boreal.quorum import SIX_WAY
from tests.simulation.fleet import Fleet
from tests.simulation.instance import LOG_START
from tests.simulation.invariants import Violation
from tests.simulation.loop import Loop
from tests.simulation.mutations import MUTATIONS
from tests.simulation.network import Network

_START_S, _RECOVERY_S = 30.0, 90.0
_PROGRESS_S = 7.0
"""The longest that a commit may wait with four healthy nodes: a link's timeout, and a reconnect."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of a run."""

    failure: str
    """What went wrong; empty if nothing did."""
    invariant: int | None
    digest: str
    """A hash of the run's steps, their times, and all WAL."""
    simulated_s: float
    commits: int
    story: tuple[str, ...]
    missed_steps: tuple[str, ...]
    """The steps for which a fault has waited in vain."""


class _Story(logging.Handler):
    """Collects what all processes log. An error that no code expects is a failure."""

    def __init__(self, run):
        super().__init__()
        self._run, self.lines = run, []

    def emit(self, record):
        loop, error = self._run.loop, record.exc_info[1] if record.exc_info else None
        fields = " ".join(f"{x}={y}" for x, y in getattr(record, "fields", {}).items())
        self.lines.append(f"{loop.now:7.3f} {loop.process.machine:<9} {record.msg} {fields}")
        self._run.happened(f"{record.msg} {fields}")
        if error and (isinstance(error, Internal) or not isinstance(error, BorealError | OSError)):
            self._run.fleet.crashed(loop.process.machine, ExceptionGroup("", [error]))


class _Run:
    def __init__(self, scenario, directory):
        self._scenario = scenario
        self.loop = Loop(random.Random(scenario.seed))
        self.loop.network = Network(self.loop, scenario.delay_s)
        self.violation = None
        self.fleet = Fleet(self.loop, directory, self._fail, scenario)
        self._faults = self.fleet.faults
        self.awaited = {}
        """The futures of the faults that wait for a step, each with the step's pattern."""
        self._lasting = 0
        """The number of faults that have begun and will end."""
        self._calm_since = 0.0
        self.loop.network.on_call = lambda method: self.happened(f"calls {method}")

    def happened(self, what):
        """Begin the faults that wait for this step of the running process."""
        for future, pattern in list(self.awaited.items()):
            if re.search(pattern, f"{self.loop.process.machine} {what}"):
                del self.awaited[future]
                self.loop.call_in(self.loop.network.process, self.loop.now, future.set_result, None)

    def _fail(self, violation):
        if self.loop.process.is_alive:  # a callback runs on after a power cut in its middle
            self.violation = self.violation or violation
            self.loop.is_stopped = True

    async def play(self):
        fleet, self._calm_since = self.fleet, monotonic()
        for machine in fleet.machines.values():
            if machine.name != "sn-7":
                machine.start()
        async with asyncio.TaskGroup() as tasks:  # noqa: TID251 - no cancellation is at stake
            load = tasks.create_task(self._load())
            await self._until(lambda: "" if fleet.invariants.commits else "no commit", _START_S)
            if "sn-7" in fleet.machines:
                fleet.machines["sn-7"].start()
            faults = [tasks.create_task(self._apply(each)) for each in self._scenario.faults]
            await asyncio.sleep(max((each.at_s for each in self._scenario.faults), default=0))
            self._calm_since = monotonic()
            await self._until(self._unrecovered, _RECOVERY_S)
            for task in (load, *faults):
                task.cancel()

    async def _apply(self, fault):
        await asyncio.sleep(fault.at_s)
        if fault.after:
            self.awaited[future := self.loop.create_future()] = fault.after
            await future
        self._calm_since = monotonic()
        self._lasting += fault.for_s < math.inf
        await self._faults.apply(fault)
        self._lasting -= 1
        self._calm_since = monotonic()

    async def _load(self):
        loop = self.loop
        while True:
            await asyncio.sleep(loop.random.expovariate(self._scenario.commits_per_s))
            for writer in self.fleet.writers():
                for _ in range(loop.random.choice((1, 1, 3))):
                    size_bytes = loop.random.choice((40, 300, 3000, 12_000))
                    at = loop.now + loop.random.expovariate(500)
                    loop.call_in(writer.process, at, writer.commit, size_bytes)
                self.fleet.invariants.check_leases(writer.volume)
                self._check_progress(writer)

    def _check_progress(self, writer):
        waited_s = writer.stalled_s
        if waited_s < _PROGRESS_S or not self._faults.is_healthy(
            writer.process.machine, _PROGRESS_S
        ):
            return
        copies = self.fleet.invariants.volumes[writer.volume].copies
        healthy = [
            node
            for node in writer.storage.members
            if self._faults.is_healthy(node, _PROGRESS_S)
            and (copy := copies.get(node))
            and copy.sound_for_s >= _PROGRESS_S
            and copy.state.membership_epoch <= writer.storage.membership_epoch
        ]
        if len(healthy) >= SIX_WAY.write:
            what = f"a commit has waited {waited_s:.1f} s, with {', '.join(healthy)} healthy"
            self._fail(Violation(None, what))

    async def _until(self, why_not, within_s):
        while why := "a fault lasts" if self._lasting else why_not():
            if monotonic() > self._calm_since + within_s:
                self._fail(Violation(None, f"{within_s:.0f} s after the last fault: {why}"))
            await asyncio.sleep(0.25)

    def _unrecovered(self):
        """The reason why the fleet does not count as recovered yet; empty if it does."""
        fleet, writers = self.fleet, self.fleet.writers()
        if len(writers) != 1 or writers[0].last_commit_began_at < self._calm_since:
            return "no writer has committed"
        if self._faults.drained.intersection(fleet.members()):
            return "the drained node is still a member"
        (writer,) = writers
        end = LOG_START + len(fleet.invariants.volumes[writer.volume].acknowledged)
        for name in fleet.members():
            if name in fleet.held_down:
                continue
            machine = fleet.machines[name]
            segment = machine.volumes.get(writer.volume) if machine.is_up else None
            if segment is None or segment.failure or segment.state.scl < end:
                return f"{name} is not complete: {segment.failure if segment else 'it has no copy'}"
        return ""


_played = []
"""The runs of this process. Collecting one would resume the coroutines of its processes."""


def play(scenario, directory, *, with_story=False):
    """Play a scenario in an empty directory. Call it once in a process: it leaves files open."""
    random.seed(scenario.seed)
    if scenario.mutation:
        MUTATIONS[scenario.mutation].apply()
    _played.append(run := _Run(scenario, directory))
    story, logger = _Story(run), logging.getLogger("boreal")
    logger.handlers[:], logger.propagate = [story], False
    has_steps = any(each.after for each in scenario.faults)
    logger.setLevel(logging.INFO if with_story or has_steps else logging.ERROR)
    try:
        run.loop.run(run.play())
    except Exception as error:  # noqa: BLE001 - from a callback, which would end a real process
        run.fleet.crashed(run.loop.process.machine, ExceptionGroup("", [error]))
    violation, invariants = run.violation, run.fleet.invariants
    if violation and violation.__cause__:
        story.lines += traceback.format_exception(violation.__cause__)
    history = hashlib.sha256(repr((run.loop.steps, run.loop.now)).encode())
    for volume in invariants.volumes.values():
        history.update(b"".join(volume.logs.values()))
    return Outcome(
        failure=str(violation or ""),
        invariant=violation and violation.invariant,
        digest=history.hexdigest()[:12],
        simulated_s=run.loop.now,
        commits=invariants.commits,
        story=tuple(story.lines),
        missed_steps=tuple(run.awaited.values()),
    )
