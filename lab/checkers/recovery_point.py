"""The recovery point: what a global cluster may lose when its primary moves. Pure.

A switchover loses nothing. A failover loses the end of the former primary's commits and no others.
That region keeps them in a snapshot, none is older than the time that the failover stated, and they
span no more than `rds.global_db_rpo`. In the end every instance of every region has the same rows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from lab.checkers.expectation import Findings, acknowledged, describe
from lab.checkers.loss import items_shown, items_written
from lab.results.history import END, Operation, Outcome
from lab.results.result import Loss, RoleChange, Verdict, VerdictStatus

NAME = "recovery-point"
WORKLOADS = frozenset({"ledger", "set"})

_Row = tuple[str, int, int]
"""A written row, as (workload, key, value)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """An `unplanned-global-failover-...` snapshot, and what a clone of it showed."""

    region: str
    name: str
    created_s: float
    reads: tuple[Operation, ...]
    """The reads of the snapshot's clone, one for each workload."""


def judge(
    operations: Sequence[Operation],
    changes: Sequence[RoleChange],
    snapshots: Sequence[Snapshot],
    rpo_s: float | None,
) -> tuple[Verdict, tuple[Loss, ...]]:
    """Return the verdict on the recovery point, and the commits that each failover lost.

    `operations` are those of WORKLOADS. The first final read of each is the new primary's.
    """
    written = {(op.workload, *item): op for op in operations for item in items_written(op)}
    finals = [op for op in operations if op.marker == END]
    first = {op.workload: op for op in reversed(finals)}
    if unread := sorted({row[0] for row in written} - first.keys()):
        return void(f"the final state of {', '.join(unread)} could not be read"), ()
    present = {row for op in first.values() for row in _rows(op)}
    missing = {row for row, op in written.items() if op.outcome is Outcome.OK} - present
    failovers = sorted((each for each in changes if each.is_failover), key=lambda c: c.began_s)
    kept, violations = _match(failovers, snapshots)
    violations += _unexpected(written, present, "the primary")
    for snapshot in snapshots:
        violations += _unexpected(written, _rows(*snapshot.reads) - present, snapshot.name)
    losses = list[Loss]()
    gaps = [] if acknowledged(written.values()) else ["No write was acknowledged."]
    for failover in reversed(failovers):  # a row in two snapshots outlasted the earlier failover
        its = kept.get(failover)
        rows = _rows(*its.reads) if its else set()
        lost = [written[row] for row in sorted(missing & rows)]
        survived = [written[row] for row in rows & present if row in written]
        missing -= rows
        violations += _check_loss(failover, lost, survived, rpo_s)
        if lost and failover.complete_s is None:
            gaps.append(f"The loss of {failover.former} could not be compared with that point.")
        losses.insert(0, _loss(failover, lost, its.name if its else ""))
    why = "no former primary's snapshot has it" if failovers else "there was no failover"
    violations += [f"{_write(written[row])} is missing, and {why}" for row in sorted(missing)]
    violations += [line for op in finals for line in _differences(first[op.workload], op)]
    summary = _summary(len(written), changes, losses, len(missing), rpo_s)
    findings = Findings(judged=len(written), summary=summary, violations=violations, gaps=gaps)
    return findings.verdict(NAME), tuple(losses)


def void(why: str) -> Verdict:
    """Return the void verdict of `recovery-point`, for a run whose data could not all be read."""
    summary = f"Nothing was checked: {why}."
    return Verdict(expectation=NAME, holds=VerdictStatus.VOID, summary=summary)


def _rows(*reads: Operation) -> set[_Row]:
    return {(op.workload, *item) for op in reads for item in items_shown(op)}


def _write(operation: Operation) -> str:
    return f"the write of {describe(operation)}"


