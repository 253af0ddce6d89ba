"""The verdicts of an experiment: on its history, its faults and its cluster. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from boreal.rpc.generated import compute_pb2
from lab.checkers import EXPECTATIONS, scaling
from lab.checkers.expectation import Findings, with_gaps
from lab.deployments.roles import Status
from lab.deployments.server_crashes import Crashes
from lab.report.application_errors import last_lines
from lab.results.history import Operation
from lab.results.result import Fault, Samples, Verdict, VerdictStatus
from lab.spec.experiment import (
    NO_FAILOVER,
    NO_SERVER_CRASHED,
    PAGES_AGREE,
    STORAGE_IS_INTACT,
    TABLES_ARE_INTACT,
    WHOLE_AGAIN,
    ExpectationSpec,
    Experiment,
)
from lab.spec.rates import between

FAULTS_HIT = "faults-hit"
ENOUGH_HAPPENED = "enough-happened"
APPLICATION_RUNS = "application-runs"
VERIFIED = "verified"
_SHOWN = 5


def judge(
    expectations: Sequence[ExpectationSpec],
    operations: Sequence[Operation],
    cluster_verdicts: Mapping[str, Verdict],
    *,
    has_workloads: bool = True,
    gaps: Mapping[str, Sequence[str]] | None = None,
) -> tuple[Verdict, ...]:
    """Return all verdicts of a run: the experiment file's expectations in order, then implicit
    ones.

    `gaps` is the missing evidence by expectation, from `lab.results.evidence_gaps.find`.
    """
    bounds = {each.name: each.bound for each in expectations}
    names = dict.fromkeys(
        (*bounds, *cluster_verdicts, *([ENOUGH_HAPPENED] if has_workloads else []))
    )
    return tuple(
        cluster_verdicts[name]
        if name in cluster_verdicts
        else with_gaps(
            EXPECTATIONS[name].judge(operations, bounds.get(name)), (gaps or {}).get(name, ())
        )
        for name in names
    )


def faults_verdict(faults: Sequence[Fault]) -> dict[str, Verdict]:
    """Judge `faults-hit`, which is void unless each fault hit all its targets; empty without
    faults.
    """
    if not faults:
        return {}
    missed = [fault for fault in faults if fault.missed or not fault.hit]
    verdict = Verdict(
        expectation=FAULTS_HIT,
        holds=VerdictStatus.VOID if missed else VerdictStatus.PASSED,
        summary=f"{len(faults) - len(missed)} of {len(faults)} faults hit all their targets",
        evidence=tuple(map(_describe_miss, missed[:_SHOWN])),
    )
    return {FAULTS_HIT: verdict}


def _describe_miss(fault: Fault) -> str:
    which = f"{fault.title} at {fault.began_s:.1f} s"
    if not fault.missed:
        return f"{which} found no target, had no effect, or came too late"
    return f"{which} missed {', '.join(fault.missed)}: not running, not found, or without data"


def verify_verdict(error: str) -> Verdict:
    """Judge `verified`. `error` is that of the user's verifying command; empty if it succeeded."""
    return Verdict(
        expectation=VERIFIED,
        holds=VerdictStatus.FAILED if error else VerdictStatus.PASSED,
        summary=f"the verifying command {f'gives {error}' if error else 'succeeded'}",
    )


def application_verdict(exit_: str, output: str = "") -> Verdict:
    """Judge `application-runs`.

    `exit_` says how the application exited, and is empty if it has not. After an exit, the end of
    its `output` is the evidence.
    """
    return Verdict(
        expectation=APPLICATION_RUNS,
        holds=VerdictStatus.FAILED if exit_ else VerdictStatus.PASSED,
        summary=f"the application ended with {exit_}" if exit_ else "it ran until the end",
        evidence=last_lines(output, "its output ends with:") if exit_ else (),
    )


def scaling_verdicts(
    experiment: Experiment,
    operations: Sequence[Operation],
    faults: Sequence[Fault],
    capacities: Mapping[str, Samples],
) -> dict[str, Verdict]:
    """Judge the experiment's expectations about dropped sessions and serverless capacity."""
    found = {}
    if experiment.expects(name := scaling.NO_SESSION_DROPPED):
        found[name] = scaling.sessions_verdict(operations, faults)
    if experiment.expects(name := scaling.CAPACITY_SCALES):
        found[name] = scaling.scales_verdict(capacities)
    if experiment.expects(name := scaling.NO_OSCILLATION):
        found[name] = scaling.oscillation_verdict(capacities, plateaus(experiment, faults))
    return found


def plateaus(experiment: Experiment, faults: Sequence[Fault]) -> list[scaling.Interval]:
    """The intervals without a fault or a change of rate in which capacity has time to oscillate."""
    until_s = experiment.duration_s
    changes = [each for curve in experiment.curves.values() for each in curve.changes(until_s)]
    least_s = scaling.PLATEAU_DELAYS * experiment.scale_down_s
    steady = between([*changes, *scaling.disturbed(faults)], until_s)
    return [(began_s, ended_s) for began_s, ended_s in steady if ended_s - began_s >= least_s]


