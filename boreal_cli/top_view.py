"""Draws `boreal top`: a chart of the load stacked by wait event, above a table."""

from __future__ import annotations

import itertools
import math
import statistics
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from boreal.client.durations import format_seconds
from boreal.client.insights import OTHER, Report

_CHART_ROWS: Final = 8
_MOST_CHART_ROWS: Final = 16
_LEAST_CHART_ROWS: Final = 3
_OTHER_ROWS: Final = 7
"""The screen rows that the heading, the time axis, the table's heading and blank lines take."""
_AXIS_WIDTH: Final = 7
_BAR_WIDTH: Final = 16
_STATISTICS_WIDTH: Final = 90
"""The least terminal width that has room for the columns of calls, latency and rows."""
_EIGHTHS: Final = " ▁▂▃▄▅▆▇█"
_GAP: Final = "·"
_LIMITED: Final = "A server setting prevents statistics; `boreal logs aws` says which."


class _Mark(NamedTuple):
    """How a wait event is drawn: in its colour, or without colours as its character."""

    colour: str
    character: str


_FIXED: Final = {"CPU": _Mark("green", "█"), OTHER: _Mark("bright_black", "?")}
_MARKS: Final = tuple(
    map(
        _Mark,
        ("red", "blue", "yellow", "magenta", "cyan", "dark_orange", "pink1", "slate_blue1"),
        "▒░#+=xo*",
        strict=False,
    )
)


def printable(text: str) -> str:
    """Users' text on one line, without characters that a terminal would act on."""
    return "".join(each if each.isprintable() else "\ufffd" for each in " ".join(text.split()))


