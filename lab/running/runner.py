"""Runs an experiment on a cluster: workloads, faults, recovery and verdicts."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, BorealError, ProcessFailed
from boreal.local import cluster
from boreal.names import ENGINE_TITLES
from boreal.operations import program_environment
from boreal.system.environment import Overrides
from lab.application import stored_ids
from lab.application.execution import Application, started
from lab.checkers import EXPECTATIONS, errors_end, lost_processes
from lab.deployments.deployment import Deployment
from lab.deployments.roles import WRITER, Status, by_instance, capacities, roles, spans, unhealthy
from lab.faults.changes import Changes
from lab.faults.injector import Injector
from lab.faults.region_injector import RegionInjector
from lab.faults.routine_events import RoutineEvents
from lab.faults.schedule import ScheduledFault, ends_by_itself, plan, within
from lab.results import evidence_gaps, verdicts
from lab.results.redaction import Redactor
from lab.results.result import Fault, Recovery, Result, Span, Verdict, VerdictStatus
from lab.running import recovery_watch
from lab.running.backup_check import BackupCheck
from lab.running.display import Display
from lab.sessions import engine_of, once_applied, retrying
from lab.spec.experiment import (
    BACKUP_RESTORES,
    NO_FAILOVER,
    NO_SERVER_CRASHED,
    PAGES_AGREE,
    STORAGE_IS_INTACT,
    TABLES_ARE_INTACT,
    WHOLE_AGAIN,
    Experiment,
    Vocabulary,
)
from lab.spec.faults_spec import FaultKind
from lab.workloads import KINDS
from lab.workloads.command import Command
from lab.workloads.group import WorkloadGroup, workload

VOCABULARY = Vocabulary(kinds=tuple(KINDS), expectations=EXPECTATIONS)
_MAX_CONCURRENT_FAULTS = 32
_DEFAULT_RECOVERY_S = 60.0
_LATE_FAULTS_S = 60.0
"""How long the workload may run past its duration while delayed faults finish."""
_ACKNOWLEDGEMENT_S = 10.0
_POLL_S = 0.1
_ROLES_S = 0.5

Clock = Callable[[], float]


def unsupported(experiment: Experiment, engine: str) -> str:
    """Why the experiment cannot run on this engine, with the line; empty if it can."""
    if experiment.engine not in {None, engine}:
        return (
            f"{experiment.name} is for the engine {experiment.engine}, and the cluster runs "
            f"{ENGINE_TITLES[engine]}. Give --engine {engine}, or let it make a cluster of its own"
        )
    for load in experiment.loads:
        if why := workload(load, seed=1).unsupported(engine):
            return f"{load.place}: workload {load.name}: {why}"
    return ""


def run(
    experiment: Experiment,
    seed: int,
    deployment: Deployment,
    display: Display,
    command: str,
    on_ready: Callable[[Application], None] = lambda _: None,
) -> Result:
    """Run an experiment on a locked cluster. Its faults are undone in any case.

    `command` goes into the report. `on_ready` is called once the application works, before any
    fault. ProcessFailed if the cluster is unhealthy at the start, BadUsage if its engine does not
    fit.
    """
    healthy_status(deployment)
    if why := unsupported(experiment, engine_of(deployment.dsn())):
        raise BadUsage(why)
    if not experiment.application:
        return _run(experiment, seed, deployment, display, command, None, {})
    checks = [
        each for load in experiment.loads if isinstance(each := workload(load, seed), Command)
    ]
    dsn = deployment.dsn()
    config = cluster.load(deployment.state_dir)  # an application needs a local cluster
    api = program_environment.api_variables(config)
    recovery_watch.instances_of(deployment).record_locks()
    start = partial(started, experiment.application, deployment.state_dir, checks, display.log)
    with (
        program_environment.overrides(
            url=dsn, authority=config.fleet.authority, api=api
        ) as changes,
        ExitStack() as stack,
    ):
        for check in checks:
            check.dsn, check.state_dir, check.overrides = lambda: dsn, config.data_dir, changes
        with display.waiting("starting the application ..."):
            application = stack.enter_context(start())
        on_ready(application)
        # One that has not survived stays, so that the verdicts say what has ended.
        if experiment.application.closes_idle_sessions and application.survives_idle_close():
            stack.close()
            with display.waiting("it survives the close of idle sessions; starting it again ..."):
                application = stack.enter_context(start())
        stack.enter_context(sampled(application.processes.take_snapshot, time.monotonic))
        result = _run(experiment, seed, deployment, display, command, application, changes)
        stale = errors_end.stale_spans(result.roles, experiment.application.stale_dns_s)
        return replace(result, stale_endpoint=tuple(stale), application_output=application.output())


def _run(
    experiment: Experiment,
    seed: int,
    deployment: Deployment,
    display: Display,
    command: str,
    application: Application | None,
    overrides: Overrides,
) -> Result:
    def lacking() -> str:
        return unhealthy(deployment.status())

    def role_spans() -> dict[str, tuple[Span, ...]]:
        return spans([(at_s, its) for at_s, (its, _) in list(changes)], clock())

    def clock() -> float:
        return time.monotonic() - began

    dsn, crashed_before, recovery = deployment.dsn(), deployment.crashes(), None
    loads = WorkloadGroup(experiment, seed, lambda _: dsn, deployment.instance_dsns, clock)
    for check in loads.commands:
        check.state_dir, check.overrides = deployment.state_dir, overrides
    if loads.workloads:
        with display.waiting("creating the tables ..."):
            loads.prepare()  # before the clock starts, or a fault could come before the load
    backup = BackupCheck(deployment.state_dir) if experiment.expects(BACKUP_RESTORES) else None
    first_status = deployment.status()
    began_at, began = datetime.now().astimezone(), time.monotonic()
    over = threading.Event()
    log = partial(_log, display, clock)
    planned = Changes(experiment, deployment, application, clock, log)
    sampler = recovery_watch.sampler_of(application, deployment, clock)
    routine = RoutineEvents(
        deployment, recovery_watch.instances_of(deployment), loads, sampler.suspended, clock, log
    )
    injector = Injector(deployment, clock, over, log, planned.execute, routine)
    with (
        sampled(_InstanceSampler(deployment, display, clock), clock) as changes,
        injector.until_judged,
        planned,
        loads,
    ):
        with sampler.running():  # its sessions would keep a cluster from pausing
            sampler.await_baseline()
            faults = run_faults(experiment, seed, injector, over, loads, display, clock)
            seen = recovery_watch.watch(
                experiment, application, sampler, faults, role_spans, loads, display, clock
            )
        whole = recovery_verdict(
            experiment,
            lambda: ", ".join(filter(None, (lacking(), *injector.unfinished()))),
            display,
        )
        with display.waiting("reading the final state ...") if loads.workloads else nullcontext():
            await_acknowledgement(experiment, faults, loads)
            loads.stop()
            # What follows is the lab's own load.
            acus = by_instance([(at_s, its) for at_s, (_, its) in list(changes)], clock())
            loads.read_final_state(display, on_instances=whole.holds is VerdictStatus.PASSED)
        operations = loads.history
        duration_s = clock()
        cluster_verdicts = {WHOLE_AGAIN: whole, **verdicts.faults_verdict(faults)}
        cluster_verdicts |= verdicts.scaling_verdicts(experiment, operations, faults, acus)
        if bound_s := experiment.bound(errors_end.NAME):
            cluster_verdicts[errors_end.NAME], recovery = errors_end.judge(
                operations, faults, bound_s, seen
            )
        on_routine, recovery = routine.judge(recovery)
        cluster_verdicts |= planned.verdicts(operations) | on_routine
        cluster_verdicts |= _application_verdicts(application, loads, faults, display, clock)
        recovery = stored_ids.with_cause(recovery, cluster_verdicts.get(stored_ids.NAME))
        if experiment.expects(NO_FAILOVER):
            cluster_verdicts[NO_FAILOVER] = verdicts.failover_verdict(
                first_status, deployment.status()
            )
        if backup:
            with display.waiting("restoring from the archive ..."):
                cluster_verdicts[BACKUP_RESTORES] = backup.verdict(dsn, loads.workloads)
        cluster_verdicts |= data_verdicts(experiment, deployment, display)
        if experiment.expects(NO_SERVER_CRASHED):
            crashed = deployment.crashes()
            cluster_verdicts[NO_SERVER_CRASHED] = verdicts.crashes_verdict(crashed_before, crashed)
    result = Result(
        name=experiment.name,
        description=experiment.description,
        seed=seed,
        command=command,
        began_at=began_at.isoformat(timespec="seconds"),
        duration_s=duration_s,
        operations=tuple(sorted(operations, key=lambda operation: operation.ended_s)),
        faults=tuple(sorted(faults, key=lambda fault: fault.began_s)),
        roles=spans([(at_s, its) for at_s, (its, _) in changes], duration_s),
        capacities_acu=acus,
        varying=tuple(experiment.curves),
        verdicts=verdicts.judge(
            experiment.expectations,
            operations,
            cluster_verdicts,
            has_workloads=bool(experiment.loads),
            gaps=evidence_gaps.find(experiment, operations, faults, len(first_status["compute"])),
        ),
        recovery=Recovery(cause=planned.cause) if planned.cause else recovery,
    )
    return Redactor(dsn=dsn, state_dir=deployment.state_dir).result(result)


def _log(display: Display, clock: Clock, text: str) -> None:
    display.log(text, clock())


def _application_verdicts(
    application: Application | None,
    loads: WorkloadGroup,
    faults: list[Fault],
    display: Display,
    clock: Clock,
) -> dict[str, Verdict]:
    """Judge `writes-are-stored`, `verified` and `application-runs`, where they apply, once the
    clients stopped.
    """
    found = {}
    if counted := [command for command in loads.commands if command.stored_ids]:
        with display.waiting("looking up the stored ids ..."):
            found[stored_ids.NAME] = stored_ids.verdict(counted, loads.history)
    if verifying := next((command for command in loads.commands if command.verify), None):
        with display.waiting("running the verifying command ..."):
            found[verdicts.VERIFIED] = verdicts.verify_verdict(verifying.await_verified())
    if application:
        snapshots = application.processes.snapshots(clock())
        found[verdicts.APPLICATION_RUNS] = lost_processes.with_lost(
            verdicts.application_verdict(application.exit, application.output()),
            lost_processes.find_lost(snapshots, errors_end.last_fault_s(faults)),
        )
    return found


class _InstanceSampler:
    """Reads the instances' roles and capacities, and prints the capacities when they change."""

    def __init__(self, deployment: Deployment, display: Display, clock: Clock) -> None:
        self._deployment, self._display, self._clock = deployment, display, clock
        self._shown: dict[str, float] = {}

    def __call__(self) -> tuple[dict[str, str], dict[str, float]]:
        status = self._deployment.status()
        if (acus := capacities(status)) and acus != self._shown:
            self._shown = acus
            text = ", ".join(f"{name} {acu:g}" for name, acu in acus.items())
            self._display.log(f"ACUs: {text}", self._clock())
        return roles(status), acus


