"""Injects the faults of an experiment with regions, and moves the primary."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BorealError, Refused, Unreachable
from lab.deployments.regions import GlobalDeployment
from lab.faults import network
from lab.faults.injector import TARGET_TIMEOUT_S, Injector, takes_effect
from lab.faults.network_rules import NetworkRules
from lab.faults.schedule import ScheduledFault
from lab.faults.targets import choose_regions
from lab.results.result import Fault, RoleChange
from lab.spec.faults_spec import ROLE_CHANGES, Action, FaultKind
from lab.spec.regions_spec import PRIMARY

_POLL_S = 0.1


class RegionInjector:
    """Injects and undoes a global cluster's faults. Thread-safe; setting `over` ends them early.

    Invariant: a region has at most one fault at a time, and one role change is under way at most.
    There is no journal of them, because the regions of a killed run are deleted.
    """

    def __init__(
        self,
        deployment: GlobalDeployment,
        clock: Callable[[], float],
        over: threading.Event,
        log: Callable[[str], None],
    ) -> None:
        self._deployment = deployment
        self._clock = clock
        self._over = over
        self._log = log
        self._within = {
            name: Injector(its, clock, over, partial(self._log_in, name))
            for name, its in deployment.regions.items()
        }
        self._faulty: set[str] = set()
        self._lock = threading.Lock()
        self._changing = threading.Lock()
        self.changes: list[RoleChange] = []
        """The switchovers and region failovers that were begun, in order."""

    def execute(self, scheduled: ScheduledFault) -> Fault:
        """Inject a fault, hold it for its duration, and undo it."""
        action = scheduled.action
        if not action.on_regions:
            (region,) = self._choose((action.within or PRIMARY,), (), scheduled.seed)
            fault = self._within[region].execute(scheduled)
            return replace(
                fault,
                hit=tuple(f"{region}/{name}" for name in fault.hit),
                missed=tuple(f"{region}/{name}" for name in fault.missed),
            )
        if action.kind in ROLE_CHANGES:
            with self._changing:
                fault = self._change_role(scheduled)
        else:
            fault = self._hit_regions(scheduled)
        if fault.missed:
            self._log(f"{action} missed {', '.join(fault.missed)}")
        elif not fault.hit:
            self._log(f"{action}: no target was available")
        return fault

    def undo(self) -> None:
        """Undo what is left of the faults on single processes."""
        for injector in self._within.values():
            injector.undo()

    def _log_in(self, region: str, text: str) -> None:
        self._log(f"{text} in {region}")

    def _choose(self, words: Sequence[str], excluded: Sequence[str], seed: int) -> tuple[str, ...]:
        deployment = self._deployment
        return choose_regions(words, list(deployment.regions), deployment.primary, excluded, seed)

    def _fault(self, action: Action, began_s: float, hit: Sequence[str]) -> Fault:
        return Fault(title=str(action), began_s=began_s, ended_s=self._clock(), hit=tuple(hit))

    # --- whole regions, and their links ----------------------------------------------------------

    def _hit_regions(self, scheduled: ScheduledFault) -> Fault:
        action = scheduled.action
        regions, towards = self._claim(scheduled)
        began_s = self._clock()
        if not regions:
            return self._fault(action, began_s, ())
        self._log(str(replace(action, targets=regions, towards=towards)))
        hit = self._inject(action, regions, towards)
        missed = tuple(region for region in regions if region not in hit)
        hit = () if self._over.is_set() else hit
        self._over.wait(action.for_s)
        fault = replace(self._fault(action, began_s, hit), missed=missed)
        self._log(f"  ended: {action.kind} {', '.join(regions)}")
        self._end(action.kind, regions)
        with self._lock:
            self._faulty.difference_update(regions)
        return fault

    def _claim(self, scheduled: ScheduledFault) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Choose and reserve a fault's target regions; return them and a network fault's other end.

        Both are empty if no target is available in time.
        """
        action, timeout = scheduled.action, LoadAwareTimeout(TARGET_TIMEOUT_S)
        while True:
            with self._lock:
                regions = self._choose(action.targets, list(self._faulty), scheduled.seed)
                towards = self._choose(action.towards, regions, scheduled.seed)
                if regions and len(towards) == len(action.towards):
                    self._faulty.update(regions)
                    return regions, towards
            if self._over.wait(_POLL_S) or timeout.is_over():
                return (), ()

    def _inject(
        self, action: Action, regions: Sequence[str], towards: Sequence[str]
    ) -> Sequence[str]:
        """Start a fault, and return the regions hit.

        Some of their processes may be down already.
        """
        if action.kind not in (FaultKind.KILL, FaultKind.FREEZE):
            NetworkRules(self._deployment.state_dir).add(*network.rules(action, regions, towards))
            return regions
        hit = self._deployment.kill if action.kind is FaultKind.KILL else self._deployment.freeze
        return [region for region in regions if hit(region)]

    def _end(self, kind: FaultKind, regions: Sequence[str]) -> None:
        for region in regions:
            if kind is FaultKind.FREEZE:
                self._deployment.resume(region)
            elif kind is FaultKind.KILL:
                try:
                    self._deployment.start(region)
                except BorealError as error:  # `whole-again` judges it
                    self._log(f"{region} did not come up: {error.message}")
            elif self._over.is_set():  # otherwise the rules have expired
                NetworkRules(self._deployment.state_dir).clear((region,))

    # --- role changes ----------------------------------------------------------------------------

    def _change_role(self, scheduled: ScheduledFault) -> Fault:
        """Run a switchover or a region failover.

        A refusal is retried for a while, because the former primary may not be replicating yet.
        """
        action, timeout = scheduled.action, LoadAwareTimeout(TARGET_TIMEOUT_S)
        refusal = "the region is the primary already"
        while not self._over.is_set() and not timeout.is_over():
            former, began_s = self._deployment.primary, self._clock()
            with self._lock:
                targets = self._choose(action.targets, [former, *self._faulty], scheduled.seed)
            # A region that is cut off is just the one to fail over to.
            for target in targets or self._choose(action.targets, [former], scheduled.seed):
                try:
                    has_moved = self._move(action.kind, former, target)
                except (Refused, Unreachable) as error:
                    refusal = error.message
                else:
                    return self._fault(action, began_s, (former, target) if has_moved else ())
            self._over.wait(_POLL_S)
        self._log(f"no {action.kind}: {refusal}")
        return self._fault(action, self._clock(), ())

    def _move(self, kind: FaultKind, former: str, target: str) -> bool:
        """Ask for a role change and record it. Returns whether `target` became the primary."""
        is_failover = kind is FaultKind.REGION_FAILOVER
        move = self._deployment.fail_over if is_failover else self._deployment.switch_over
        began_s, complete_unix_us, has_answer = self._clock(), 0, True
        try:
            complete_unix_us = move(target).complete_unix_us
            self._log(f"{kind} from {former} to {target}, in {self._clock() - began_s:.1f} s")
        except Refused, Unreachable:
            raise
        except BorealError as error:  # if it has started, the checkers judge its outcome
            has_answer = False
            self._log(f"no answer to the {kind} from {former} to {target}: {error.message}")
        zero_unix_s = time.time() - self._clock()
        stated = is_failover and complete_unix_us
        self.changes.append(
            RoleChange(
                is_failover=is_failover,
                former=former,
                new=target,
                began_s=began_s,
                ended_s=self._clock(),
                complete_s=complete_unix_us / 1e6 - zero_unix_s if stated else None,
            )
        )
        return has_answer or takes_effect(lambda: self._deployment.primary == target, self._over)
