"""The goals, their floors, and how the figures compare. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median
from typing import Any

from rich.table import Table

from bench import report
from bench.goals.plan import Part
from bench.goals.replicas import LAG_RATE
from bench.goals.run import BOREAL, STOCK
from bench.plan import Script, SystemName
from bench.runner import Measurement, Outcome

Figures = Mapping[str, Mapping[str, Any]]
"""By part and system."""

_THROUGHPUT = {"2": 0.9, "15": 0.5}
"""By the number of readers. The floor is stock's ratio in the same run."""
_LAG_MS = {"2": (20, 100), "15": (50, 250)}
_IDLE_PERCENT = {15: (10, 25)}
_COMMITS = {1: (2.0, 1.6), 16: (2.4, 2.1), 64: (2.0, 1.8)}
"""By the number of clients."""
_NONE = (None, None)
_MIN_RATE_SHARE = 0.95


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """A figure with its goal, and the floor that it must reach in any case."""

    what: str
    result: float
    goal: float | None = None
    floor: float | None = None
    stock: float | None = None
    more_is_better: bool = False
    note: str = ""
    valid: bool = True
    """False if the measurement's conditions were not met; `note` says which."""

    @property
    def verdict(self) -> str:
        """Which of the two the result reaches; empty if the figure has neither."""
        if not self.valid:
            return "NOT VALID"
        if self.floor is not None and not self._reaches(self.floor):
            return "BELOW THE FLOOR"
        if self.goal is not None and self._reaches(self.goal):
            return "goal"
        if self.floor is not None:
            return "floor"
        return "" if self.goal is None else "below the goal"

    def _reaches(self, bound: float) -> bool:
        return self.result >= bound if self.more_is_better else self.result <= bound


def rows(figures: Figures, outcomes: Sequence[Outcome]) -> list[Row]:
    """A row for each figure of Boreal that was measured."""
    found: list[Row] = []
    for part, make in (
        (Part.READERS, _throughput),
        (Part.LAG, _lag),
        (Part.IDLE, _idle),
        (Part.STORAGE, _storage),
        (Part.RANDOM, _random),
        (Part.CLONE, _clone),
    ):
        if BOREAL in (its := figures.get(part, {})):
            found += make(its[BOREAL], its.get(STOCK))
    return [*found, *_commits(outcomes)]


def _throughput(ours: Any, stock: Any) -> Iterator[Row]:
    for count, ratio in ours["ratio"].items():
        behind_s = max(
            each["catch_up_s"] for each in ours["turns"] if str(each["readers"]) == count
        )
        yield Row(
            what=f"writer's throughput with {count} cold readers, ×",
            result=ratio,
            goal=_THROUGHPUT.get(count),
            floor=stock and stock["ratio"][count],
            stock=stock and stock["ratio"][count],
            more_is_better=True,
            note=f"{report.spread(ours['ratios'][count])}; caught up within {behind_s:.1f} s",
        )


def _lag(ours: Any, stock: Any) -> Iterator[Row]:
    for count in sorted(ours, key=int):
        its, (goal, floor) = ours[count], _LAG_MS.get(count, _NONE)
        tps, unseen = its["written"]["tps"], sum(its["unseen"].values())
        yield Row(
            what=f"lag p99 of {count} readers at {LAG_RATE} commits a second, ms",
            result=its["overall"]["p99_ms"],
            goal=goal,
            floor=floor,
            stock=stock and stock[count]["overall"]["p99_ms"],
            note=f"p50 {its['overall']['p50_ms']:.1f}; {tps:.0f} a second; {unseen} never shown",
            valid=tps >= _MIN_RATE_SHARE * LAG_RATE and not unseen,
        )


def _idle(ours: Any, stock: Any) -> Iterator[Row]:
    goal, floor = _IDLE_PERCENT.get(ours["readers"], _NONE)
    yield Row(
        what=f"CPU that {ours['readers']} idle readers add, % of a core",
        result=ours["added_percent"],
        goal=goal,
        floor=floor,
        stock=stock and stock["added_percent"],
    )


def _storage(ours: Any, stock: Any) -> Iterator[Row]:
    yield Row(
        what="page process's CPU for each GB loaded, s a node",
        result=ours["page_cpu_s_per_gb"],
        goal=4,
        floor=10,
        note=f"{'quiet' if ours['quiet'] else 'not quiet'} after {ours['quiet_after_s']:.0f} s",
        valid=ours["quiet"],
    )
    yield _stored("pgbench", ours, goal=0.2, floor=0.4)
    yield Row(
        what=f"load of {ours['database_bytes'] / 2**20:,.0f} MiB, s",
        result=ours["load_s"],
        stock=stock and stock["load_s"],
    )
    yield Row(
        what="the directory after it, MiB",
        result=_mib(ours["disk_bytes"]),
        stock=stock and _mib(stock["disk_bytes"]),
        note=f"{_mib(ours['empty_disk_bytes']):,.0f} when new; stock has one copy",
    )
    for part, size_bytes in ours["disk_bytes"].items():
        yield Row(what=f"  {part}", result=size_bytes / 2**20)


def _mib(parts: Mapping[str, int]) -> float:
    return sum(parts.values()) / 2**20


def _random(ours: Any, _stock: Any) -> Iterator[Row]:
    yield _stored("random data", ours, goal=1.05, floor=1.15)


def _stored(data: str, ours: Any, *, goal: float, floor: float) -> Row:
    return Row(
        what=f"stored pages against the database, {data}, ×",
        result=ours["pages_ratio"],
        goal=goal,
        floor=floor,
        note="" if ours["quiet"] else "the page processes were not quiet",
        valid=ours["quiet"],
    )


def _clone(ours: Any, _stock: Any) -> Iterator[Row]:
    yield Row(
        what="a clone's first scan against a new reader's, ×",
        result=ours["ratio"],
        goal=1.0,
        floor=1.3,
        note=f"{median(ours['clone_s']):.2f} s and {median(ours['reader_s']):.2f} s",
    )


def _commits(outcomes: Sequence[Outcome]) -> Iterator[Row]:
    for system, way in ((SystemName.BOREAL, ""), (SystemName.TCP, ", TCP with TLS")):
        by_clients: dict[int, list[float]] = {}
        for one in outcomes:
            wanted = (one.system, one.cell.script) == (system, Script.SIMPLE_UPDATE)
            if wanted and isinstance(one, Measurement) and (ratio := report.ratio(outcomes, one)):
                by_clients.setdefault(one.cell.clients, []).append(ratio)
        for clients, ratios in by_clients.items():
            goal, floor = _NONE if way else _COMMITS.get(clients, _NONE)
            yield Row(
                what=f"-N against the stock quorum, {clients} clients{way}, ×",
                result=median(ratios),
                goal=goal,
                floor=floor,
                more_is_better=True,
                note=report.spread(ratios),
            )


def goals_table(found: Sequence[Row], title: str = "Goals") -> Table:
    """The rows, for a terminal."""
    table = Table(title=title, title_justify="left")
    table.add_column("")
    for heading in ("goal", "floor", "result", "stock"):
        table.add_column(heading, justify="right")
    table.add_column("reaches")
    table.add_column("")
    for row in found:
        numbers = map(_number, (row.goal, row.floor, row.result, row.stock))
        table.add_row(row.what, *numbers, row.verdict, row.note)
    return table


def _number(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