@contextmanager
def sampled[T](sample: Callable[[], T], clock: Clock) -> Iterator[list[tuple[float, T]]]:
    """Call `sample` periodically in a thread during the block, and yield a list of its results.

    The list gets (time, result) whenever the result changes.
    """
    changes: list[tuple[float, T]] = []
    over = threading.Event()

    def watch() -> None:
        while not over.is_set():
            with suppress(BorealError):  # an exiting process may fail the call: try again
                at_s, found = clock(), sample()
                if not changes or changes[-1][1] != found:
                    changes.append((at_s, found))
            over.wait(_ROLES_S)

    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(watch)
        try:
            yield changes
        finally:
            over.set()
        watching.result()


# --- faults --------------------------------------------------------------------------------------


def run_faults(
    experiment: Experiment,
    seed: int,
    injector: Injector | RegionInjector,
    over: threading.Event,
    loads: WorkloadGroup,
    display: Display,
    clock: Clock,
) -> list[Fault]:
    """Run the fault schedule for the experiment's duration, then set `over` and undo all faults.

    A fault that begins late still lasts as long as planned, and the workload goes on meanwhile.
    """
    duration_s = experiment.duration_s
    pending = deque(within(plan(experiment.triggers, duration_s, seed), duration_s))
    under_way: dict[Future[Fault], ScheduledFault] = {}
    done: list[Fault] = []
    paused_s = 0.0
    try:
        with ThreadPoolExecutor(_MAX_CONCURRENT_FAULTS) as pool:
            try:
                with display.load(duration_s) as show:
                    # The schedule pauses during a clone, which needs the control plane, and
                    # during an exclusive fault.
                    while (now_s := clock() - paused_s) < duration_s or pending:
                        if not pending or pending[0].at_s > now_s:
                            show(now_s, loads.progress)
                            time.sleep(_POLL_S)
                            continue
                        due = pending.popleft()
                        if due.action.kind is FaultKind.CLONE and isinstance(injector, Injector):
                            fault, reads = injector.clone(loads.ledgers)
                            done.append(fault)
                            loads.history += reads
                        elif due.action.is_exclusive:
                            wait(each for each, its in under_way.items() if not its.action.on_fleet)
                            done.append(injector.execute(due))
                        else:
                            under_way[pool.submit(injector.execute, due)] = due
                            continue
                        paused_s = clock() - now_s
                _await_late(
                    [each for each, its in under_way.items() if ends_by_itself(its, duration_s)]
                )
            finally:
                over.set()
        return done + [each.result() for each in under_way]
    finally:
        injector.undo()


