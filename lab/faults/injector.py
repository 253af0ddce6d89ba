"""Carries out an experiment's faults, and undoes each."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence

from boreal.errors import BorealError, Refused, Unreachable
from boreal.load_aware_timeout import LoadAwareTimeout
from lab import standing
from lab.experiment import OF_DISKS, OF_THE_NETWORK, READER, Action, Deed
from lab.faults.journal import Journal, Remedy
from lab.faults.schedule import Planned
from lab.faults.targets import choose
from lab.result import Fault
from lab.sites.site import Site

_REMEDIES = {
    **dict.fromkeys((Deed.KILL, Deed.RESTART, Deed.LOST_DISK), Remedy.START),
    Deed.FREEZE: Remedy.RESUME,
    Deed.FLIPPED_BITS: Remedy.FLIP_BACK,
    **dict.fromkeys(OF_DISKS, Remedy.RESTORE),
    **dict.fromkeys(OF_THE_NETWORK, Remedy.REACH),
}
_RUNS = {*OF_DISKS, *OF_THE_NETWORK, Deed.FLIPPED_BITS}
"""What a process suffers while it runs."""
_SOMEBODY_TIMEOUT_S = 10.0
"""How long a fault waits for somebody to hit: there may be no writer at this moment."""
_POLL_S = 0.1


class Injector:
    """Invariant: no process is hit by two faults at a time, and the journal knows all that are.

    Any thread may carry out a fault. Setting `over` ends them all early.
    """

    def __init__(
        self,
        site: Site,
        clock: Callable[[], float],
        over: threading.Event,
        tell: Callable[[str], None],
    ) -> None:
        self._site = site
        self._clock = clock
        self._over = over
        self._tell = tell
        self._journal = Journal(site.home)
        self._lock = threading.Lock()

    def carry_out(self, planned: Planned) -> Fault:
        """Do it, wait, undo it; what came of it."""
        action = planned.action
        if action.deed is Deed.FAILOVER:
            began_s, hit = self._fail_over(action.targets[0])
        else:
            began_s, hit = self._strike(planned)
        if not hit:
            self._tell(f"{action}: there was nobody to be hit")
        return Fault(title=str(action), began_s=began_s, ended_s=self._clock(), hit=hit)

    def undo(self) -> None:
        """Undo whatever is not undone yet."""
        with self._lock:
            remedies = self._journal.open
            self._site.mend(remedies)
            self._journal.close(remedies)

    def _strike(self, planned: Planned) -> tuple[float, tuple[str, ...]]:
        action = planned.action
        names = self._claim(planned)
        if not names:
            return self._clock(), ()
        self._site.prepare(planned, names)
        began_s = self._clock()
        # To prepare may take until the end, on a busy machine: that would be no fault.
        hit = () if self._over.is_set() else self._site.strike(planned, names)
        self._tell(f"{action.deed} {', '.join(hit)}")
        left = self._leave(names, action)
        self._site.mend(dict.fromkeys(left, _REMEDIES[action.deed]))
        self._close(left)
        self._tell(f"  over: {action.deed} {', '.join(hit)}")
        return began_s, hit

    def _leave(self, names: Sequence[str], action: Action) -> list[str]:
        """Leave them alone for as long as was said; who is to be mended then.

        Others bring some back before: the control plane does that for instances and endpoints.
        """
        left, end_s = list(names), self._clock() + action.for_s
        while left and (rest_s := end_s - self._clock()) > 0:
            if self._over.wait(min(rest_s, _POLL_S)):
                break
            if action.deed not in _RUNS:
                back = list(filter(self._site.is_back, left))
                self._close(back)
                left = [name for name in left if name not in back]
        return left

    def _close(self, names: Sequence[str]) -> None:
        if names:
            with self._lock:
                self._journal.close(names)

    def _claim(self, planned: Planned) -> tuple[str, ...]:
        """Find whom to hit and write them down; nobody if there is nobody in time."""
        patience = LoadAwareTimeout(_SOMEBODY_TIMEOUT_S)
        action = planned.action
        while True:
            present = standing.standing(self._site.ask())
            with self._lock:
                names = choose(action.targets, present, self._journal.open, planned.luck)
                if names:
                    self._journal.add(names, _REMEDIES[action.deed])
                    return names
            if self._over.wait(_POLL_S) or patience.is_over():
                return ()

    def _fail_over(self, target: str) -> tuple[float, tuple[str, ...]]:
        """Have the writer's role moved: when, and who had it. Nobody if that is not to be had."""
        patience = LoadAwareTimeout(_SOMEBODY_TIMEOUT_S)
        refusal = "there is no writer that could yield"
        while True:
            former, began_s = standing.standing(self._site.ask()).writer, self._clock()
            if former and former != target:
                try:
                    writer = self._site.fail_over("" if target == READER else target)
                    self._tell(f"failover from {former} to {writer}")
                except (Refused, Unreachable) as error:
                    refusal = error.message
                except BorealError as error:
                    # It had begun. What became of it is what the experiment is about.
                    self._tell(f"no answer to the failover from {former}: {error.message}")
                    return began_s, (former,)
                else:
                    return began_s, (former,)
            if self._over.wait(_POLL_S) or patience.is_over():
                self._tell(f"no failover: {refusal}")
                return began_s, ()
