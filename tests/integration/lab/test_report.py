"""The HTML and JSON reports, parsed as a browser and a program would."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections import Counter
from dataclasses import replace
from hashlib import sha256
from html.parser import HTMLParser
from pathlib import Path

import pytest

import lab.report
from lab.report import as_json, render
from lab.results.history import Operation, Outcome
from lab.results.result import Fault, Result, Span, Verdict, VerdictStatus
from tests.support.lab.report_example import example

HOSTILE = "\"'><script>alert(1)</script><img src=x onerror=alert(1)>&lt;-->\x00\ud800\u202e"
SHOWN = "\"'><script>alert(1)</script><img src=x onerror=alert(1)>&lt;-->\ufffd\ufffd\ufffd"


class Page(HTMLParser):
    """What a browser makes of it. Every element must be closed where it should be."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.elements: Counter[str] = Counter()
        self.attributes: set[str] = set()
        self.texts: list[str] = []
        self._open: list[str] = []
        self.feed(text)
        self.close()
        assert not self._open

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements[tag] += 1
        self.attributes |= {name for name, _ in attrs}
        if tag not in {"meta", "input"}:
            self._open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        assert self._open.pop() == tag

    def handle_data(self, data: str) -> None:
        self.texts.append(data.replace("\N{NO-BREAK SPACE}", " "))


def test_the_page_shows_everything() -> None:
    result = example()
    texts = Page(render(result)).texts
    told = [result.name, result.description, result.command, "✕ failed", "bank stalled 2 s"]
    for verdict in result.verdicts:
        told += [verdict.expectation, verdict.summary, *verdict.evidence]
    told += [f"{index} {fault.title}" for index, fault in enumerate(result.faults, 1)]
    told += [*result.roles, "writer", "reader", "away", "connection refused"]
    assert [each for each in told if each not in texts] == []
    assert any("seed 7" in text for text in texts)


def test_nothing_is_fetched_and_only_its_own_script_runs() -> None:
    page = render(example())
    without_hash = re.sub(r"sha256-[\w+/=]+", "", page)  # base64 may contain `//`
    assert not re.search(r"https?:|//[a-z]|\bsrc=|\bhref=|url\(|@import", without_hash)
    script = page.partition("<script>")[2].partition("</script>")[0]
    digest = b64encode(sha256(script.encode()).digest()).decode()
    assert f"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-{digest}'" in (
        page.replace("&#x27;", "'")
    )


def test_no_text_becomes_markup() -> None:
    hostile = _filled_with(HOSTILE)
    page = render(hostile)
    page.encode()
    read, harmless = Page(page), Page(render(_filled_with("x" * len(HOSTILE))))
    assert read.elements == harmless.elements
    assert read.attributes == harmless.attributes
    assert sum(SHOWN in text for text in read.texts) >= 9
    assert json.loads(as_json(hostile))["name"] == HOSTILE


def _filled_with(text: str) -> Result:
    span = Span(title=text, began_s=0, ended_s=9)
    operation = Operation(
        workload=text,
        client=1,
        asked_s=1,
        ended_s=2,
        outcome=Outcome.FAILED,
        steps=((text,),),
        instance=text,
        error=text,
    )
    return Result(
        name=text,
        description=text,
        seed=1,
        command=text,
        began_at=text,
        duration_s=10,
        operations=(operation, replace(operation, outcome=Outcome.OK, ended_s=5)),
        faults=(Fault(title=text, began_s=1, ended_s=2, hit=(text,)),),
        roles={text: (span,)},
        verdicts=(
            Verdict(expectation=text, holds=VerdictStatus.FAILED, summary=text, evidence=(text,)),
        ),
    )


def test_without_operations_the_page_says_so() -> None:
    result = replace(example(duration_s=20), operations=())
    page = Page(render(result))
    assert "The history has no operations." in page.texts
    assert "Latency" not in page.texts
    assert "lose zone b" in page.texts


