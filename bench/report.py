"""The tables and the JSON file of pgbench measurements."""

from __future__ import annotations

import json
import math
import statistics
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from rich.table import Table

from bench.accounting import Kind
from bench.plan import BASELINE, Cell, SystemName
from bench.runner import Cost, Failure, Measurement, Outcome

_NOISE_SHARE = 0.10
"""The fraction of the machine that other work may use before the report warns."""


def ratio(outcomes: Iterable[Outcome], measurement: Measurement) -> float | None:
    """Return a measurement's tps divided by the baseline's in the same round and load, if there is
    one.
    """
    same = (measurement.round, measurement.cell, BASELINE)
    for other in outcomes:
        if (
            isinstance(other, Measurement)
            and (other.round, other.cell, other.system) == same
            and other.load.summary.tps
        ):
            return measurement.load.summary.tps / other.load.summary.tps
    return None


def median_rounds(outcomes: Iterable[Outcome]) -> list[Outcome]:
    """Return the round with the median tps for each load and system. Failures rank lowest."""
    rounds: dict[tuple[Cell, SystemName], list[Outcome]] = {}
    for outcome in outcomes:
        rounds.setdefault((outcome.cell, outcome.system), []).append(outcome)
    return [sorted(group, key=_tps)[(len(group) - 1) // 2] for group in rounds.values()]


def _tps(outcome: Outcome) -> float:
    return outcome.load.summary.tps if isinstance(outcome, Measurement) else -math.inf


def _ratio_text(outcomes: Sequence[Outcome], cell: Cell, system: SystemName) -> str:
    """The median and the range of the rounds' ratios."""
    rounds = [
        ratio(outcomes, one)
        for one in outcomes
        if isinstance(one, Measurement) and (one.cell, one.system) == (cell, system)
    ]
    return spread(rounds)


def spread(ratios: Iterable[float | None]) -> str:
    """The median of the ratios that exist, with their range if they differ."""
    if not (found := [each for each in ratios if each is not None]):
        return ""
    text = f"{statistics.median(found):.2f}"
    return text if min(found) == max(found) else f"{text} ({min(found):.2f} - {max(found):.2f})"


def load_table(outcomes: Sequence[Outcome], titles: Mapping[SystemName, str]) -> Table:
    """Build the table of the median round's throughput, latency and WAL, with all rounds'
    ratios.
    """
    table = Table(title="pgbench, side by side", title_justify="left", expand=False)
    table.add_column("load", no_wrap=True)
    table.add_column("system", no_wrap=True)
    for heading in ("tps", f"× {BASELINE}", "mean ms", "p50", "p95", "p99",
                    "ack p50", "ack p99", "backlog MiB", "drained s",
                    "WAL B/tx", "shipped B/tx", "CPU ms/tx", "other load"):  # fmt: skip
        table.add_column(heading, justify="right")
    for cell, group in _by_cell(median_rounds(outcomes), titles):
        for outcome in group:
            label = str(cell) if outcome is group[0] else ""
            table.add_row(label, str(outcome.system), *_load_cells(outcomes, outcome))
        table.add_section()
    return table


def cpu_table(outcomes: Sequence[Outcome], titles: Mapping[SystemName, str]) -> Table:
    """Build the table of CPU time per transaction, by kind of process."""
    measured = [outcome for outcome in median_rounds(outcomes) if isinstance(outcome, Measurement)]
    kinds = [kind for kind in Kind if any(kind in one.cost.cpu_s for one in measured)]
    table = Table(
        title="CPU milliseconds per transaction, by kind of process", title_justify="left"
    )
    table.add_column("load", no_wrap=True)
    table.add_column("system", no_wrap=True)
    for heading in (*kinds, "in all", "(pgbench)"):
        table.add_column(heading, justify="right")
    for cell, group in _by_cell(measured, titles):
        for one in group:
            figures = [one.cost.cpu_s.get(kind) for kind in kinds]
            figures += [sum(one.cost.cpu_s.values()), one.load.pgbench_cpu_s]
            table.add_row(
                str(cell) if one is group[0] else "",
                str(one.system),
                *("" if s is None else f"{one.per_transaction(1000 * s):.3f}" for s in figures),
            )
        table.add_section()
    return table


def line(outcome: Outcome) -> str:
    """The progress line for one outcome."""
    where = f"{outcome.cell!s:<26} {outcome.system:<21}"
    if isinstance(outcome, Failure):
        return f"{where} failed: {outcome.reason}"
    return f"{where} {outcome.load.summary.tps:9,.0f} tps   p95 {outcome.load.p95_ms:.2f} ms"


def notes(outcomes: Sequence[Outcome], titles: Mapping[SystemName, str]) -> list[str]:
    """Return the legend and the warnings that are printed below the pgbench tables."""
    lines = [f"{name}: {title}." for name, title in titles.items()]
    lines.append(
        "shipped: WAL bytes sent to all copies together. CPU and WAL are counted until the system "
        "was idle again. other load: share of the machine's CPU used by anything else meanwhile. "
        "ack: ms of an append's ack at the load's end, by the fourth fastest of the six nodes. "
        "backlog: WAL not indexed when the load ended, and the seconds until it was."
    )
    lines += cpu_breakdown(outcomes, titles)
    lines += noise([one.cost for one in outcomes if isinstance(one, Measurement)])
    for outcome in outcomes:
        where = f"{outcome.system}, {outcome.cell}"
        if isinstance(outcome, Failure):
            lines.append(f"FAILED {where}: {outcome.reason}")
            continue
        lines += anomalies(where, outcome.cost)
        if outcome.load.summary.failed:
            lines.append(f"{where}: {outcome.load.summary.failed} transactions failed")
    return lines


def noise(costs: Sequence[Cost]) -> list[str]:
    """Return a warning line if other programs disturbed the measurements."""
    shares = [cost.elsewhere_share for cost in costs]
    noisy = [share for share in shares if share > _NOISE_SHARE]
    if not noisy:
        return []
    text = (
        f"NOISY: during {len(noisy)} of {len(shares)} measurements something else used more than "
        f"{_NOISE_SHARE:.0%} of the machine, up to {max(noisy):.0%}. Ratios are doubtful."
    )
    return [text]


def anomalies(where: str, cost: Cost) -> list[str]:
    """A warning for each anomaly during a measurement."""
    lines, storage = [], cost.storage
    if storage is not None and cost.drain_s is None:
        lines.append(f"NOT DRAINED {where}: the index did not catch up")
    if storage is not None and storage.ack_delay_ms:
        lines.append(
            f"BACK-PRESSURE {where}: acks were held back by {storage.ack_delay_ms:.0f} ms at the "
            "end, because the index lagged"
        )
    if not cost.settled:
        lines.append(f"unsettled {where}: deferred work was still running, and is not counted")
    return lines


def cpu_breakdown(outcomes: Sequence[Outcome], titles: Mapping[SystemName, str]) -> list[str]:
    """Describe, for each of Boreal's loads, where its CPU time goes and what a commit waits for."""
    lines = []
    for cell, group in _by_cell(
        [o for o in median_rounds(outcomes) if isinstance(o, Measurement)], titles
    ):
        whole = {one.system: one for one in group}
        for one in group:
            if one.cost.storage is None:
                continue
            total = sum(one.cost.cpu_s.values()) or math.nan
            shares = sorted(one.cost.cpu_s.items(), key=lambda item: -item[1])
            text = ", ".join(f"{kind} {s / total:.0%}" for kind, s in shares if s > 0.005 * total)
            text = (
                f"{one.system}, {cell}: {one.per_transaction(1000 * total):.2f} ms of CPU for each "
                f"transaction: {text}."
            )
            if one.cost.storage.ack_p50_ms is not None:
                text += (
                    f" Of its p50 of {one.load.p50_ms:.2f} ms the fourth storage node's ack is "
                    f"{one.cost.storage.ack_p50_ms:.2f} ms."
                )
            lines.append(text)
        lines += _cost_of_pages(cell, whole) + _cost_of_endpoint(cell, whole)
    return lines


def _cost_of_pages(cell: Cell, whole: Mapping[SystemName, Measurement]) -> list[str]:
    """The cost of indexing and background work, if both variants were measured."""
    full, bare = whole.get(SystemName.BOREAL), whole.get(SystemName.PAGES_STOPPED)
    if full is None or bare is None or not bare.load.summary.tps:
        return []
    lost = 1 - full.load.summary.tps / bare.load.summary.tps
    text = f"{cell}: indexing and background work cost {lost:.0%} of the transactions"
    with_them, without = full.cost.storage, bare.cost.storage
    if with_them and without and with_them.ack_p99_ms and without.ack_p99_ms:
        text += (
            f"; an ack's p99 is {with_them.ack_p99_ms:.2f} ms with them and "
            f"{without.ack_p99_ms:.2f} ms without"
        )
    return [text + "."]


def _cost_of_endpoint(cell: Cell, whole: Mapping[SystemName, Measurement]) -> list[str]:
    """The cost of the writer endpoint, if direct connections were measured too."""
    through, past = whole.get(SystemName.BOREAL), whole.get(SystemName.DIRECT)
    if through is None or past is None or not past.load.summary.tps:
        return []
    lost = 1 - through.load.summary.tps / past.load.summary.tps
    # Use the mean: pgbench's transaction log, and so the p50, excludes connecting.
    text = (
        f"{cell}: the writer endpoint costs {lost:.1%} of the transactions; one takes "
        f"{through.load.summary.latency_mean_ms:.2f} ms through it and "
        f"{past.load.summary.latency_mean_ms:.2f} ms past it."
    )
    return [text]


def as_json(outcomes: Sequence[Outcome], metadata: Mapping[str, object]) -> str:
    """The JSON document: the run's `metadata`, and the loads' `outcomes`."""
    records = [_record(outcomes, outcome) for outcome in outcomes]
    return json.dumps({**metadata, "outcomes": records}, indent=2, allow_nan=False) + "\n"


def write_json(text: str, path: Path) -> None:
    """Write the file atomically, creating its directory."""
    path.parent.mkdir(parents=True, exist_ok=True)
    scratch = path.with_suffix(".part")
    scratch.write_text(text)
    scratch.rename(path)


def _by_cell[Row: (Measurement, Outcome)](
    outcomes: Iterable[Row], titles: Mapping[SystemName, str]
) -> list[tuple[Cell, list[Row]]]:
    cells: dict[Cell, list[Row]] = {}
    for outcome in outcomes:
        cells.setdefault(outcome.cell, []).append(outcome)
    order = list(titles)
    for group in cells.values():
        group.sort(key=lambda outcome: order.index(outcome.system))
    return list(cells.items())


def _load_cells(outcomes: Sequence[Outcome], outcome: Outcome) -> list[str]:
    if isinstance(outcome, Failure):
        return ["failed"]
    summary, done = outcome.load.summary, outcome.load
    shipped = outcome.cost.shipped_bytes
    return [
        f"{summary.tps:,.0f}",
        _ratio_text(outcomes, outcome.cell, outcome.system),
        f"{summary.latency_mean_ms:.2f}",
        f"{done.p50_ms:.2f}",
        f"{done.p95_ms:.2f}",
        f"{done.p99_ms:.2f}",
        *_storage_cells(outcome),
        f"{outcome.per_transaction(outcome.cost.wal_bytes):,.0f}",
        "" if shipped is None else f"{outcome.per_transaction(shipped):,.0f}",
        f"{outcome.per_transaction(1000 * sum(outcome.cost.cpu_s.values())):.2f}",
        f"{outcome.cost.elsewhere_share:.0%}",
    ]


def _storage_cells(outcome: Measurement) -> list[str]:
    state = outcome.cost.storage
    if state is None:
        return [""] * 4
    acks = (state.ack_p50_ms, state.ack_p99_ms)
    return [
        *("" if ms is None else f"{ms:.2f}" for ms in acks),
        f"{state.backlog_bytes / 2**20:.1f}",
        "never" if outcome.cost.drain_s is None else f"{outcome.cost.drain_s:.1f}",
    ]


def _record(outcomes: Sequence[Outcome], outcome: Outcome) -> dict[str, object]:
    base: dict[str, object] = {
        "round": outcome.round,
        **asdict(outcome.cell),
        "system": outcome.system,
    }
    if isinstance(outcome, Failure):
        return {**base, "failed": outcome.reason}
    done, shipped = outcome.load, outcome.cost.shipped_bytes
    figures = {
        **asdict(done.summary),
        "ratio_to_baseline": ratio(outcomes, outcome),
        "p50_ms": done.p50_ms,
        "p95_ms": done.p95_ms,
        "p99_ms": done.p99_ms,
        "sampled_transactions": done.sampled,
        "wal_bytes_per_transaction": outcome.per_transaction(outcome.cost.wal_bytes),
        "shipped_bytes_per_transaction": (
            None if shipped is None else outcome.per_transaction(shipped)
        ),
        "pgbench_cpu_ms_per_transaction": outcome.per_transaction(1000 * done.pgbench_cpu_s),
        "elsewhere_share": outcome.cost.elsewhere_share,
        "settle_s": outcome.cost.settle_s,
        "settled": outcome.cost.settled,
        "drain_s": outcome.cost.drain_s,
    }
    storage = None if outcome.cost.storage is None else asdict(outcome.cost.storage)
    cpu = {kind: outcome.per_transaction(1000 * s) for kind, s in outcome.cost.cpu_s.items()}
    return {**base, **_finite(figures), "storage": storage, "cpu_ms_per_transaction": _finite(cpu)}


def _finite(figures: Mapping[Any, object]) -> dict[str, object]:
    # JSON has no NaN; a figure that does not exist is null.
    return {
        name: None if isinstance(value, float) and not math.isfinite(value) else value
        for name, value in figures.items()
    }
