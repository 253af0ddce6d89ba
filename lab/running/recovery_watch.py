"""Keeps the load running after the faults until `errors-end` can be judged."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from typing import Any

from boreal.engines.session_state import RowsOf
from boreal.errors import Failed
from boreal.operations.aws_traffic import statements_through_aws
from boreal.recovery.evidence import Observation
from boreal.recovery.judge import OBSERVED_S
from boreal.recovery.sampler import Instances, Sampler
from lab.application.execution import Application
from lab.checkers import errors_end, lost_processes
from lab.deployments.deployment import Deployment
from lab.deployments.roles import UNAVAILABLE
from lab.results.result import Fault, Span
from lab.running.display import Display
from lab.sessions import SqlError, connect, engine_of
from lab.spec.experiment import Experiment
from lab.workloads.group import WorkloadGroup

_POLL_S = 0.5
_TIMEOUT_S = 5.0

Roles = Mapping[str, Sequence[Span]]


def instances_of(deployment: Deployment) -> Instances:
    """Describe how a sampler queries the deployment's instances."""
    return Instances(
        engine=engine_of(deployment.dsn()),
        dsns=deployment.instance_dsns,
        connect=_session,
        errors=(SqlError, Failed),
    )


@contextmanager
def _session(dsn: str) -> Iterator[RowsOf]:
    with closing(connect(dsn, _TIMEOUT_S)) as session:

        def rows_of(statement: str) -> list[Any]:
            session.deadline_s = time.monotonic() + _TIMEOUT_S
            return session.run(statement)

        yield rows_of


def sampler_of(
    application: Application | None, deployment: Deployment, clock: Callable[[], float]
) -> Sampler:
    """Build the sampler for `watch`. Without an application, it takes no samples."""
    symptoms = application.symptoms if application else lambda: None
    through_aws = partial(statements_through_aws, deployment.state_dir)
    return Sampler(instances_of(deployment), symptoms, clock, through_aws)


def _sample_error(sampler: Sampler, roles: Roles) -> str:
    errors = sampler.errors
    serving = (name for name, its in roles.items() if its[-1].title != UNAVAILABLE)
    return next((f"{name}: {errors[name]}" for name in serving if name in errors), "")


def watch(
    experiment: Experiment,
    application: Application | None,
    sampler: Sampler,
    faults: Sequence[Fault],
    roles: Callable[[], Roles],
    loads: WorkloadGroup,
    display: Display,
    clock: Callable[[], float],
) -> Observation | None:
    """Observe the run after the faults, until the recovery deadline is well past, or the
    application has recovered or exited.

    `sampler` must be running. Returns the last observation of the application, if there is one
    and `errors-end` is expected.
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
    timely_bytes, has_settled = application.output_bytes, False
    with display.load(end_s) as show:
        while True:
            now_s = clock()
            if now_s < deadline_s:
                timely_bytes = application.output_bytes
            seen = Observation(
                settled_s=errors_end.settled_s(roles(), faults, experiment.application.stale_dns_s),
                samples=sampler.samples,
                sample_error=_sample_error(sampler, roles()),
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
            is_clear = errors_end.can_end_early(
                *loads.commands_so_far(), faults, bound_s, seen
            ) and lost_processes.is_complete(application.processes.snapshots(clock()), fault_s)
            if seen.exit or is_clear or now_s >= end_s:
                return seen
            show(now_s, loads.progress)
            time.sleep(_POLL_S)
