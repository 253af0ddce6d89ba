"""Goal: the table of bulk work says how Boreal compares, and what failed. Method: outcomes made by
hand.
"""

from __future__ import annotations

import json

import pytest
from rich.console import Console

from bench import bulk_report
from bench.accounting import Kind
from bench.plan import BulkTask, SystemName
from bench.runner import BulkFailure, BulkMeasurement, BulkOutcome, Cost

TITLES = {SystemName.BOREAL: "ours", SystemName.QUORUM: "the peer", SystemName.DIRECT: "a mode"}


def done(
    system: SystemName, took_s: float, number: int = 1, chore: BulkTask = BulkTask.COPY
) -> BulkMeasurement:
    cost = Cost(
        wal_bytes=7 << 20,
        shipped_bytes=None,
        cpu_s={Kind.BACKENDS: 0.5},
        elsewhere_share=0.4,
        settle_s=0.1,
        settled=True,
        storage=None,
        drain_s=1.25 if system is SystemName.BOREAL else None,
    )
    return BulkMeasurement(round=number, chore=chore, system=system, took_s=took_s, cost=cost)


OUTCOMES: list[BulkOutcome] = [
    done(SystemName.BOREAL, 2),
    done(SystemName.QUORUM, 3),
    done(SystemName.QUORUM, 8, number=2),
    done(SystemName.BOREAL, 4, number=2),
    BulkFailure(round=1, chore=BulkTask.VACUUM, system=SystemName.BOREAL, reason="it broke"),
    done(SystemName.QUORUM, 1, chore=BulkTask.VACUUM),
]


def rendered(outcomes: list[BulkOutcome]) -> list[str]:
    console = Console(width=200)
    with console.capture() as capture:
        console.print(bulk_report.bulk_table(outcomes, 5000))
    return capture.get().splitlines()


def test_speeds_are_to_the_peer_in_the_same_round() -> None:
    (copied,) = (text for text in rendered(OUTCOMES) if "COPY" in text)
    for figure in ("3.00", "5.50", "1.75 (1.50 - 2.00)", "7.00", "1.25"):
        assert figure in copied


def test_a_failure_is_reported_with_the_rest() -> None:
    (vacuumed,) = (text for text in rendered(OUTCOMES) if "VACUUM" in text)
    assert "failed" in vacuumed
    assert "1.00" in vacuumed
    notes = "\n".join(bulk_report.notes(OUTCOMES, TITLES))
    assert "FAILED boreal, VACUUM: it broke" in notes
    assert "40%" in notes
    assert "a mode" not in notes
    assert "it broke" in bulk_report.line(OUTCOMES[4])


def test_a_system_alone_has_no_speeds() -> None:
    assert not any("×" in text for text in rendered([done(SystemName.QUORUM, 3)]))


def test_records_are_json() -> None:
    first = json.loads(json.dumps(bulk_report.records(OUTCOMES)))[0]
    assert first["speed_to_stock-quorum"] == pytest.approx(1.5)
    assert first["speed_to_stock-alone"] is None
    assert first["cost"]["wal_bytes"] == 7 << 20