def _await_late(faults: list[Future[Fault]]) -> None:
    timeout = LoadAwareTimeout(_LATE_FAULTS_S)
    while not all(fault.done() for fault in faults) and not timeout.is_over():
        time.sleep(_POLL_S)


# --- checks of the cluster ------------------------------------------------------------------------


def healthy_status(deployment: Deployment) -> Status:
    """Wait until the cluster is healthy, and return its status. Raises ProcessFailed on timeout."""
    timeout = LoadAwareTimeout(_DEFAULT_RECOVERY_S)
    while missing := unhealthy(status := deployment.status()):
        if timeout.is_over():
            raise ProcessFailed(
                f"the cluster is not healthy, so no fault was injected; it lacks {missing}. Start "
                "what is missing; on this machine `boreal up` does"
            )
        time.sleep(_ROLES_S)
    return status


def _await_healthy(lacking: Callable[[], str], within_s: float) -> str:
    """Wait for a healthy cluster. Returns what is still missing at the timeout, if anything."""
    timeout = LoadAwareTimeout(within_s)
    while (missing := lacking()) and not timeout.is_over():
        time.sleep(_ROLES_S)
    return missing


def recovery_verdict(
    experiment: Experiment, lacking: Callable[[], str], display: Display
) -> Verdict:
    """Wait until `lacking` reports nothing missing, and return the verdict of `whole-again`."""
    within_s = experiment.bound(WHOLE_AGAIN) or _DEFAULT_RECOVERY_S
    began = time.monotonic()
    with display.waiting("waiting for the cluster to recover ..."):
        missing = _await_healthy(lacking, within_s)
    return verdicts.recovery_verdict(missing, time.monotonic() - began)