class View:
    """Renders the reports of `boreal top`. A wait event keeps its colour while it is shown."""

    def __init__(self, window_s: int, *, coloured: bool) -> None:
        self._window_s = window_s
        self._coloured = coloured
        self._marks: dict[str, _Mark] = {}

    def page(self, report: Report, width: int, height: int = 0, notice: str = "") -> RenderableType:
        """Render a report as one screen. Without a `height` it is as long as it needs to be."""
        notice = notice or (_LIMITED if report.limited else "")
        heading = [self._heading(report), Text(printable(notice), style="yellow")]
        if report.load is None:
            why = "No samples in this window: the instance is paused, stopped or starting."
            return Group(*heading, Text(why))
        self._assign_marks([each.name for each in report.waits])
        legend = self._legend(report, width)
        rows = _CHART_ROWS
        if height:
            free = height - _OTHER_ROWS - len(legend) - len(report.top) - len(notice) // width
            rows = max(_LEAST_CHART_ROWS, min(_MOST_CHART_ROWS, free))
        chart = self._chart(report, max(1, width - _AXIS_WIDTH - 1), rows)
        ranking = self._table(report, width) if report.top else Text("No session was active.")
        return Group(*heading, *chart, *legend, Text(), ranking)

    def _heading(self, report: Report) -> Text:
        target = report.target
        role = "writer" if target.writer else "reader"
        load = "" if report.load is None else f"{report.load:.2f} active sessions on average, "
        window = f"last {format_seconds(self._window_s)}"
        return Text.assemble((target.instance, "bold"), f" ({role})  {load}{window}", no_wrap=True)

    def _assign_marks(self, names: Sequence[str]) -> None:
        marks = {name: mark for name, mark in self._marks.items() if name in names} | _FIXED
        free = [mark for mark in _MARKS if mark not in marks.values()]
        self._marks = marks | dict(zip((n for n in names if n not in marks), free, strict=False))

    def _cell(self, wait: str, block: str = "█") -> tuple[str, str]:
        mark = self._marks.get(wait, _FIXED[OTHER])
        return (block, mark.colour) if self._coloured else (mark.character, "")

    def _legend(self, report: Report, width: int) -> list[Text]:
        lines = [Text()]
        for wait in report.waits:
            entry = Text.assemble(self._cell(wait.name), f" {printable(wait.name)} {wait.load:.2f}")
            if lines[-1] and len(lines[-1]) + len(entry) + 3 > width:
                lines.append(Text())
            lines[-1] += Text("   " if lines[-1] else "") + entry
        return lines

    def _chart(self, report: Report, columns: int, rows: int) -> Iterator[Text]:
        totals = _resampled(report.points, columns)
        parts = {wait.name: _resampled(wait.points, columns) for wait in report.waits}
        top = max(1, math.ceil(max(total or 0 for total in totals)))
        stacks = [
            {name: (points[column] or 0) * rows / top for name, points in sorted(parts.items())}
            for column in range(columns)
        ]
        for row in reversed(range(rows)):
            label = f"{top:5} ┤" if row == rows - 1 else "│"
            cells = (
                (_GAP if row == 0 else " ", "dim") if total is None else self._stacked(stack, row)
                for total, stack in zip(totals, stacks, strict=True)
            )
            yield Text.assemble((label.rjust(_AXIS_WIDTH), "dim"), *cells, no_wrap=True)
        first, last = (self._time(s) for s in (report.times[0] - report.period_s, report.times[-1]))
        axis = f"{first} ".ljust(columns - len(last) - 1, "─") + f" {last}"
        yield Text("0 └".rjust(_AXIS_WIDTH) + axis, style="dim", no_wrap=True)

    def _stacked(self, heights: Mapping[str, float], row: int) -> tuple[str, str]:
        """The character and style at one row of a stacked bar, whose parts' heights are in rows."""
        filled = min(1.0, sum(heights.values()) - row)
        if filled <= 1e-9:
            return " ", ""
        return self._cell(_part_at(heights, row + filled / 2), _EIGHTHS[max(1, round(filled * 8))])

    def _time(self, unix_s: int) -> str:
        layout = "%H:%M:%S" if self._window_s < 86400 else "%Y-%m-%d %H:%M"
        return datetime.fromtimestamp(unix_s, UTC).astimezone().strftime(layout)

    def _table(self, report: Report, width: int) -> Table:
        statistics_too = report.by == "sql" and width >= _STATISTICS_WIDTH
        headings = ["load", "%", *(["calls/s", "ms/call", "rows/call"] if statistics_too else [])]
        table = Table(box=None, pad_edge=False, header_style="dim", expand=True)
        table.add_column("by wait", width=_BAR_WIDTH, no_wrap=True)
        for heading in headings:
            table.add_column(heading, justify="right", no_wrap=True)
        table.add_column(report.by, ratio=1, no_wrap=True, overflow="ellipsis")
        for row in report.top:
            share = 100 * row.load / (report.load or row.load)
            counters = (row.calls_per_s, row.latency_ms, row.rows_per_call)
            table.add_row(
                self._bar(row.waits, report.top[0].load),
                f"{row.load:.2f}",
                f"{min(share, 100):.0f}",
                *("-" if each is None else f"{each:,.1f}" for each in counters if statistics_too),
                Text(printable(row.label)),
            )
        return table

    def _bar(self, waits: Mapping[str, float], longest: float) -> Text:
        lengths = {name: load * _BAR_WIDTH / longest for name, load in waits.items()}
        total = sum(lengths.values())
        cells = max(1, round(total))
        middles = ((cell + 0.5) * total / cells for cell in range(cells))
        return Text.assemble(*(self._cell(_part_at(lengths, middle)) for middle in middles))


def _part_at(lengths: Mapping[str, float], position: float) -> str:
    """The name of the part that covers `position` when `lengths` are laid end to end."""
    ends = zip(lengths, itertools.accumulate(lengths.values()), strict=True)
    return next((name for name, end in ends if end > position), OTHER)


def _resampled(points: Sequence[float | None], columns: int) -> list[float | None]:
    """Resample points to `columns` values: the mean of each column's points, or None without
    any.
    """
    means: list[float | None] = []
    for column in range(columns):
        start = column * len(points) // columns
        end = max(start + 1, (column + 1) * len(points) // columns)
        values = [point for point in points[start:end] if point is not None]
        means.append(statistics.fmean(values) if values else None)
    return means