def _match(
    failovers: Sequence[RoleChange], snapshots: Sequence[Snapshot]
) -> tuple[dict[RoleChange, Snapshot], list[str]]:
    """Match each failover with its snapshot in the former primary, and list unexpected snapshots.

    A third region may have one, too.
    """
    kept, violations, seen = dict[RoleChange, Snapshot](), [], Counter[tuple[RoleChange, str]]()
    for snapshot in sorted(snapshots, key=lambda each: each.created_s):
        before = [each for each in failovers if each.began_s <= snapshot.created_s]
        if not before:
            violations.append(f"{snapshot.region} kept {snapshot.name} without a failover")
            continue
        own = [each for each in before if each.former == snapshot.region and each not in kept]
        failover = (own or before)[-1]
        if own:
            kept[failover] = snapshot
        seen[failover, snapshot.region] += 1
        if seen[failover, snapshot.region] > 1:
            violations.append(f"{snapshot.region} kept a second snapshot, {snapshot.name}")
    return kept, violations


def _unexpected(written: Mapping[_Row, Operation], rows: set[_Row], where: str) -> Iterator[str]:
    for row in sorted(rows):
        if row not in written:
            yield f"{row[2]} under key {row[1]} of {row[0]} was never written; {where} has it"
        elif written[row].outcome is Outcome.FAILED:
            yield f"{_write(written[row])} was rejected; {where} has it"


def _check_loss(
    failover: RoleChange,
    lost: Sequence[Operation],
    survived: Sequence[Operation],
    rpo_s: float | None,
) -> Iterator[str]:
    if not lost:
        return
    oldest = min(lost, key=lambda op: op.ended_s)
    if failover.complete_s is not None and oldest.ended_s < failover.complete_s:
        yield (
            f"{_write(oldest)} is lost, but the failover to {failover.new} stated that all "
            f"before {failover.complete_s:.3f} s was there"
        )
    if later := [op for op in survived if op.asked_s > oldest.ended_s]:
        newest = max(later, key=lambda op: op.asked_s)
        yield f"{_write(oldest)} is lost, but {_write(newest)}, which followed it, is not"
    if rpo_s is not None and _span_s(lost) > rpo_s:
        yield (
            f"the writes that {failover.former} lost span {_span_s(lost):.3f} s; "
            f"rds.global_db_rpo is {rpo_s:g} s"
        )


def _span_s(lost: Sequence[Operation]) -> float:
    """Return the least time that lost commits can span: from the first reply to the last
    request.
    """
    return max(0.0, max(op.asked_s for op in lost) - min(op.ended_s for op in lost))


def _loss(failover: RoleChange, lost: Sequence[Operation], snapshot: str) -> Loss:
    began_s = min((op.ended_s for op in lost), default=failover.began_s)
    return Loss(
        title=failover.former,
        began_s=began_s,
        ended_s=began_s + (_span_s(lost) if lost else 0.0),
        failover_s=failover.began_s,
        commits=len(lost),
        snapshot=snapshot,
    )


def _differences(primary: Operation, other: Operation) -> Iterator[str]:
    expected, found = _rows(primary), _rows(other)
    if expected != found:
        yield (
            f"{other.instance} lacks {len(expected - found)} of the primary's rows of "
            f"{other.workload}, and has {len(found - expected)} others"
        )


def _summary(
    writes: int,
    changes: Sequence[RoleChange],
    losses: Sequence[Loss],
    unexplained: int,
    rpo_s: float | None,
) -> str:
    moves = f"switchovers: {len(changes) - len(losses)}, failovers: {len(losses)}"
    parts = [f"{writes} writes were checked; {moves}."]
    allowed = "" if rpo_s is None else f" of the {rpo_s:g} s that are allowed"
    parts += [
        f"{each.title} lost {each.commits}, which span {each.ended_s - each.began_s:.3f} s"
        f"{allowed}; {each.snapshot} has them."
        for each in losses
        if each.commits
    ]
    if unexplained:
        parts.append(f"{unexplained} are missing without a snapshot.")
    elif not any(each.commits for each in losses):
        parts.append("None was lost.")
    if any(each.is_failover and each.complete_s is None for each in changes):
        parts.append("A failover stated no recovery point.")
    return " ".join(parts)
