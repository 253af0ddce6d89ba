"""Evidence that an experiment should have produced, and that its history lacks. Pure.

A checker sees only the history, so it cannot know that something is absent from it altogether.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lab.checkers import EXPECTATIONS, errors_end
from lab.checkers.expectation import EVERY_KIND, acknowledged, by_workload, unread_gap
from lab.checkers.liveness import EnoughHappened, LongestStall
from lab.checkers.order import NoReadGoesBack
from lab.results.history import END, WATCH, Operation
from lab.results.result import Fault
from lab.spec.experiment import Experiment, WorkloadSpec
from lab.workloads.ledger import WATCH_OPTION
from lab.workloads.scan import EVERY_INSTANCE_OPTION

_NONE_AFTER_FAULTS = "No operation was acknowledged after the last fault had ended."


def needs_final_acknowledgement(experiment: Experiment, faults: Sequence[Fault]) -> bool:
    """Whether a client must be served after the last fault, unless `errors-end` judges that
    itself.
    """
    return bool(faults and experiment.loads) and not experiment.expects(errors_end.NAME)


def find(
    experiment: Experiment,
    operations: Sequence[Operation],
    faults: Sequence[Fault],
    instances: int = 0,
) -> dict[str, list[str]]:
    """Return a sentence for each piece of missing evidence, by expectation.

    `instances` is the cluster's number of instances, if known.
    """
    done = acknowledged(operations)
    own = by_workload(done)
    found = {
        name: [
            gap
            for load in experiment.loads
            if load.kind in expectation.WORKLOADS and expectation.WORKLOADS != EVERY_KIND
            for gap in _of_workload(name, load, own.get(load.name, ()), instances)
        ]
        for name, expectation in EXPECTATIONS.items()
    }
    if needs_final_acknowledgement(experiment, faults):
        ended_s = max(fault.ended_s for fault in faults)
        if not any(each.ended_s > ended_s for each in done if not each.marker):
            for name in (EnoughHappened.NAME, LongestStall.NAME):
                found[name].append(_NONE_AFTER_FAULTS)
    return found


def _of_workload(
    expectation: str, load: WorkloadSpec, done: Sequence[Operation], instances: int
) -> Iterator[str]:
    markers = {each.marker for each in done}
    if END not in markers:
        yield unread_gap(load.name)
    is_watched = expectation == NoReadGoesBack.NAME and load.options.get(WATCH_OPTION)
    if is_watched and WATCH not in markers:
        yield f"No instance answered a watcher of {load.name}."
    answering = len({each.instance for each in done if not each.marker})
    if load.options.get(EVERY_INSTANCE_OPTION) and answering < instances:
        yield f"Only {answering} of {instances} instances answered the clients of {load.name}."