def await_acknowledgement(
    experiment: Experiment, faults: Sequence[Fault], loads: WorkloadGroup
) -> None:
    """Wait for one more acknowledged operation, if the history must show one after the
    last fault.
    """
    if evidence_gaps.needs_final_acknowledgement(experiment, faults):
        before, timeout = loads.progress, LoadAwareTimeout(_ACKNOWLEDGEMENT_S)
        while loads.progress == before and not timeout.is_over():
            time.sleep(_POLL_S)


def data_verdicts(
    experiment: Experiment, deployment: Deployment, display: Display
) -> dict[str, Verdict]:
    """Check the tables, pages and storage files, and return the verdicts by expectation.

    Only the checks that the experiment lists are run.
    """
    checks = {
        TABLES_ARE_INTACT: _tables_verdict,
        PAGES_AGREE: _pages_verdict,
        STORAGE_IS_INTACT: _storage_verdict,
    }
    return {
        name: check(deployment, display)
        for name, check in checks.items()
        if experiment.expects(name)
    }


def _tables_verdict(deployment: Deployment, display: Display) -> Verdict:
    """Check the tables on every reachable instance, and return the verdict of
    `tables-are-intact`.
    """
    with display.waiting("checking the tables and indexes ..."):
        try:
            dsn = deployment.dsn()
            retrying(dsn, lambda session: session.prepare_checks())
            instances = deployment.instance_dsns() or {WRITER: dsn}
            found = once_applied(dsn, instances, lambda session: session.corruption())
        except BorealError as error:  # the other verdicts are still valid
            return verdicts.tables_void_verdict(error.message)
    return verdicts.tables_verdict(found)


def _storage_verdict(deployment: Deployment, display: Display) -> Verdict:
    """Check each storage node's files, and return the verdict of `storage-is-intact`."""
    with display.waiting("checking the files of each storage node ..."):
        try:
            members = deployment.topology().zones
            return verdicts.storage_verdict(deployment.check_offline(), members)
        except BorealError as error:  # the other verdicts are still valid
            return verdicts.storage_void_verdict(error.message)


def _pages_verdict(deployment: Deployment, display: Display) -> Verdict:
    """Compare the pages once the storage nodes have caught up, for the verdict of `pages-agree`."""

    def lacking() -> str:
        return unhealthy(deployment.status(), lag_bytes=0)

    with display.waiting("comparing the pages of all storage nodes ..."):
        if missing := _await_healthy(lacking, _DEFAULT_RECOVERY_S):
            return verdicts.pages_void_verdict(f"{missing} did not catch up")
        try:
            return verdicts.pages_verdict(*deployment.verify())
        except BorealError as error:  # the other verdicts are still valid
            return verdicts.pages_void_verdict(error.message)
