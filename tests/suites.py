"""Runs test suites side by side, and prints a table of their results.

A suite is a directory. One pytest process runs it, so it collects nothing else and its tests can
share a fleet. Nothing is retried, and a budget is only printed: it is no deadline.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple
from xml.etree import ElementTree

import click
import pytest

from boreal.local.ports import PORTS_VARIABLE
from tests.support.services import DECLARED_SKIP

TESTS = Path(__file__).parent
BUDGETS_S = {
    "unit": 250,
    "unit/aws_api": 60,
    "smoke": 140,
    "integration": 680,
    "integration/compute_node": 440,
    "integration/storage_node": 360,
    "e2e/availability": 680,
    "e2e/backups": 770,
    "e2e/clusters": 540,
    "e2e/fleet": 520,
    "e2e/imports": 610,
    "e2e/monitoring": 410,
    "e2e/mysql": 410,
    "e2e/postgres": 420,
    "e2e/regions": 770,
    "e2e/serverless": 320,
    "e2e/versions": 200,
    "e2e/zero_etl": 400,
    "released": 440,
    "deploy": 1300,
    "kubernetes": 290,
    "packaging": 380,
}
"""Every suite, by its directory in tests/, with its time beside another suite on two cores."""
_PORTS = range(10000, 30000)
"""Divided among the processes: a fleet would take the ports of another's stopped process."""
_PROGRESS_S = 60
_MESSAGE_CHARS = 600
_OF_MAKE = ("ARGS", "MAKEFLAGS", "MFLAGS")
"""A test that runs `make` must not inherit the arguments of the `make` that runs the tests."""


class Result(NamedTuple):
    passed: int
    failed: int
    skipped: int
    seconds: int