def test_nothing_at_all() -> None:
    result = replace(
        example(duration_s=20), operations=(), faults=(), roles={}, verdicts=(), duration_s=0
    )
    assert "Nothing was expected" in "".join(Page(render(result)).texts)
    assert json.loads(as_json(result))["holds"] == "passed"


def test_a_large_run_gives_a_small_page() -> None:
    result = example(duration_s=900, clients=8)
    operations = tuple(
        replace(each, workload=f"workload {each.client}", error=f"error {index}")
        for index, each in enumerate(result.operations)
    )
    assert len(operations) > 200_000
    fault = result.faults[0]
    flapping = tuple(Span(title="away", began_s=at, ended_s=at + 1) for at in range(0, 900, 2))
    crowded = replace(
        result,
        operations=operations,
        faults=tuple(replace(fault, began_s=at, ended_s=at + 3) for at in range(0, 900, 3)),
        roles={f"instance-{index}": flapping for index in range(60)},
    )
    page = render(crowded)
    assert len(page.encode()) < 1_000_000
    assert {"… and 200 more", "… and 30 more"} <= set(Page(page).texts)


@pytest.mark.parametrize(
    ("duration_s", "marks", "rows"),
    [(20, {"0 s", "10 s", "20 s"}, 40), (7200, {"0 min", "60 min", "120 min"}, 240)],
)
def test_short_and_long_runs(duration_s: float, marks: set[str], rows: int) -> None:
    asked = example(duration_s=20, clients=2).operations
    stretched = tuple(
        replace(each, asked_s=began_s, ended_s=began_s + 0.01)
        for each in asked
        for began_s in [each.asked_s / 21 * duration_s]
    )
    result = replace(example(duration_s=20), operations=stretched, duration_s=duration_s)
    assert marks <= set(Page(render(result)).texts)
    assert len(json.loads(as_json(result))["figures"]["buckets"]) == rows


def test_json_has_all_but_the_operations() -> None:
    result = example()
    document = json.loads(as_json(result))
    assert "operations" not in document
    assert document["holds"] == "failed"
    assert document["roles"]["db-2"][1]["title"] == "writer"
    assert [fault["hit"] for fault in document["faults"]] == [list(f.hit) for f in result.faults]
    figures = document["figures"]
    told = Counter(each.outcome for each in result.operations)
    for buckets in ([figures["total"]], figures["buckets"]):
        assert sum(sum(each["acknowledged"].values()) for each in buckets) == told[Outcome.OK]
        assert sum(each["failed"] for each in buckets) == told[Outcome.FAILED]
        assert sum(each["unknown"] for each in buckets) == told[Outcome.UNKNOWN]


def test_text_has_contrast() -> None:
    """By the Web Content Accessibility Guidelines: 4.5, in both schemes."""
    style = Path(lab.report.__file__).with_name("page.css").read_text("utf-8")
    schemes = [dict(re.findall(r"--([a-z-]+): (#\w+)", each)) for each in style.split("@media")[:2]]
    pairs = [(text, on) for text in ("text", "soft", "red") for on in ("page", "panel")]
    pairs += [("blue", "page"), ("on-blue", "blue"), ("text", "reader"), ("text", "rule")]
    for scheme in schemes:
        for text, on in pairs:
            dark, light = sorted((_luminance(scheme[text]), _luminance(scheme[on])))
            assert (light + 0.05) / (dark + 0.05) >= 4.5, (text, on, scheme)


def _luminance(colour: str) -> float:
    digits = colour[1:] if len(colour) == 7 else "".join(each * 2 for each in colour[1:])
    parts = [int(digits[at : at + 2], 16) / 255 for at in (0, 2, 4)]
    linear = [
        part / 12.92 if part <= 0.04045 else ((part + 0.055) / 1.055) ** 2.4 for part in parts
    ]
    return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2]
