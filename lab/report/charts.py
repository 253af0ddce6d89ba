"""The report's SVG: charts, faults and roles on one time axis. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from math import log10
from typing import Final

from lab.report.figures import Bucket, Figures, highest_values
from lab.report.formatting import format_duration, number, truncate
from lab.report.layout import Label, TimeAxis, logarithmic, place, steps, text_width
from lab.report.markup import Markup, concat, element
from lab.results.result import Regions, Result, Samples, Span

MAX_FAULTS: Final = 100
MAX_INSTANCES: Final = 30
_MAX_SPANS: Final = 400
"""The most role intervals that are drawn, in all instances' rows together."""
_MAX_STALLS: Final = 50
_FONT_SIZE: Final = 14
"""The font size of the charts' labels, in pixels."""
_ROW: Final = 22
_INSTANCE_ROW: Final = 26
_INSTANCE_NAME: Final = 14
_REGION_NAME: Final = 19
"""The most characters in a row's name when it includes the region."""
_COLORS: Final = 6
_MIN_LAG_S: Final = 0.001
_ROLES: Final = frozenset({"writer", "reader", "away", "primary", "secondary"})
"""Roles that have their own CSS class."""


@dataclass(slots=True)
class _Drawing:
    """An SVG under construction, which grows downwards and has a background and a foreground
    layer.
    """

    axis: TimeAxis
    bottom: float = 0
    background: list[Markup] = field(default_factory=list)
    foreground: list[Markup] = field(default_factory=list)


def draw(result: Result, figures: Figures, width: float) -> Markup:
    """Draw a run's charts, faults and roles as an SVG element whose text is readable at `width`."""
    most = _REGION_NAME if result.regions else _INSTANCE_NAME
    names = [truncate(name, most) for name in list(result.roles)[:MAX_INSTANCES]]
    left = max([64.0, *(text_width(name, _FONT_SIZE) + 8 for name in names)])
    axis = TimeAxis(width=width, left=left, right=width - 28, extent_s=figures.extent_s)
    drawing = _Drawing(axis)
    events: list[tuple[Span, Sequence[str]]] = [
        (fault, (f"{index} {truncate(fault.title, 40)}", str(index)))
        for index, fault in enumerate(result.faults[:MAX_FAULTS], 1)
    ]
    events += [
        (span, (f"the writer endpoint still leads to {span.title}", "stale endpoint", "stale"))
        for span in result.stale_endpoint[:MAX_FAULTS]
    ]
    bands = _label_spans(drawing, events, rows=8, css_class="fault")
    if figures.buckets:
        _throughput(drawing, figures)
        if result.capacities_acu:
            _capacity(drawing, result.capacities_acu, figures.buckets)
        _latency(drawing, figures.buckets)
        _errors(drawing, figures)
    if regions := result.regions:
        _lag(drawing, regions, figures)
        _role_rows(drawing, "Regions", regions.roles, [truncate(n, most) for n in regions.roles])
    if names:
        _role_rows(drawing, "Instances", result.roles, names)
    bands(drawing.bottom)
    _time(drawing)
    return element(
        "svg",
        *drawing.background,
        *drawing.foreground,
        element("line", class_="cursor", y1=0, y2=drawing.bottom, visibility="hidden"),
        viewBox=f"0 0 {width:g} {drawing.bottom + 26:g}",
        role="img",
        aria_label=_alt_text(result, figures),
        data_left=str(axis.left),
        data_right=str(axis.right),
        data_buckets=str(figures.extent_s / figures.width_s),
    )


def _alt_text(result: Result, figures: Figures) -> str:
    """A summary of the run's charts as text, for screen readers."""
    stalls = ", ".join(format_duration(each.ended_s - each.began_s) for each in figures.stalls[:5])
    return (
        f"Throughput, latency, errors and roles over {format_duration(figures.extent_s)}. "
        f"Faults: {len(result.faults)}. Stalls: {stalls or 'none'}. See the tables below."
    )