@dataclass(frozen=True)
class Suite:
    """A directory of tests, and the files in which its last run is recorded."""

    directory: Path
    output: Path

    @property
    def log(self):
        return self.output.with_suffix(".log")

    @property
    def _passed(self):
        return self.output.with_suffix(".passed")

    @property
    def _report(self):
        return self.output.with_suffix(".xml")

    def last_pass(self):
        """The result of the last run, if it ran whole and passed."""
        if not self._passed.exists():
            return None
        return Result(*map(int, self._passed.read_text().split()))

    def failures(self):
        """The name and the message of each failure in the last run."""
        return [
            f"{case.get('classname')}.{case.get('name')}: {child.get('message', '')}"
            for case in _cases(self._report)
            for child in case
            if child.tag in {"failure", "error"}
        ]

    def forget(self):
        self._report.unlink(missing_ok=True)
        self._passed.unlink(missing_ok=True)
        self.log.unlink(missing_ok=True)

    def run(self, ports, *, long=False, arguments=()):
        """Run pytest. An undeclared skip counts as a failure, and so does a crash of pytest."""
        report = self._report
        report.parent.mkdir(parents=True, exist_ok=True)
        report.unlink(missing_ok=True)
        nested = (TESTS / name for name in BUDGETS_S if self.directory in (TESTS / name).parents)
        command = [
            *(sys.executable, "-m", "pytest", self.directory, f"--junitxml={report}"),
            *("--tb=short", "--durations=10", *(f"--ignore={each}" for each in nested)),
            *(("-m", "long") if long else ()),
            *arguments,
        ]
        variables = {name: value for name, value in os.environ.items() if name not in _OF_MAKE}
        began = time.monotonic()
        with self.log.open("w") as log:
            status = subprocess.call(
                command,
                env=variables | {PORTS_VARIABLE: ports},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
            outcomes = list(_outcomes(report, log))
        may_be_empty = (long or arguments) and status == pytest.ExitCode.NO_TESTS_COLLECTED
        if "failed" not in outcomes and not (may_be_empty or (status == 0 and outcomes)):
            outcomes.append("failed")
        counts = map(outcomes.count, ("passed", "failed", "skipped"))
        result = Result(*counts, round(time.monotonic() - began))
        if not result.failed and not arguments:
            self._passed.write_text(" ".join(map(str, result)))
        return result


def _cases(report):
    return ElementTree.parse(report).iter("testcase") if report.exists() else ()


def _outcomes(report, log):
    for case in _cases(report):
        children = {child.tag: child.get("message", "") for child in case}
        if children.keys() & {"failure", "error"}:
            yield "failed"
        elif "skipped" not in children:
            yield "passed"
        elif children["skipped"].startswith(DECLARED_SKIP):
            yield "skipped"
        else:
            print(f"UNDECLARED SKIP {case.get('name')}: see tests/support/services.py", file=log)
            yield "failed"


def _run_all(suites, results, jobs, **options):
    """Run the suites in their order, `jobs` at a time, and add each one's result to `results`."""
    free_ports, size = SimpleQueue(), len(_PORTS) // jobs
    for lowest in _PORTS[::size][:jobs]:
        free_ports.put(f"{lowest}-{lowest + size - 1}")

    def run(name):
        print(f"{name}: started; its output goes to {os.path.relpath(suites[name].log)}")
        ports = free_ports.get()
        result = results[name] = suites[name].run(ports, **options)
        free_ports.put(ports)
        if result.failed:
            print(suites[name].log.read_text(errors="replace"))
        print(f"{name}: {'FAILED' if result.failed else 'ok'} after {_minutes(result.seconds)}")

    pool = ThreadPoolExecutor(jobs)
    try:
        runs = {name: pool.submit(run, name) for name in suites}
        while wait(runs.values(), _PROGRESS_S).not_done:
            print("   ", *(f"{n} {_progress(suites[n])}" for n in runs if runs[n].running()))
        for each in runs.values():
            each.result()
    finally:
        pool.shutdown(cancel_futures=True)  # after Ctrl-C, pytest still stops its fleets


def _priority(name):
    """The longest suites start first, but containers run beside the suites without fleets.

    With autogroup scheduling, Linux gives all containers together the CPU share of a single process
    of a local fleet.
    """
    return name.startswith(("deploy", "integration")), BUDGETS_S[name]


def _progress(suite):
    text = suite.log.read_text(errors="replace") if suite.log.exists() else ""
    return ["[  0%]", *re.findall(r"\[ *\d+%\]", text)][-1]


def _minutes(seconds):
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def _print_table(names, results, *, budgets):
    row = "{:26}{:>8}{:>8}{:>8}{:>8}{:>8}".format
    print("\n" + row("suite", "passed", "failed", "skipped", "time", "budget" * budgets))
    for name in names:
        if result := results.get(name):
            budget = _minutes(BUDGETS_S[name]) * budgets
            print(row(name, *result[:3], _minutes(result.seconds), budget))
        else:
            print(f"{name:26} not run")
    totals = (sum(result[column] for result in results.values()) for column in range(3))
    print("{} passed, {} failed, {} skipped".format(*totals))


def _select(_context, _parameter, text):
    names = []
    for word in text.replace(",", " ").split():
        matching = [name for name in BUDGETS_S if word in (name, *name.split("/"))]
        if not matching:
            raise click.BadParameter(f"no suite {word!r}; choose from {', '.join(BUDGETS_S)}")
        names += matching
    return list(dict.fromkeys(names or BUDGETS_S))


@click.command(context_settings={"ignore_unknown_options": True})
@click.option(
    "--suites", "names", default="", callback=_select, help="As in unit,e2e; by default all."
)
@click.option("--long", is_flag=True, help="Run the tests marked `long` instead of the others.")
@click.option("--resume", is_flag=True, help="Leave out the suites whose last run passed.")
@click.option(
    "--jobs", type=click.IntRange(1, 8), default=2, show_default=True, help="Suites at a time."
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def main(names, long, resume, jobs, arguments):
    """Run test suites. ARGUMENTS go to pytest."""
    sys.stdout.reconfigure(line_buffering=True)
    output = TESTS.parent / "build" / "test-logs" / ("long" if long else "")
    results, to_run = {}, {}
    for name in sorted(names, key=_priority, reverse=True):
        suite = Suite(TESTS / name, output / name.replace("/", "-"))
        if resume and (result := suite.last_pass()):
            results[name] = result
        else:
            suite.forget()
            to_run[name] = suite
    try:
        _run_all(to_run, results, jobs, long=long, arguments=arguments)
    finally:
        for suite in to_run.values():  # again, since CI may show only the end of the output
            for failure in suite.failures():
                print("FAILED", failure[:_MESSAGE_CHARS])
        _print_table(names, results, budgets=not long)
    if arguments and not any(any(result[:3]) for result in results.values()):
        sys.exit(f"no test matches {' '.join(arguments)}")
    sys.exit(any(result.failed for result in results.values()))


if __name__ == "__main__":
    main()
