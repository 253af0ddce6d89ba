"""Histories for checker tests: hand-written, or from a small model of each isolation level."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Any

from lab.results.history import Operation, Outcome

OK, FAILED, UNKNOWN = Outcome.OK, Outcome.FAILED, Outcome.UNKNOWN
LEVELS = ("read committed", "repeatable read", "serializable")


def operation(
    *steps: tuple[Any, ...],
    client: int = 1,
    asked_s: float = 0.0,
    ended_s: float | None = None,
    outcome: Outcome = OK,
    instance: str = "db-1",
) -> Operation:
    """One of a workload "w"; without an end, it took 0.1 s."""
    return Operation(
        workload="w",
        client=client,
        asked_s=asked_s,
        ended_s=asked_s + 0.1 if ended_s is None else ended_s,
        outcome=outcome,
        steps=steps,
        instance=instance,
    )


@dataclass
class _Client:
    """One of the database's; its transaction goes on step by step."""

    number: int
    steps: list[tuple[Any, ...]] = field(default_factory=list)
    left: int = 0
    snapshot: dict[int, list[int]] = field(default_factory=dict)
    own: dict[int, list[int]] = field(default_factory=dict)


def simulated(seed: int, level: str, clients: int = 5, transactions: int = 150) -> list[Operation]:
    """What list-append clients see of a database that keeps the promise of a level, no more.

    "read committed" reads what is committed at that moment; "repeatable read" reads what was when
    it began. Both let one transaction append to a key at a time; the latter refuses whoever did not
    see the newest list. With one client either is serial.
    """
    random, values = Random(seed), count(1)
    committed: dict[int, list[int]] = {}
    running = [_Client(number) for number in range(clients)]
    history: list[Operation] = []
    while len(history) < transactions:
        client = random.choice(running)
        if not client.steps:
            client.steps, client.left = [("isolation", level)], random.randint(1, 4)
            client.snapshot, client.own = dict(committed), {}
        key = len(history) // 50 * 4 + random.randrange(4)
        seen = committed if level == "read committed" else client.snapshot
        if random.random() < 0.5:
            values_seen = seen.get(key, []) + client.own.get(key, [])
            client.steps.append(("r", key, values_seen or None))
        else:
            value = next(values)
            client.steps.append(("append", key, value))
            if any(key in other.own for other in running if other is not client) or (
                seen.get(key) != committed.get(key)
            ):
                _end(history, client, FAILED)
                continue
            client.own.setdefault(key, []).append(value)
        client.left -= 1
        if not client.left:
            stale = any(seen.get(key) != committed.get(key) for key in client.own)
            outcome = FAILED if stale else random.choices([OK, UNKNOWN], [9, 1])[0]
            if outcome is OK or (outcome is UNKNOWN and random.random() < 0.5):
                for key, own in client.own.items():
                    committed[key] = committed.get(key, []) + own
            _end(history, client, outcome)
    return [*history, operation(("end",), *(("r", *item) for item in committed.items()), client=-1)]


def _end(history: list[Operation], client: _Client, outcome: Outcome) -> None:
    history.append(operation(*client.steps, client=client.number, outcome=outcome))
    client.steps, client.own = [], {}


def names(evidence: Sequence[str]) -> set[str]:
    """Of the anomalies that a verdict shows."""
    return {each.partition(":")[0] for each in evidence}