def _label_spans(
    drawing: _Drawing, spans: Sequence[tuple[Span, Sequence[str]]], *, rows: int, css_class: str
) -> Callable[[float], None]:
    """Place the labels of time intervals in rows above the charts.

    Returns a function that draws the labels, and shades the intervals down to a given y coordinate.
    """
    axis, top = drawing.axis, drawing.bottom
    wanted = [(axis.x(span.began_s), axis.x(span.ended_s), texts) for span, texts in spans]
    labels = place(wanted, size=_FONT_SIZE, right=axis.width, rows=rows)
    drawing.bottom += _ROW * max([0, *(label.row + 1 for label in labels if label)])
    start = drawing.bottom

    def shade(bottom: float) -> None:
        for (span, _), label in zip(spans, labels, strict=True):
            drawing.background.append(
                _band(axis, span, _under(top, label, start), bottom, css_class)
            )

    for label in labels:
        if label:
            baseline = _under(top, label, start) - 6
            drawing.foreground.append(
                _text(label.text, label.left, baseline, class_=f"{css_class}-label")
            )
    return shade


def _under(top: float, label: Label | None, otherwise: float) -> float:
    return top + _ROW * (label.row + 1) if label else otherwise


def _band(axis: TimeAxis, span: Span, top: float, bottom: float, css_class: str) -> Markup:
    left = axis.x(span.began_s)
    width = max(axis.x(span.ended_s) - left, 2)
    return concat(
        element("rect", class_=css_class, x=left, y=top, width=width, height=bottom - top),
        element("rect", class_=f"{css_class}-edge", x=left, y=top - 1.5, width=width, height=3),
    )


def _throughput(drawing: _Drawing, figures: Figures) -> None:
    buckets, workloads = figures.buckets, figures.workloads
    _heading(
        drawing,
        "Acknowledged per second",
        [(f"w{index}", name) for index, name in enumerate(workloads)],
    )
    longest = sorted(figures.stalls, key=lambda each: each.began_s - each.ended_s)
    bands = _label_spans(
        drawing,
        [(stall, _stalled(stall, workloads)) for stall in longest[:_MAX_STALLS]],
        rows=3,
        css_class="stall",
    )
    stacks = [list(accumulate(map(bucket.rate, workloads), initial=0.0)) for bucket in buckets]
    marks = steps(max(stack[-1] for stack in stacks), 4)
    y = _scale(drawing, 150, [(mark / marks[-1], number(mark)) for mark in marks])
    for index in range(len(workloads)):
        upper = [y(stack[index + 1] / marks[-1]) for stack in stacks]
        lower = [y(stack[index] / marks[-1]) for stack in stacks]
        drawing.foreground.append(_area(drawing.axis, buckets, upper, lower, f"w{index}"))
    bands(drawing.bottom)


def _stalled(stall: Span, workloads: Sequence[str]) -> Sequence[str]:
    length = format_duration(stall.ended_s - stall.began_s)
    name = f"{truncate(stall.title, 20)} " if len(workloads) > 1 else ""
    return f"{name}stalled {length}", length


def _capacity(
    drawing: _Drawing, capacities: Mapping[str, Samples], buckets: Sequence[Bucket]
) -> None:
    """Draw the chart of the serverless instances' highest capacity in each time bucket."""
    classes = {name: f"w{index % _COLORS}" for index, name in enumerate(capacities)}
    _heading(drawing, "Capacity in ACUs", [(its, name) for name, its in classes.items()])
    lines = {name: highest_values(samples, buckets) for name, samples in capacities.items()}
    marks = steps(max(each or 0 for line in lines.values() for each in line), 4)
    y = _scale(drawing, 130, [(mark / marks[-1], f"{mark:g}") for mark in marks])
    for name, line in lines.items():
        heights = [None if each is None else y(each / marks[-1]) for each in line]
        drawing.foreground.append(_line(drawing.axis, buckets, heights, classes[name]))


def _latency(drawing: _Drawing, buckets: Sequence[Bucket]) -> None:
    _heading(drawing, "Latency", [("p50", "p50"), ("p99", "p99")])
    lines = {
        "p99": [each.p99_s for each in buckets],
        "p50": [each.p50_s for each in buckets],
    }
    known = [max(each, 1e-5) for line in lines.values() for each in line if each is not None]
    _durations(drawing, buckets, lines, known)


