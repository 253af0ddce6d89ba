"""Renders a result as an HTML report. Pure, except that it reads its own files on import."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime
from hashlib import sha256
from pathlib import Path
from typing import Final

from lab.report.application_errors import frequent_errors
from lab.report.charts import MAX_FAULTS, draw
from lab.report.figures import Bucket, Figures, figures, highest_values, stall_during
from lab.report.formatting import format_duration, format_time, number, truncate
from lab.report.markup import Markup, concat, element
from lab.results.history import Operation, Outcome, is_command
from lab.results.result import Cause, Fault, Regions, Result, Span, Verdict, VerdictStatus

_STYLE: Final = Markup(Path(__file__).with_name("page.css").read_text("utf-8"))
_SCRIPT: Final = Markup(Path(__file__).with_name("page.js").read_text("utf-8"))
_POLICY: Final = (
    "default-src 'none'; style-src 'unsafe-inline'; "
    f"script-src 'sha256-{b64encode(sha256(_SCRIPT.encode()).digest()).decode()}'"
)
"""The page's Content Security Policy: nothing is fetched, and only its own script runs."""
_WIDTHS: Final = {"wide": 1120, "medium": 700, "narrow": 358}
"""The width in pixels of the drawing for each screen size. Scaled text is unreadable on a phone."""
_MARKS: Final = {VerdictStatus.PASSED: "✓", VerdictStatus.FAILED: "✕", VerdictStatus.VOID: "–"}
_MAX_TEXT: Final = 1000
_MAX_ROLES: Final = 400
_MAX_OUTPUT_ERRORS: Final = 10


def render(result: Result) -> str:
    """Render the page, which stays below a megabyte for any history."""
    result = replace(result, operations=tuple(map(_as_shown, result.operations)))
    found, output = figures(result), result.application_output or ""
    body = element(
        "main",
        _header(result),
        _totals(found, result.regions),
        _cause(result.recovery.cause) if result.recovery and result.recovery.cause else "",
        _drawings(result, found),
        _expectations(result.verdicts),
        _role_changes(result, result.regions) if result.regions else "",
        _faults(result.faults),
        _errors("Client errors", found.errors),
        _errors("The application's errors", frequent_errors(output, _MAX_OUTPUT_ERRORS)),
        _table(found, result) if found.buckets else "",
        _roles("Region", result.regions.roles) if result.regions else "",
        _roles("Instance", result.roles) if result.roles else "",
    )
    head = element(
        "head",
        element("meta", charset="utf-8"),
        element("meta", http_equiv="Content-Security-Policy", content=_POLICY),
        element("meta", name="viewport", content="width=device-width, initial-scale=1"),
        element("title", f"{_text(result.name)}: {result.holds}"),
        element("style", _STYLE),
    )
    page = element("html", head, element("body", body, element("script", _SCRIPT)), lang="en")
    return f"<!doctype html>\n{page}\n"


def _as_shown(operation: Operation) -> Operation:
    """Return an operation as the report shows it: a command of unknown outcome counts as failed."""
    has_failed = is_command(operation) and operation.outcome is Outcome.UNKNOWN
    return replace(operation, outcome=Outcome.FAILED) if has_failed else operation


def _text(text: str) -> str:
    return truncate(text, _MAX_TEXT)


def _header(result: Result) -> Markup:
    return element(
        "header",
        element("p", "Boreal Lab · fault-injection experiment", class_="eyebrow"),
        element("h1", _text(result.name)),
        element("p", _text(result.description), class_="description"),
        element("p", _badge(result.holds), " ", _overall(result), class_="overall"),
        element(
            "p",
            f"Began {_began(result.began_at)} · lasted {format_duration(result.duration_s)} · "
            f"seed {result.seed}",
            class_="facts",
        ),
        element(
            "div",
            element(
                "code",
                result.command,
                id="command",
                tabindex="0",
                aria_label="Command to repeat the run",
            ),
            element("button", "Copy", id="copy", type="button", hidden=True),
            class_="command",
        ),
    )


def _began(at: str) -> str:
    try:
        return f"{datetime.fromisoformat(at):%Y-%m-%d %H:%M:%S %Z}"
    except ValueError:
        return _text(at)


def _badge(holds: VerdictStatus) -> Markup:
    return element("strong", f"{_MARKS[holds]} {holds}", class_=f"badge {holds}")


def _overall(result: Result) -> str:
    expected = len(result.verdicts)
    held = sum(verdict.holds is VerdictStatus.PASSED for verdict in result.verdicts)
    return f"{held} of {expected} expectations held" if expected else "Nothing was expected"


def _totals(found: Figures, regions: Regions | None) -> Markup:
    total = found.total
    longest = max((each.ended_s - each.began_s for each in found.stalls), default=None)
    acknowledged = sum(total.acknowledged.values())
    shown = {
        "acknowledged": number(acknowledged),
        "per second": number(acknowledged / found.extent_s),
        "failed": number(total.failed),
        "unknown": number(total.unknown),
        "p50": _latency(total.p50_s),
        "p99": _latency(total.p99_s),
        "longest stall": "none" if longest is None else format_duration(longest),
    }
    if regions and regions.losses:
        shown["lost by failover"] = number(sum(each.commits for each in regions.losses))
    return element(
        "dl",
        *(
            element("div", element("dt", name), element("dd", value))
            for name, value in shown.items()
        ),
        class_="totals",
    )


def _latency(seconds: float | None) -> str:
    return "–" if seconds is None else format_duration(seconds)


def _drawings(result: Result, found: Figures) -> Markup:
    return element(
        "section",
        element("h2", "Timeline"),
        "" if found.buckets else element("p", "The history has no operations.", class_="none"),
        element(
            "figure",
            *(
                element("div", draw(result, found, width), class_=name)
                for name, width in _WIDTHS.items()
            ),
            element("div", id="tooltip", hidden=True),
            element("input", id="moment", type="range", min="0", aria_label="Moment", hidden=True),
        ),
    )


