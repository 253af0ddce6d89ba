"""Keeps the load running after the faults until `errors-end` can be judged."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing

from boreal.recovery.evidence import Observation, Sample
from boreal.recovery.judge import OBSERVED_S
from lab.application import Application
from lab.aws_traffic import statements_through_aws
from lab.checkers import errors_end, lost_processes
from lab.cluster_counters import ClusterCounters
from lab.deployments.deployment import Deployment
from lab.display import Display
from lab.experiment import Experiment
from lab.result import Fault, Span
from lab.roles import UNAVAILABLE
from lab.workloads.group import WorkloadGroup

_POLL_S = 0.5

Roles = Mapping[str, Sequence[Span]]


class _Sampler:
    """Collects samples of one application's sessions and of the cluster's counters."""

    def __init__(
        self, application: Application, deployment: Deployment, clock: Callable[[], float]
    ) -> None:
        self._application, self._data_dir, self._clock = application, deployment.state_dir, clock
        self.counters = ClusterCounters(deployment.instance_dsns())
        self.samples: list[Sample] = []

    def take(self, roles: Roles) -> None:
        """Append the application's session counts and the cluster's counters to `samples`.

        Nothing is appended if the application's endpoints do not answer.
        """
        at_s = self._clock()
        if not (symptoms := self._application.symptoms()):
            return
        self.counters.update(name for name, its in roles.items() if its[-1].title != UNAVAILABLE)
        sample = Sample(
            at_s=at_s,
            commits=self.counters.commits,
            refusals=self.counters.refusals,
            aws_statements=statements_through_aws(self._data_dir),
            symptoms=symptoms,
        )
        self.samples.append(sample)


def watch(
    experiment: Experiment,
    application: Application | None,
    deployment: Deployment,
    faults: Sequence[Fault],
    roles: Callable[[], Roles],
    loads: WorkloadGroup,
    display: Display,
    clock: Callable[[], float],
) -> Observation | None:
    """Observe the run after the faults, until the recovery deadline is well past, or the
    application has recovered or exited.

    Returns the last observation of the application, if there is one and `errors-end` is expected.
    """
    bound_s = experiment.bound(errors_end.NAME)
    if bound_s is None:
        return None
    fault_s = errors_end.last_fault_s(faults)
    deadline_s = fault_s + bound_s
    end_s = deadline_s + OBSERVED_S
    if not (application and experiment.application):
        with display.load(end_s) as show:
            while (now_s := clock()) < end_s:
                show(now_s, loads.progress)
                time.sleep(_POLL_S)
        return None
    sampler = _Sampler(application, deployment, clock)
    timely_bytes, has_settled = application.output_bytes, False
    with display.load(end_s) as show, closing(sampler.counters):
        while True:
            now_s = clock()
            if now_s < deadline_s:
                timely_bytes = application.output_bytes
            sampler.take(roles())
            seen = Observation(
                settled_s=errors_end.settled_s(roles(), faults, experiment.application.stale_dns_s),
                samples=sampler.samples,
                sample_error=sampler.counters.error,
                lost_readers=errors_end.lost_readers(roles(), faults),
                counts_writes=any(command.stored_ids for command in loads.commands),
                late_output=application.output(timely_bytes) if now_s >= end_s else "",
                uses_python_wrapper=application.uses_python_wrapper,
                credential_events=application.credential_events(),
                exit=application.exit,
            )
            if not has_settled and seen.settled_s is not None and seen.settled_s <= now_s:
                has_settled = True
                display.log("all instances serve, and the endpoints are current", now_s)
            is_clear = errors_end.has_clearly_recovered(
                *loads.commands_so_far(), seen
            ) and lost_processes.is_complete(application.processes.snapshots(clock()), fault_s)
            if seen.exit or is_clear or now_s >= end_s:
                return seen
            show(now_s, loads.progress)
            time.sleep(_POLL_S)