def _lag(drawing: _Drawing, regions: Regions, figures: Figures) -> None:
    """Draw the chart of the secondaries' highest lag in each time bucket, and mark the lost
    commits.
    """
    classes = {name: f"w{index}" for index, name in enumerate(regions.lags_s)}
    _heading(drawing, "Replication lag", [(its, name) for name, its in classes.items()])
    lost = [each for each in regions.losses if each.commits]
    labels = [(each, (f"{number(each.commits)} lost", number(each.commits))) for each in lost]
    bands = _label_spans(drawing, labels, rows=3, css_class="stall")
    lines = {
        classes[name]: highest_values(samples, figures.buckets)
        for name, samples in regions.lags_s.items()
    }
    known = [max(each, _MIN_LAG_S) for line in lines.values() for each in line if each is not None]
    _durations(drawing, figures.buckets, lines, known)
    bands(drawing.bottom)


def _durations(
    drawing: _Drawing,
    buckets: Sequence[Bucket],
    lines: Mapping[str, Sequence[float | None]],
    known: Sequence[float],
) -> None:
    """Draw lines of durations, keyed by CSS class, on a logarithmic scale that encloses `known`."""
    marks = logarithmic(min(known, default=0.001), max(known, default=1))

    def part(seconds: float) -> float:
        return log10(max(seconds, marks[0]) / marks[0]) / log10(marks[-1] / marks[0])

    y = _scale(drawing, 130, [(part(mark), format_duration(mark)) for mark in marks])
    for name, line in lines.items():
        heights = [None if each is None else y(part(each)) for each in line]
        drawing.foreground.append(_line(drawing.axis, buckets, heights, name))


def _errors(drawing: _Drawing, figures: Figures) -> None:
    buckets = figures.buckets
    most = max(each.failed + each.unknown for each in buckets)
    if not most:
        _heading(drawing, "No errors", [])
        return
    title = f"Errors per {format_duration(figures.width_s)}"
    _heading(drawing, title, [("failed", "failed"), ("unknown", "unknown")])
    marks = steps(max(most, 2), 2)
    y = _scale(drawing, 64, [(mark / marks[-1], number(mark)) for mark in marks])
    for bucket in buckets:
        left, right = drawing.axis.x(bucket.began_s), drawing.axis.x(bucket.ended_s)
        below = 0
        for name, count in (("failed", bucket.failed), ("unknown", bucket.unknown)):
            if count:
                top, foot = y((below + count) / marks[-1]), y(below / marks[-1])
                width = max(right - left - 0.6, 1)
                drawing.foreground.append(
                    element("rect", class_=name, x=left, y=top, width=width, height=foot - top)
                )
            below += count


