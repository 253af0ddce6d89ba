"""A result as one page of HTML. Pure, but for the style sheet and the script beside it."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Sequence
from datetime import datetime
from hashlib import sha256
from pathlib import Path
from typing import Final

from lab.report.charts import MOST_FAULTS, draw
from lab.report.figures import Bucket, Figures, figures
from lab.report.markup import Markup, element, together
from lab.report.words import lasting, moment, number, shortened
from lab.result import Fault, Result, Span, Verdict, VerdictStatus

_STYLE: Final = Markup(Path(__file__).with_name("page.css").read_text("utf-8"))
_SCRIPT: Final = Markup(Path(__file__).with_name("page.js").read_text("utf-8"))
_POLICY: Final = (
    "default-src 'none'; style-src 'unsafe-inline'; "
    f"script-src 'sha256-{b64encode(sha256(_SCRIPT.encode()).digest()).decode()}'"
)
"""Nothing is fetched, and no script runs but the page's own."""
_WIDTHS: Final = {"wide": 1120, "medium": 700, "narrow": 358}
"""The drawing is made for each, since text that shrinks with it could not be read on a phone."""
_MARKS: Final = {VerdictStatus.PASSED: "✓", VerdictStatus.FAILED: "✕", VerdictStatus.VOID: "–"}
_LONGEST_TEXT: Final = 1000
_MOST_ROLES: Final = 400


def render(result: Result) -> str:
    """The page. However much happened, it stays below a megabyte."""
    found = figures(result)
    body = element(
        "main",
        _header(result),
        _totals(found),
        _drawings(result, found),
        _expectations(result.verdicts),
        _faults(result.faults),
        _errors(found.errors),
        _table(found, result.faults[:MOST_FAULTS]) if found.buckets else "",
        _roles(result.roles) if result.roles else "",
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


def _text(text: str) -> str:
    return shortened(text, _LONGEST_TEXT)


def _header(result: Result) -> Markup:
    return element(
        "header",
        element("p", "Boreal Lab · fault-injection experiment", class_="eyebrow"),
        element("h1", _text(result.name)),
        element("p", _text(result.description), class_="description"),
        element("p", _badge(result.holds), " ", _overall(result), class_="overall"),
        element(
            "p",
            f"Began {_began(result.began_at)} · lasted {lasting(result.duration_s)} · "
            f"seed {result.seed}",
            class_="facts",
        ),
        element(
            "div",
            element("code", result.command, id="command", tabindex="0", aria_label="To repeat it"),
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


def _totals(found: Figures) -> Markup:
    total = found.total
    longest = max((each.ended_s - each.began_s for each in found.stalls), default=None)
    acknowledged = sum(total.acknowledged.values())
    shown = {
        "acknowledged": number(acknowledged),
        "a second": number(acknowledged / found.extent_s),
        "failed": number(total.failed),
        "unknown": number(total.unknown),
        "p50": _latency(total.p50_s),
        "p99": _latency(total.p99_s),
        "longest stall": "none" if longest is None else lasting(longest),
    }
    return element(
        "dl",
        *(
            element("div", element("dt", name), element("dd", value))
            for name, value in shown.items()
        ),
        class_="totals",
    )


def _latency(seconds: float | None) -> str:
    return "–" if seconds is None else lasting(seconds)


def _drawings(result: Result, found: Figures) -> Markup:
    return element(
        "section",
        element("h2", "What happened"),
        ""
        if found.buckets
        else element("p", "No client asked for anything: there are no operations.", class_="none"),
        element(
            "figure",
            *(
                element("div", draw(result, found, width), class_=name)
                for name, width in _WIDTHS.items()
            ),
            element("div", id="told", hidden=True),
            element("input", id="moment", type="range", min="0", aria_label="Moment", hidden=True),
        ),
    )


def _expectations(verdicts: Sequence[Verdict]) -> Markup:
    if not verdicts:
        return Markup()
    return element(
        "section",
        element("h2", "What had to hold"),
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
    return _listed(
        "What was done",
        ("", "Fault", "To", "From", "For"),
        (
            (
                str(index),
                shortened(fault.title, 200),
                shortened(", ".join(fault.hit), 200) or "nobody: there was none to be hit",
                moment(fault.began_s),
                _length(fault),
            )
            for index, fault in enumerate(faults[:MOST_FAULTS], 1)
        ),
        more=len(faults) - MOST_FAULTS,
    )


def _errors(errors: Sequence[tuple[str, int]]) -> Markup:
    rows = ((number(count), _text(error) or "(no message)") for error, count in errors)
    return _listed("What clients were told", ("Times", "Error"), rows)


def _listed(
    title: str, names: Sequence[str], rows: Iterable[Sequence[str]], more: int = 0
) -> Markup:
    written = _rows(rows)
    if not written:
        return Markup()
    rest = element("p", f"… and {more} more") if more > 0 else ""
    return element("section", element("h2", title), _tabled(names, written), rest)


def _table(found: Figures, faults: Sequence[Fault]) -> Markup:
    """What the drawing shows, for those who cannot see it; the script reads it out too."""
    names = ("Time", *(f"{name}, a second" for name in found.workloads))
    return element(
        "details",
        element("summary", "The charts as a table"),
        _tabled(
            (*map(_text, names), "p50", "p99", "Failed", "Unknown", "Faults"),
            _rows(_row(each, found.workloads, faults) for each in found.buckets),
        ),
        id="figures",
    )


def _roles(roles: dict[str, tuple[Span, ...]]) -> Markup:
    rows = [
        (shortened(name, 60), shortened(span.title, 60), moment(span.began_s), _length(span))
        for name, spans in roles.items()
        for span in spans
    ]
    return element(
        "details",
        element("summary", "The roles of instances as a table"),
        _tabled(("Instance", "Role", "From", "For"), _rows(rows[:_MOST_ROLES])),
    )


def _length(span: Span) -> str:
    return lasting(span.ended_s - span.began_s)


def _row(bucket: Bucket, workloads: Sequence[str], faults: Sequence[Fault]) -> Sequence[str]:
    under_way = (
        str(index)
        for index, fault in enumerate(faults, 1)
        if fault.began_s < bucket.ended_s and bucket.began_s < fault.ended_s
    )
    return (
        moment(bucket.began_s),
        *(number(bucket.rate(name)) for name in workloads),
        _latency(bucket.p50_s),
        _latency(bucket.p99_s),
        number(bucket.failed),
        number(bucket.unknown),
        ", ".join(under_way) or "–",
    )


def _tabled(names: Iterable[str], rows: Markup) -> Markup:
    head = element("tr", *(element("th", name, scope="col") for name in names))
    table = element("table", element("thead", head), element("tbody", rows))
    return element("div", table, class_="table")


def _rows(rows: Iterable[Sequence[str]]) -> Markup:
    return together(*(element("tr", *(element("td", cell) for cell in row)) for row in rows))
