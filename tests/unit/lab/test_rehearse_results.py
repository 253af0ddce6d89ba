"""Goal: the exit code, the JUnit file and the report say what the verdicts say.

Method: hand-made results.
"""

from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner
from rich.console import Console

from lab.application import stored_ids
from lab.checkers.causes import SESSIONS_HANG, WRITES_ARE_MISCOUNTED
from lab.rehearse.__main__ import _print, main
from lab.rehearse.results import as_junit, conclusion, outcome_of, with_failed_warnings
from lab.report import render
from lab.results.history import Operation, Outcome
from lab.results.result import Recovery, Result, Verdict, VerdictStatus
from lab.results.verdicts import application_verdict
from lab.running.display import Display

PASSED, FAILED, VOID = VerdictStatus
_OUTPUT = """GET /1 200
12:01 ERROR pid 7: <b>gone\x1b[0m\x00
  File x, error
12:02 ERROR pid 81: <b>gone\x00"""


def _result(first, second=PASSED, evidence=(), recovery=None, operations=()):
    verdicts = (
        Verdict(expectation="errors-end", holds=first, summary="first"),
        Verdict(expectation="writes-are-stored", holds=second, summary="second", evidence=evidence),
    )
    return Result(
        name="rehearse-reboot",
        description="",
        seed=1,
        command="",
        began_at="",
        duration_s=2,
        operations=operations,
        faults=(),
        roles={},
        verdicts=verdicts,
        recovery=recovery or Recovery(after_s=1),
        application_output=_OUTPUT,
    )


def _outcome(result, *, is_named=False, strict=False):
    result = with_failed_warnings(result) if strict else result
    return outcome_of("reboot", result, Path("r.html"), is_named=is_named)


def test_lost_writes_fail_a_scenario_whose_checks_recovered():
    outcome = _outcome(_result(PASSED, FAILED, ("missing: 7",)))
    assert (outcome.is_acceptable, outcome.recovered_after_s) == (False, None)
    assert (outcome.summary, outcome.evidence[0]) == ("second", "missing: 7")
    assert outcome.evidence[1].startswith("2 in its output: 12:01 ERROR")


@pytest.mark.parametrize("strict", [False, True])
def test_a_warning_fails_unless_that_is_turned_off(strict):
    outcome = _outcome(_result(PASSED, evidence=("warning: odd",)), strict=strict)
    assert (outcome.warnings, outcome.is_acceptable) == (("warning: odd",), not strict)
    assert _outcome(_result(PASSED, evidence=("a note",)), strict=strict).is_acceptable


def test_after_an_exit_the_last_lines_replace_the_frequent_errors():
    output = "error: harmless\n" * 50 + "FATAL: gone\n" + "    at frame\n" * 30
    exited = application_verdict("exit code 1", output)
    same = Verdict(expectation="errors-end", holds=FAILED, summary=exited.summary)
    result = replace(_result(FAILED), verdicts=(same, exited), application_output=output)
    shown = "\n".join(_outcome(result).evidence)
    assert ("FATAL: gone" in shown, "harmless" in shown) == (True, False)


@pytest.mark.parametrize("wrong", ["--within=never", "--data-dir=missing"])
def test_an_earlier_junit_file_does_not_survive_a_usage_error(tmp_path, monkeypatch, wrong):
    monkeypatch.chdir(tmp_path)
    Path("junit.xml").write_text("earlier")
    arguments = ["rehearse", wrong, "--junit=junit.xml", "--check=false", "--", "true"]
    assert CliRunner().invoke(main, arguments).exit_code
    assert not Path("junit.xml").exists()


def test_a_scenario_that_tests_nothing_is_no_recovery_and_fails_only_if_it_was_asked_for():
    untested = Recovery(is_tested=False)
    skipped = _outcome(_result(VOID, recovery=untested))
    assert (skipped.holds, skipped.is_acceptable) == (VOID, True)
    assert "1 of 1 scenarios." in conclusion([_outcome(_result(PASSED)), skipped])
    assert not _outcome(_result(VOID, recovery=untested), is_named=True).is_acceptable
    assert not _outcome(_result(VOID, FAILED, recovery=untested)).is_acceptable
    assert not _outcome(_result(VOID)).is_acceptable


def test_the_scenarios_that_do_not_apply_are_listed_once_after_the_results(capsys):
    passed = _outcome(_result(PASSED))
    skipped = replace(
        passed, scenario="resume", holds=VOID, summary="does not apply: no pause", skipped=True
    )
    _print([skipped, passed], Display(Console()))
    results, _, rest = capsys.readouterr().out.partition("These scenarios do not apply:\n")
    assert ("passed" in results, "resume" in results) == (True, False)
    assert rest.startswith("  resume  no pause\n")
    assert rest.count("resume") == 1


def test_junit_has_a_case_for_each_scenario_whatever_the_application_prints():
    results = (
        _result(PASSED),
        _result(FAILED, recovery=Recovery(cause=SESSIONS_HANG)),
        _result(VOID),
        _result(VOID, recovery=Recovery(is_tested=False)),
    )
    (suite,) = ElementTree.fromstring(as_junit([_outcome(each) for each in results]))
    assert [case[0].tag for case in suite] == ["system-out", "failure", "error", "skipped"]
    assert [suite.get(name) for name in ("tests", "failures", "errors", "skipped")] == [*"4111"]
    assert "<b>gone" in suite[1][0].text
    assert "tcp_user_timeout" in suite[1][0].text


def test_the_report_has_the_remedy_the_applications_errors_and_the_terminals_count():
    failed = Operation(
        workload="check",
        client=1,
        asked_s=0,
        ended_s=1,
        outcome=Outcome.UNKNOWN,
        steps=(("command", "7"),),
    )
    page = render(_result(FAILED, recovery=Recovery(cause=SESSIONS_HANG), operations=(failed,)))
    assert "tcp_user_timeout=3000" in page
    assert "<td>2</td><td>12:01 ERROR pid 7: &lt;b&gt;gone" in page
    assert "<dt>failed</dt><dd>1</dd>" in page


@pytest.mark.parametrize(
    ("counted", "known", "cause"),
    [
        (FAILED, None, WRITES_ARE_MISCOUNTED),
        (FAILED, SESSIONS_HANG, SESSIONS_HANG),
        (PASSED, None, None),
        (VOID, None, None),
    ],
)
def test_missing_or_doubled_writes_are_the_cause_unless_another_is_known(counted, known, cause):
    verdict = Verdict(expectation=stored_ids.NAME, holds=counted, summary="")
    assert stored_ids.with_cause(Recovery(cause=known), verdict).cause == cause