def _role_rows(
    drawing: _Drawing, title: str, roles: dict[str, tuple[Span, ...]], names: Sequence[str]
) -> None:
    _heading(drawing, title, [])
    axis, start = drawing.axis, drawing.bottom
    for name, (whole, spans) in zip(names, roles.items(), strict=False):
        top = drawing.bottom
        drawing.foreground.append(
            element("g", element("title", whole), _text(name, 0, top + 17, class_="name"))
        )
        longest = sorted(spans, key=lambda span: span.began_s - span.ended_s)
        shown = longest[: _MAX_SPANS // len(names)]
        drawing.foreground += [_role(axis, span, top) for span in shown]
        drawing.bottom += _INSTANCE_ROW
    _time_grid(drawing, start)
    if len(roles) > len(names):
        drawing.bottom += _INSTANCE_ROW
        rest = f"… and {len(roles) - len(names)} more"
        drawing.foreground.append(_text(rest, 0, drawing.bottom - 9))


def _role(axis: TimeAxis, span: Span, top: float) -> Markup:
    left, right = axis.x(span.began_s), axis.x(span.ended_s)
    css_class = span.title if span.title in _ROLES else "other"
    label = truncate(span.title, 20)
    fits = text_width(label, _FONT_SIZE) + 8 <= right - left
    width = max(right - left - 1, 1)
    return element(
        "g",
        element("title", f"{span.title}, {format_duration(span.ended_s - span.began_s)}"),
        element("rect", x=left, y=top + 2, width=width, height=_INSTANCE_ROW - 5, rx=3),
        _text(label, left + 7, top + 17) if fits else "",
        class_=f"role {css_class}",
    )


def _time(drawing: _Drawing) -> None:
    axis = drawing.axis
    for moment_s, label in axis.ticks():
        x, y = axis.x(moment_s), drawing.bottom + 19
        drawing.foreground.append(_text(label, x, y, text_anchor="middle"))


def _time_grid(drawing: _Drawing, top: float) -> None:
    """Draw vertical grid lines from `top` to the current bottom."""
    for moment_s, _ in drawing.axis.ticks():
        x = drawing.axis.x(moment_s)
        drawing.background.append(
            element("line", class_="grid", x1=x, x2=x, y1=top, y2=drawing.bottom)
        )


def _heading(drawing: _Drawing, title: str, legend: Iterable[tuple[str, str]]) -> None:
    """Draw a title with its legend, which wraps below it if there is no room."""
    keys = [(css_class, truncate(name, 24)) for css_class, name in legend]
    drawing.bottom += 50
    drawing.foreground.append(_text(title, 0, drawing.bottom - 16, class_="heading"))
    x = text_width(title, _FONT_SIZE + 2) + 12
    room = drawing.axis.width
    if x + sum(text_width(name, _FONT_SIZE) + 28 for _, name in keys) > room:
        x = room
    for css_class, name in keys:
        width = text_width(name, _FONT_SIZE) + 28
        if x + width > room:
            x, drawing.bottom = 0, drawing.bottom + _ROW
        y = drawing.bottom - 16
        drawing.foreground.append(
            element("rect", class_=f"key {css_class}", x=x, y=y - 10, width=11, height=11, rx=2)
        )
        drawing.foreground.append(_text(name, x + 16, y))
        x += width


def _scale(
    drawing: _Drawing, height: float, marks: Iterable[tuple[float, str]]
) -> Callable[[float], float]:
    """Reserve a chart area with grid lines. Returns a map from a fraction of its height to y."""
    foot = drawing.bottom + height + 4
    drawing.bottom = foot
    axis = drawing.axis
    _time_grid(drawing, foot - height)
    for part, label in marks:
        y = foot - part * height
        drawing.background.append(
            element("line", class_="grid", x1=axis.left, x2=axis.right, y1=y, y2=y)
        )
        drawing.foreground.append(_text(label, axis.left - 7, y + 4, text_anchor="end"))
    return lambda part: foot - part * height


def _area(
    axis: TimeAxis,
    buckets: Sequence[Bucket],
    upper: Sequence[float],
    lower: Sequence[float],
    css_class: str,
) -> Markup:
    """Build a stepped area between two series. Values are not interpolated between buckets."""
    edges = [(axis.x(each.began_s), axis.x(each.ended_s)) for each in buckets]
    there = [f"{x:.1f},{y:.1f}" for ends, y in zip(edges, upper, strict=True) for x in ends]
    back = [f"{x:.1f},{y:.1f}" for ends, y in zip(edges, lower, strict=True) for x in ends]
    return element("polygon", class_=css_class, points=" ".join([*there, *reversed(back)]))


def _line(
    axis: TimeAxis, buckets: Sequence[Bucket], heights: Sequence[float | None], css_class: str
) -> Markup:
    """Build a chart line with gaps where there is no value. An isolated value is a dot."""
    path, pen = [], "M"
    for bucket, y in zip(buckets, heights, strict=True):
        if y is None:
            pen = "M"
            continue
        x = axis.x((bucket.began_s + bucket.ended_s) / 2)
        path.append(f"{pen}{x:.1f} {y:.1f}" + ("h0" if pen == "M" else ""))
        pen = "L"
    return element("path", class_=f"line {css_class}", d="".join(path))


def _text(text: str, x: float, y: float, **attributes: str) -> Markup:
    return element("text", text, x=x, y=y, **attributes)