def _cause(cause: Cause) -> Markup:
    return element(
        "section",
        element("h2", f"Cause: {cause.title}"),
        element("p", cause.remedy),
        element("ul", *(element("li", each) for each in cause.settings)),
        element("p", "See ", element("code", cause.manual), "."),
    )


def _expectations(verdicts: Sequence[Verdict]) -> Markup:
    if not verdicts:
        return Markup()
    return element(
        "section",
        element("h2", "Expectations"),
        element("ul", *map(_verdict, verdicts), class_="verdicts"),
    )


def _verdict(verdict: Verdict) -> Markup:
    evidence = [element("li", _text(each)) for each in verdict.evidence]
    return element(
        "li",
        _badge(verdict.holds),
        element(
            "div",
            element("h3", _text(verdict.expectation)),
            element("p", _text(verdict.summary)),
            element("ol", *evidence, class_="evidence") if evidence else "",
        ),
    )


def _faults(faults: Sequence[Fault]) -> Markup:
    return _table_section(
        "Faults",
        ("", "Fault", "Targets", "From", "For"),
        (
            (
                str(index),
                truncate(fault.title, 200),
                truncate(", ".join(fault.hit), 200) or "no target was available",
                format_time(fault.began_s),
                _length(fault),
            )
            for index, fault in enumerate(faults[:MAX_FAULTS], 1)
        ),
        more=len(faults) - MAX_FAULTS,
    )


def _role_changes(result: Result, regions: Regions) -> Markup:
    losses = {each.failover_s: each for each in regions.losses}
    rows = []
    for change in regions.changes[:MAX_FAULTS]:
        loss = losses.get(change.began_s) if change.is_failover else None
        rows.append(
            (
                format_time(change.began_s),
                "failover" if change.is_failover else "switchover",
                f"{change.former} → {change.new}",
                format_duration(change.ended_s - change.began_s),
                _latency(stall_during(result.operations, change.began_s, change.ended_s)),
                "–" if change.complete_s is None else format_time(change.complete_s),
                f"{number(loss.commits)} in {_length(loss)}" if loss else "–",
                _text(loss.snapshot) if loss and loss.snapshot else "–",
            )
        )
    names = ("At", "Kind", "Primary", "Took", "Stall", "Complete until", "Lost", "Snapshot")
    return _table_section("Role changes", names, rows, more=len(regions.changes) - MAX_FAULTS)


def _errors(title: str, errors: Sequence[tuple[str, int]]) -> Markup:
    rows = ((number(count), _text(error) or "(no message)") for error, count in errors)
    return _table_section(title, ("Times", "Error"), rows)


def _table_section(
    title: str, names: Sequence[str], rows: Iterable[Sequence[str]], more: int = 0
) -> Markup:
    written = _rows(rows)
    if not written:
        return Markup()
    rest = element("p", f"… and {more} more") if more > 0 else ""
    return element("section", element("h2", title), _html_table(names, written), rest)


def _table(found: Figures, result: Result) -> Markup:
    """The charts' data as a table, for screen readers and for the tooltip script."""
    names = ("Time", *(f"{name}, per second" for name in found.workloads))
    faults = result.faults[:MAX_FAULTS]
    samples = result.regions.lags_s if result.regions else {}
    acus = [highest_values(each, found.buckets) for each in result.capacities_acu.values()]
    lags = [highest_values(each, found.buckets) for each in samples.values()]
    rows = (
        (
            *_row(bucket, found.workloads, faults),
            *(_latency(line[index]) for line in lags),
            *("–" if line[index] is None else f"{line[index]:g}" for line in acus),
        )
        for index, bucket in enumerate(found.buckets)
    )
    others = [f"Lag of {name}" for name in samples]
    others += [f"ACUs of {name}" for name in result.capacities_acu]
    return element(
        "details",
        element("summary", "The charts as a table"),
        _html_table(
            (*map(_text, names), "p50", "p99", "Failed", "Unknown", "Faults", *others),
            _rows(rows),
        ),
        id="figures",
    )


def _roles(of: str, roles: dict[str, tuple[Span, ...]]) -> Markup:
    rows = [
        (truncate(name, 60), truncate(span.title, 60), format_time(span.began_s), _length(span))
        for name, spans in roles.items()
        for span in spans
    ]
    return element(
        "details",
        element("summary", f"The roles of {of.lower()}s as a table"),
        _html_table((of, "Role", "From", "For"), _rows(rows[:_MAX_ROLES])),
    )


def _length(span: Span) -> str:
    return format_duration(span.ended_s - span.began_s)


def _row(bucket: Bucket, workloads: Sequence[str], faults: Sequence[Fault]) -> Sequence[str]:
    under_way = (
        str(index)
        for index, fault in enumerate(faults, 1)
        if fault.began_s < bucket.ended_s and bucket.began_s < fault.ended_s
    )
    return (
        format_time(bucket.began_s),
        *(number(bucket.rate(name)) for name in workloads),
        _latency(bucket.p50_s),
        _latency(bucket.p99_s),
        number(bucket.failed),
        number(bucket.unknown),
        ", ".join(under_way) or "–",
    )


def _html_table(names: Iterable[str], rows: Markup) -> Markup:
    head = element("tr", *(element("th", name, scope="col") for name in names))
    table = element("table", element("thead", head), element("tbody", rows))
    return element("div", table, class_="table")


def _rows(rows: Iterable[Sequence[str]]) -> Markup:
    return concat(*(element("tr", *(element("td", cell) for cell in row)) for row in rows))
