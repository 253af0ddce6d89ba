"""A realistic, seeded result: steady load, a writer killed, a zone lost, an anomaly."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from lab.results.history import Operation, Outcome
from lab.results.result import Fault, Result, Span, Verdict, VerdictStatus

KILLED_S, PROMOTED_S, BACK_S = 1 / 3, 2.0, 6.0
"""When, as a part of the run, the writer dies; how long later there is another; it is a reader."""
LOST_S, FOUND_S = 0.6, 0.8


def example(*, duration_s: float = 120, clients: int = 12, seed: int = 7) -> Result:
    """Clients ask one thing after the other, so a slow cluster is asked less."""
    random = Random(seed)
    killed_s, lost_s, found_s = (duration_s * part for part in (KILLED_S, LOST_S, FOUND_S))
    promoted_s = killed_s + PROMOTED_S

    def status(client: int, workload: str) -> Iterator[Operation]:
        now_s = random.random() / 10
        while now_s < duration_s:
            took_s = random.lognormvariate(-4.6 if workload == "bank" else -5.3, 0.45)
            took_s *= 1.8 if lost_s < now_s < found_s else 1
            outcome, error = Outcome.OK, ""
            if workload == "bank" and now_s + took_s > killed_s and now_s < promoted_s:
                dying = now_s < killed_s
                outcome = Outcome.UNKNOWN if dying else Outcome.FAILED
                error = "server closed the connection" if dying else "connection refused"
                took_s = 0.25
                if client % 4 < 3:  # Its driver waits for another writer.
                    outcome, error = Outcome.OK, ""
                    took_s = promoted_s - now_s + random.random() / 5
            yield Operation(
                workload=workload,
                client=client,
                asked_s=now_s,
                ended_s=now_s + took_s,
                outcome=outcome,
                steps=(),
                instance="db-1" if now_s < killed_s else "db-2",
                error=error,
            )
            now_s += took_s + random.expovariate(40)

    def span(title: str, began_s: float, ended_s: float) -> Span:
        return Span(title=title, began_s=began_s, ended_s=ended_s)

    operations = [
        each
        for client in range(clients)
        for each in status(client, "lookups" if client % 3 == 0 else "bank")
    ]
    return Result(
        name="Kill the writer, then lose a zone",
        description="Transfers between accounts go on while the writer is killed and, later, all "
        "that runs in zone b is gone.",
        seed=seed,
        command=f"boreal lab run experiments/writer-and-zone.yaml --seed {seed}",
        began_at="2026-12-24T16:02:11+00:00",
        duration_s=duration_s,
        operations=tuple(sorted(operations, key=lambda each: each.ended_s)),
        faults=(
            Fault(
                title="kill the writer",
                began_s=killed_s,
                ended_s=killed_s + BACK_S,
                hit=("db-1",),
            ),
            Fault(
                title="slow disk",
                began_s=killed_s + 3,
                ended_s=killed_s + 9,
                hit=("sn-5",),
            ),
            Fault(
                title="lose zone b",
                began_s=lost_s,
                ended_s=found_s,
                hit=("db-3", "sn-3", "sn-4"),
            ),
        ),
        roles={
            "db-1": (
                span("writer", 0, killed_s),
                span("away", killed_s, killed_s + BACK_S),
                span("reader", killed_s + BACK_S, duration_s),
            ),
            "db-2": (
                span("reader", 0, promoted_s),
                span("writer", promoted_s, duration_s),
            ),
            "db-3": (
                span("reader", 0, lost_s),
                span("away", lost_s, found_s),
                span("reader", found_s, duration_s),
            ),
        },
        verdicts=(
            Verdict(
                expectation="no acknowledged transfer is lost",
                holds=VerdictStatus.PASSED,
                summary="All 31,204 acknowledged transfers are there.",
            ),
            Verdict(
                expectation="reads are never older than 100 ms",
                holds=VerdictStatus.FAILED,
                summary="2 of 18,377 reads missed a transfer acknowledged more than 100 ms before.",
                evidence=(
                    "client 3 read account 17 = 940 at 74.212 s; 915 was acknowledged at 74.058 s",
                    "client 9 read account 4 = 1,022 at 74.230 s; 987 was acknowledged at 74.101 s",
                ),
            ),
            Verdict(
                expectation="no stall is longer than 5 s",
                holds=VerdictStatus.PASSED,
                summary="The longest of 1 stall lasted 2.0 s.",
            ),
            Verdict(
                expectation="a backtrack loses nothing before its moment",
                holds=VerdictStatus.VOID,
                summary="Nobody backtracked.",
            ),
        ),
    )
