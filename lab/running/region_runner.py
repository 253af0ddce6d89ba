"""Runs an experiment on a global cluster, and watches its regions' roles and lags."""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from boreal.errors import BorealError
from lab.checkers import recovery_point
from lab.deployments import region_roles
from lab.deployments.regions import GlobalDeployment
from lab.deployments.roles import roles, spans
from lab.faults.region_injector import RegionInjector
from lab.results import evidence_gaps, verdicts
from lab.results.history import SNAPSHOT
from lab.results.result import Loss, Regions, Result, RoleChange, Span, Verdict, VerdictStatus
from lab.running import runner
from lab.running.display import Display
from lab.running.runner import Clock
from lab.sessions import retrying
from lab.spec.experiment import WHOLE_AGAIN, Experiment
from lab.workloads import Workload
from lab.workloads.group import WorkloadGroup


@dataclass(frozen=True, slots=True, kw_only=True)
class _Sample:
    """A region's role, lag and instances at one moment."""

    role: str
    lag_s: float | None
    instances: Mapping[str, str]
    """The roles of the region's instances, by REGION/INSTANCE."""


_Samples = Mapping[str, Sequence[tuple[float, _Sample]]]


def run(
    experiment: Experiment, seed: int, deployment: GlobalDeployment, display: Display, command: str
) -> Result:
    """Run an experiment on a global cluster, and return its result.

    `command` goes into the report.
    """
    _reset(deployment)

    def clock() -> float:
        return time.monotonic() - began

    loads = WorkloadGroup(experiment, seed, deployment.dsn, deployment.instance_dsns, clock)
    loads.prepare()
    _await_replicated(deployment)  # or an early failover could lose the tables
    began_at, began = datetime.now().astimezone(), time.monotonic()
    over = threading.Event()
    injector = RegionInjector(deployment, clock, over, lambda text: display.log(text, clock()))
    with ExitStack() as running:
        samples = {  # a thread for each region: one that hangs must not hide the others
            name: running.enter_context(runner.sampled(partial(_sample, deployment, name), clock))
            for name in deployment.regions
        }
        running.enter_context(loads)
        faults = runner.run_faults(experiment, seed, injector, over, loads, display, clock)
        whole = runner.recovery_verdict(experiment, deployment.unhealthy, display)
        is_whole = whole.holds is VerdictStatus.PASSED
        with display.waiting("reading the final state ..."):
            runner.await_acknowledgement(experiment, faults, loads)
            loads.stop()
            loads.read_final_state(display, on_instances=is_whole)
        duration_s = clock()
    found = {WHOLE_AGAIN: whole, **verdicts.faults_verdict(faults)}
    losses: tuple[Loss, ...] = ()
    if experiment.expects(recovery_point.NAME):
        found[recovery_point.NAME] = recovery_point.void("not every region has rejoined")
        if is_whole:
            with display.waiting("reading the snapshots of former primaries ..."):
                found[recovery_point.NAME], losses = _recovery_point(
                    experiment, deployment, loads, injector.changes, clock
                )
    found |= runner.data_verdicts(experiment, deployment.regions[deployment.primary], display)
    found |= verdicts.scaling_verdicts(experiment, loads.history, faults, capacities={})
    gaps = evidence_gaps.find(experiment, loads.history, faults)
    return Result(
        name=experiment.name,
        description=experiment.description,
        seed=seed,
        command=command,
        began_at=began_at.isoformat(timespec="seconds"),
        duration_s=duration_s,
        operations=tuple(sorted(loads.history, key=lambda operation: operation.ended_s)),
        faults=tuple(sorted(faults, key=lambda fault: fault.began_s)),
        roles=_instance_roles(samples, duration_s),
        verdicts=verdicts.judge(experiment.expectations, loads.history, found, gaps=gaps),
        regions=_regions(samples, injector.changes, losses, duration_s),
        varying=tuple(experiment.curves),
    )


def _reset(deployment: GlobalDeployment) -> None:
    """Switch back to the experiment's original primary region, so that each seed starts alike."""
    deployment.await_healthy()
    if deployment.primary != (first := next(iter(deployment.regions))):
        deployment.switch_over(first)
        deployment.await_healthy()


def _await_replicated(deployment: GlobalDeployment) -> None:
    mark = retrying(deployment.dsn(), lambda session: session.committed())
    for dsn in deployment.instance_dsns().values():
        retrying(dsn, lambda session: session.require_applied(mark))


def _sample(deployment: GlobalDeployment, region: str) -> _Sample:
    view, instances = deployment.view(region), roles(deployment.regions[region].status())
    return _Sample(
        role=region_roles.role(region, view),
        lag_s=region_roles.lag_s(region, view),
        instances={f"{region}/{name}": role for name, role in instances.items()},
    )


def _instance_roles(samples: _Samples, end_s: float) -> dict[str, tuple[Span, ...]]:
    return spans(((at_s, it.instances) for its in samples.values() for at_s, it in its), end_s)


def _regions(
    samples: _Samples, changes: Sequence[RoleChange], losses: tuple[Loss, ...], end_s: float
) -> Regions:
    roles_by_time = ((at_s, {name: it.role}) for name, its in samples.items() for at_s, it in its)
    return Regions(
        roles=spans(roles_by_time, end_s),
        lags_s={
            name: (*((at_s, it.lag_s) for at_s, it in its), (end_s, None))
            for name, its in samples.items()
        },
        changes=tuple(changes),
        losses=losses,
    )


def _recovery_point(
    experiment: Experiment,
    deployment: GlobalDeployment,
    loads: WorkloadGroup,
    changes: Sequence[RoleChange],
    clock: Clock,
) -> tuple[Verdict, tuple[Loss, ...]]:
    """Judge `recovery-point`, after adding reads of the failover snapshots to the history."""
    names = {each.name for each in experiment.loads if each.kind in recovery_point.WORKLOADS}
    operations = [each for each in loads.history if each.workload in names]
    try:
        snapshots = read_snapshots(
            deployment, [w for w in loads.workloads if w.name in names], clock
        )
    except BorealError as error:
        return recovery_point.void(f"a snapshot could not be read: {error.message}"), ()
    loads.history += [read for each in snapshots for read in each.reads]
    return recovery_point.judge(operations, changes, snapshots, experiment.rpo_s)


def read_snapshots(
    deployment: GlobalDeployment, workloads: Sequence[Workload], clock: Clock
) -> list[recovery_point.Snapshot]:
    """Read the workloads' tables in each failover snapshot that was taken since `clock` began."""
    zero_unix_s, found = time.time() - clock(), []
    for region in deployment.regions:
        for spec in deployment.failover_snapshots(region):
            if (created_s := spec.created_unix_ms / 1000 - zero_unix_s) < 0:
                continue  # of an earlier seed
            with deployment.clone_of(region, spec.name) as dsn:
                reads = [retrying(dsn, each.read_state) for each in workloads]
            where = f"{region}/{spec.name}"
            marked = (replace(it, instance=where, steps=(SNAPSHOT, *it.steps[1:])) for it in reads)
            found.append(
                recovery_point.Snapshot(
                    region=region, name=spec.name, created_s=created_s, reads=tuple(marked)
                )
            )
    return found
