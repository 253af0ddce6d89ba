"""The results of `boreal rehearse`: for each scenario, as text and as JUnit's XML. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from xml.etree import ElementTree

from lab.application import stored_ids
from lab.checkers.routine_events import FIRST_REQUEST_IS_SERVED, LAG_IS_TOLERATED
from lab.rehearse.proxy_pinning import Pinning
from lab.report.application_errors import frequent_errors
from lab.results.result import WARNING, Cause, Recovery, Result, VerdictStatus
from lab.results.verdicts import APPLICATION_RUNS
from lab.running import artifacts

_LEADING = (LAG_IS_TOLERATED, FIRST_REQUEST_IS_SERVED)
"""The verdicts that say more about their scenario than `errors-end` does."""
_SHOWN_ERRORS = 2
_NOT_XML = re.compile("[^\t\n\r -\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of one scenario. `--json` prints these fields."""

    scenario: str
    holds: VerdictStatus
    summary: str
    evidence: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    """The lines of `evidence` that are warnings."""
    skipped: bool = False
    """Whether the scenario is skipped: its fault does not affect the application, and it was not
    requested by name.
    """
    recovered_after_s: float | None = None
    cause: Cause | None = None
    report: str | None = None
    """The path of the HTML report; None if the scenario could not run."""

    pinning: Pinning | None = None
    """The sessions that the RDS Proxy has pinned; None if the application goes through none."""

    @property
    def is_acceptable(self) -> bool:
        """Whether the scenario passed or was skipped, and so leaves the exit code at 0."""
        return self.holds is VerdictStatus.PASSED or self.skipped

    @property
    def details(self) -> list[str]:
        """The lines to print below a scenario's summary: evidence, cause and the report's paths."""
        lines = [*self.evidence, *(self.pinning.lines if self.pinning else ())]
        if self.cause:
            lines.append(f"cause: {self.cause.title}")
        if self.report and not self.is_acceptable:
            lines.append(f"report: {self.report}")
            lines.append(f"output: {artifacts.output_path(Path(self.report))}")
        return lines


def with_failed_warnings(result: Result) -> Result:
    """Turn each verdict that has a warning into a failure, unless another has failed already."""
    if result.holds is VerdictStatus.FAILED:
        return result
    verdicts = (
        replace(each, holds=VerdictStatus.FAILED, summary=f"{each.summary}, with a warning")
        if any(line.startswith(WARNING) for line in each.evidence)
        else each
        for each in result.verdicts
    )
    return replace(result, verdicts=tuple(verdicts))


def outcome_of(scenario: str, result: Result, report: Path, *, is_named: bool) -> Outcome:
    """Summarize a scenario's run by the first verdict that decided it.

    `is_named` says whether --scenario requested it.
    """
    holds, recovery = result.holds, result.recovery or Recovery()
    ranked = sorted(result.verdicts, key=lambda each: each.expectation not in _LEADING)
    deciding = next(each for each in ranked if each.holds is holds)
    summary, evidence = deciding.summary, list(deciding.evidence)
    for other in result.verdicts:
        if other is deciding:
            continue
        is_as_bad = other.holds is holds and holds is not VerdictStatus.PASSED
        if other.summary != summary and (is_as_bad or other.expectation == stored_ids.NAME):
            evidence.append(other.summary)
        evidence += other.evidence
    failed = [each for each in result.verdicts if each.holds is VerdictStatus.FAILED]
    warnings = tuple(line for line in evidence if line.startswith(WARNING))
    others_hold = sum(each.holds is not VerdictStatus.PASSED for each in result.verdicts) == 1
    skipped = not recovery.is_tested and others_hold and not (is_named or failed)
    # After an exit its last lines are shown, and the frequent errors would only distract.
    has_exited = any(x.expectation == APPLICATION_RUNS and x.evidence for x in failed)
    if failed and not has_exited:
        errors = frequent_errors(result.application_output or "", _SHOWN_ERRORS)
        evidence += (f"{count} in its output: {line}" for line, count in errors)
    return Outcome(
        scenario=scenario,
        holds=holds,
        summary=summary,
        evidence=tuple(evidence),
        warnings=warnings,
        skipped=skipped,
        recovered_after_s=recovery.after_s if result.holds is VerdictStatus.PASSED else None,
        cause=recovery.cause,
        report=str(report),
    )


def skipped_lines(outcomes: Sequence[Outcome]) -> list[str]:
    """The list of the skipped scenarios with their reasons; empty if there is none."""
    skipped = [each for each in outcomes if each.skipped]
    width = max((len(each.scenario) for each in skipped), default=0)
    lines = [f"  {x.scenario:<{width}}  {x.summary.partition(': ')[2]}" for x in skipped]
    return ["These scenarios do not apply:", *lines] if lines else []


def conclusion(outcomes: Sequence[Outcome]) -> str:
    """The closing text of `boreal rehearse`: how many scenarios passed, and where the
    reports are.
    """
    tested = [each for each in outcomes if not each.skipped]
    passed = sum(each.holds is VerdictStatus.PASSED for each in tested)
    sentences = [f"The application recovered in {passed} of {len(tested)} scenarios."]
    if reports := {str(Path(each.report).parent) for each in outcomes if each.report}:
        sentences.append(f"The reports are in {', '.join(reports)}.")
    return " ".join(sentences)


def as_junit(outcomes: Sequence[Outcome]) -> bytes:
    """Render JUnit XML with a test case for each scenario.

    A void one is an error, unless skipped.
    """
    kinds = [_junit_kind(each) for each in outcomes]
    suite = ElementTree.Element(
        "testsuite",
        name="boreal rehearse",
        tests=str(len(outcomes)),
        failures=str(kinds.count("failure")),
        errors=str(kinds.count("error")),
        skipped=str(kinds.count("skipped")),
    )
    for outcome, kind in zip(outcomes, kinds, strict=True):
        case = ElementTree.SubElement(
            suite, "testcase", classname="boreal.rehearse", name=outcome.scenario
        )
        lines = (outcome.summary, *outcome.details, *([str(outcome.cause)] * bool(outcome.cause)))
        content = ElementTree.SubElement(case, kind)
        content.text = _NOT_XML.sub("\ufffd", "\n".join(lines))
        if kind != "system-out":
            content.set("message", _NOT_XML.sub("\ufffd", outcome.summary.partition("\n")[0]))
    root = ElementTree.Element("testsuites")
    root.append(suite)
    ElementTree.indent(root)
    return bytes(ElementTree.tostring(root, encoding="utf-8", xml_declaration=True)) + b"\n"


def _junit_kind(outcome: Outcome) -> str:
    kinds = {
        VerdictStatus.PASSED: "system-out",
        VerdictStatus.FAILED: "failure",
        VerdictStatus.VOID: "skipped" if outcome.skipped else "error",
    }
    return kinds[outcome.holds]
