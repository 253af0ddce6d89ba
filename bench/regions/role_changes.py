"""Switchovers under load, and failovers from a killed region: two experiments of the lab.

Ledger clients run in both regions, each at its region's global endpoint. A stall is the longest gap
between two acknowledgements to any of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from statistics import median
from typing import Any

from rich.console import Console

from bench.regions.fleets import PRIMARY, SECONDARY, Setup, two_regions
from lab.checkers import recovery_point
from lab.checkers.expectation import acknowledged
from lab.checkers.loss import items_written
from lab.report.figures import stall_during
from lab.results.result import Result, RoleChange, VerdictStatus
from lab.running import artifacts, region_runner
from lab.running.display import Display
from lab.running.runner import VOCABULARY
from lab.spec.experiment import parse

_COMMON = """
regions: {{primary: {primary}, secondaries: {{{secondary}: }}}}
workloads:
  west: {{kind: ledger, region: {primary}, clients: 4, rate: {rate}}}
  east: {{kind: ledger, region: {secondary}, clients: 4, rate: {rate}}}
"""
_SWITCHOVERS = """
duration: {duration_s}s
faults: [{{every: {every_s}s, switchover: secondary}}]
expectations: [recovery-point, nothing-lost, one-writer, no-read-goes-back]
"""
_FAILOVER = """
duration: 20s
faults:
  - {at: 5s, for: 15s, kill: primary}
  - {at: 6s, region-failover: secondary}
expectations: [recovery-point]
"""


def switchovers(setup: Setup, *, rounds: int, every_s: int, rate: int) -> dict[str, Any]:
    """Run switchovers under load, and return each one's stall and whether anything was lost."""
    text = _SWITCHOVERS.format(duration_s=(rounds + 1) * every_s, every_s=every_s)
    (result,) = _run(setup, "switchover", text, rate, seeds=1)
    found = [
        {**asdict(each), "stall_s": stall_during(result.operations, each.began_s, each.ended_s)}
        for each in _changes(result)
    ]
    stalls = _spread([each["stall_s"] for each in found])
    summary = f"{len(found)} switchovers; writes stalled for {stalls}."
    return _with_verdicts(summary, found, [result])


def failovers(setup: Setup, *, rounds: int, rate: int) -> dict[str, Any]:
    """Kill the primary region in each round, and return the time to the first commit and the
    loss.
    """
    results = _run(setup, "failover", _FAILOVER, rate, seeds=rounds)
    found = [
        {
            **asdict(change),
            "first_commit_s": _first_commit_s(result, change),
            "losses": [asdict(each) for each in result.regions.losses] if result.regions else [],
        }
        for result in results
        for change in _changes(result)
    ]
    times = _spread([each["first_commit_s"] for each in found])
    summary = f"{len(found)} regions killed; from the command to the first commit: {times}."
    return _with_verdicts(summary, found, results)


def _run(setup: Setup, name: str, text: str, rate: int, seeds: int) -> list[Result]:
    """Run an experiment with each seed until one does not pass, whose report and logs are kept."""
    common = _COMMON.format(primary=PRIMARY, secondary=SECONDARY, rate=rate)
    experiment = parse(common + text, f"--part {name}", f"regions-{name}", VOCABULARY)
    display, results = Display(Console(stderr=True)), []
    command = f"python -m bench.regions --part {name} --engine {setup.engine}"
    with two_regions(setup) as deployment:
        for seed in range(1, seeds + 1):
            results.append(region_runner.run(experiment, seed, deployment, display, command))
            display.verdicts(results[-1])
            if results[-1].holds is not VerdictStatus.PASSED:
                setup.results.mkdir(parents=True, exist_ok=True)
                page = setup.results / f"{experiment.name}-{results[-1].began_at}.html"
                kept = artifacts.save(results[-1], page, deployment.state_dir / "logs")
                display.log(f"kept {', '.join(map(str, kept.values()))}")
                break
    return results


def _changes(result: Result) -> Sequence[RoleChange]:
    return result.regions.changes if result.regions else ()


def _first_commit_s(result: Result, change: RoleChange) -> float | None:
    commits = (op for op in acknowledged(result.operations) if any(items_written(op)))
    after_s = (op.ended_s - change.began_s for op in commits if op.ended_s > change.began_s)
    return min(after_s, default=None)


def _spread(times_s: Sequence[float | None]) -> str:
    """Format the median, the worst and all of the times.

    None stands for writes that never resumed.
    """
    known = [float("inf") if each is None else each for each in times_s]
    if not known:
        return "–"
    listed = " ".join(f"{each:.2f}" for each in known)
    return f"p50 {median(known):.2f} s, worst {max(known):.2f} s ({listed})"


def _with_verdicts(
    summary: str, rounds: Sequence[dict[str, Any]], results: Sequence[Result]
) -> dict[str, Any]:
    verdicts = [each for result in results for each in result.verdicts]
    shown = (
        f"  {each.holds}: {each.summary}"
        for each in verdicts
        if each.holds is not VerdictStatus.PASSED or each.expectation == recovery_point.NAME
    )
    return {
        "summary": "\n".join((summary, *shown)),
        "holds": all(each.holds is VerdictStatus.PASSED for each in results),
        "rounds": rounds,
        "verdicts": [asdict(each) for each in verdicts],
    }
