"""The verdicts of an experiment: on its history, its faults and its cluster. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from boreal.rpc.generated import compute_pb2
from lab.checkers import EXPECTATIONS
from lab.experiment import PAGES_AGREE, WHOLE_AGAIN, Expected
from lab.history import Operation
from lab.result import Fault, Holds, Verdict

FAULTS_HIT = "faults-hit"
ENOUGH_HAPPENED = "enough-happened"
_SHOWN = 5


def judge(
    expectations: Sequence[Expected],
    operations: Sequence[Operation],
    of_the_cluster: Mapping[str, Verdict],
) -> tuple[Verdict, ...]:
    """In the order of the file; then what is expected of every experiment."""
    bounds = {each.name: each.bound for each in expectations}
    names = dict.fromkeys((*bounds, *of_the_cluster, ENOUGH_HAPPENED))
    return tuple(
        of_the_cluster[name]
        if name in of_the_cluster
        else EXPECTATIONS[name].judge(operations, bounds.get(name))
        for name in names
    )


def of_faults(faults: Sequence[Fault]) -> dict[str, Verdict]:
    """Whether each hit somebody; nothing where none was planned."""
    if not faults:
        return {}
    missed = [fault for fault in faults if not fault.hit]
    verdict = Verdict(
        expectation=FAULTS_HIT,
        holds=Holds.VOID if missed else Holds.PASSED,
        summary=f"{len(faults) - len(missed)} of {len(faults)} faults hit somebody",
        evidence=tuple(
            f"{fault.title} at {fault.began_s:.1f} s hit nobody" for fault in missed[:_SHOWN]
        ),
    )
    return {FAULTS_HIT: verdict}


def of_recovery(missing: str, took_s: float) -> Verdict:
    """Whether every process was at work again."""
    return Verdict(
        expectation=WHOLE_AGAIN,
        holds=Holds.FAILED if missing else Holds.PASSED,
        summary=f"after {took_s:.1f} s the cluster still lacks {missing}"
        if missing
        else f"the cluster was whole {took_s:.1f} s after the duration was over",
    )


def of_pages(differing: Sequence[str], summary: compute_pb2.VerifySummary | None) -> Verdict:
    """What `boreal verify` found."""
    if summary is None:
        return of_pages_unseen("the comparison ended without a result")
    if summary.not_compared and not differing:
        return of_pages_unseen(f"{summary.not_compared} comparisons were not possible")
    return Verdict(
        expectation=PAGES_AGREE,
        holds=Holds.FAILED if differing else Holds.PASSED,
        summary=f"{len(differing)} of {summary.pages} pages differ on {len(summary.nodes)} nodes",
        evidence=tuple(differing[:_SHOWN]),
    )


def of_pages_unseen(why: str) -> Verdict:
    """Nothing is known of them."""
    return Verdict(
        expectation=PAGES_AGREE, holds=Holds.VOID, summary=f"the pages were not compared: {why}"
    )
