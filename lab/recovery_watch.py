"""Keeps the load running after the faults until `errors-end` can be judged."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence

from lab.application import Application
from lab.checkers import errors_end
from lab.checkers.errors_end import Observation
from lab.display import Display
from lab.experiment import Experiment
from lab.result import Fault, Span
from lab.workloads.group import WorkloadGroup

_POLL_S = 0.25


def watch(
    experiment: Experiment,
    application: Application | None,
    faults: Sequence[Fault],
    roles: Callable[[], Mapping[str, Sequence[Span]]],
    loads: WorkloadGroup,
    display: Display,
    clock: Callable[[], float],
) -> Observation | None:
    """Wait until the allowed time is well over, or the application has recovered or exited.

    Returns the last observation of the application, if there is one and `errors-end` is expected.
    """
    bound_s = experiment.bound(errors_end.NAME)
    if bound_s is None:
        return None
    deadline_s = errors_end.last_fault_s(faults) + bound_s
    end_s = deadline_s + errors_end.OBSERVED_S
    timely_bytes = application.output_bytes if application else 0
    seen, has_settled = None, False
    with display.load(end_s) as show:
        while True:
            now_s = clock()
            if application and experiment.application:
                if now_s < deadline_s:
                    timely_bytes = application.output_bytes
                stale_dns_s = experiment.application.stale_dns_s
                seen = Observation(
                    settled_s=errors_end.settled_s(roles(), faults, stale_dns_s),
                    symptoms=application.symptoms(),
                    late_output=application.output(timely_bytes) if now_s >= end_s else "",
                    exit=application.exit,
                )
                if not has_settled and seen.settled_s is not None and seen.settled_s <= now_s:
                    has_settled = True
                    display.log("all instances serve, and the endpoints are current", now_s)
                if seen.exit or errors_end.has_clearly_recovered(*loads.commands_so_far(), seen):
                    return seen
            if now_s >= end_s:
                return seen
            show(now_s, loads.progress)
            time.sleep(_POLL_S)