def tables_verdict(by_instance: Mapping[str, tuple[int, Sequence[str]]]) -> Verdict:
    """Judge `tables-are-intact` from each instance's result of `Session.corruption`."""
    checked = min(count for count, _ in by_instance.values())
    wrong = [f"{name}: {each}" for name, (_, found) in by_instance.items() for each in found]
    summary = f"{len(wrong)} errors in {checked} relations on {', '.join(by_instance)}"
    findings = Findings(judged=checked, minimum=1, summary=summary, violations=wrong)
    return findings.verdict(TABLES_ARE_INTACT)


def tables_void_verdict(why: str) -> Verdict:
    """Return the void verdict of `tables-are-intact`, for a check that could not be made."""
    summary = f"the tables were not checked: {why}"
    return Verdict(expectation=TABLES_ARE_INTACT, holds=VerdictStatus.VOID, summary=summary)


def storage_verdict(by_node: Mapping[str, Sequence[str]], members: Collection[str]) -> Verdict:
    """Judge `storage-is-intact` from the damage on each node.

    It is void if a member was not checked.
    """
    damaged = [f"{name}: {lines[-1]}, first {lines[0]}" for name, lines in by_node.items() if lines]
    summary = f"the offline check finds damage on {len(damaged)} of {len(by_node)} storage nodes"
    gaps = [f"No volume was checked on {name}." for name in members if name not in by_node]
    findings = Findings(
        judged=len(by_node), minimum=1, summary=summary, violations=damaged, gaps=gaps
    )
    return findings.verdict(STORAGE_IS_INTACT)


def storage_void_verdict(why: str) -> Verdict:
    """Return the void verdict of `storage-is-intact`, for a check that could not be made."""
    summary = f"the storage nodes were not checked: {why}"
    return Verdict(expectation=STORAGE_IS_INTACT, holds=VerdictStatus.VOID, summary=summary)


def crashes_verdict(before: Crashes, after: Crashes) -> Verdict:
    """Judge `no-server-crashed` from the crashes that were logged before and after the run."""
    old, new = ({line for lines in it.values() for line in lines or ()} for it in (before, after))
    found = sorted(new - old)
    return Findings(
        judged=len(after),
        minimum=1,
        summary=f"{len(found)} log lines report a crash",
        violations=found,
        gaps=[f"{name} has no log of PostgreSQL." for name, its in after.items() if its is None],
    ).verdict(NO_SERVER_CRASHED)


def failover_verdict(before: Status, after: Status) -> Verdict:
    """Judge `no-failover`: the epoch must be unchanged, since each start of a writer takes a new
    one.
    """
    first, last = before["volume"]["epoch"], after["volume"]["epoch"]
    if not first or not last:
        summary = f"no process reported the writer's epoch at the {'end' if first else 'start'}"
        return Verdict(expectation=NO_FAILOVER, holds=VerdictStatus.VOID, summary=summary)
    return Verdict(
        expectation=NO_FAILOVER,
        holds=VerdictStatus.PASSED if first == last else VerdictStatus.FAILED,
        summary=f"the writer's epoch was {first} at the start and {last} at the end",
    )


def recovery_verdict(missing: str, took_s: float) -> Verdict:
    """Judge `whole-again`, which fails if any process is still `missing` after the wait for
    recovery.
    """
    return Verdict(
        expectation=WHOLE_AGAIN,
        holds=VerdictStatus.FAILED if missing else VerdictStatus.PASSED,
        summary=f"after {took_s:.1f} s the cluster still lacks {missing}"
        if missing
        else f"the cluster was healthy {took_s:.1f} s after the duration ended",
    )


def pages_verdict(differing: Sequence[str], summary: compute_pb2.VerifySummary | None) -> Verdict:
    """Judge `pages-agree` from the result of `boreal verify`."""
    if summary is None:
        return pages_void_verdict("the comparison ended without a result")
    if summary.not_compared and not differing:
        return pages_void_verdict(f"{summary.not_compared} comparisons were not possible")
    if not (summary.pages and summary.nodes) and not differing:
        return pages_void_verdict(f"there were {summary.pages} on {len(summary.nodes)} nodes")
    return Verdict(
        expectation=PAGES_AGREE,
        holds=VerdictStatus.FAILED if differing else VerdictStatus.PASSED,
        summary=f"{len(differing)} of {summary.pages} pages differ on {len(summary.nodes)} nodes",
        evidence=tuple(differing[:_SHOWN]),
    )


def pages_void_verdict(why: str) -> Verdict:
    """Return the void verdict of `pages-agree`, for a comparison that could not be made."""
    return Verdict(
        expectation=PAGES_AGREE,
        holds=VerdictStatus.VOID,
        summary=f"the pages were not compared: {why}",
    )
