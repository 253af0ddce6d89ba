"""Runs test suites side by side, and prints a table of their results.

A suite is a directory. One pytest process runs it, so it collects nothing else and its tests can
share a fleet. Nothing is retried. The recorded durations give the order; they are no deadlines.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple, NoReturn
from xml.etree import ElementTree

import click
import pytest

from boreal.local.ports import PORTS_VARIABLE
from tests import durations
from tests.durations import TESTS, Duration
from tests.support.services import DECLARED_SKIP

LOGS = TESTS.parent / "build" / "test-logs"
SUITES = (
    "unit",
    "unit/aws_api",
    "unit/warehouse",
    "smoke",
    "integration",
    "integration/compute_node",
    "integration/storage_node",
    "e2e/availability",
    "e2e/backups",
    "e2e/clusters",
    "e2e/conformance",
    "e2e/fleet",
    "e2e/imports",
    "e2e/monitoring",
    "e2e/mysql",
    "e2e/postgres",
    "e2e/regions",
    "e2e/serverless",
    "e2e/versions",
    "e2e/zero_etl",
    "simulation",
    "differential",
    "released",
    "deploy",
    "kubernetes",
    "packaging",
)
"""Every suite, by its directory in tests/."""
_PORTS = "10000-29999"
"""Divided among the processes: a fleet would take the ports of another's stopped process.

A second run on the same machine needs another range, in BOREAL_PORTS.
"""
_PROGRESS_S = 60
_LINE_CHARS = 200
_OF_MAKE = ("ARGS", "MAKEFLAGS", "MFLAGS")
"""A test that runs `make` must not inherit the arguments of the `make` that runs the tests."""


class Result(NamedTuple):
    passed: int
    failed: int
    skipped: int
    seconds: int


@dataclass(frozen=True)
class Suite:
    """A directory of tests, and the files in which its last run is recorded.

    `selection` has pytest's arguments for a part of the directory; without it, all runs.
    """

    directory: Path
    output: Path
    selection: tuple[str, ...] = ()

    @property
    def log(self):
        return self.output.with_suffix(".log")

    @property
    def _summary(self):
        return self.output.with_suffix(".json")

    @property
    def _report(self):
        return self.output.with_suffix(".xml")

    def last_result(self) -> Result | None:
        """The result of the last run, if it ran whole."""
        if not self._summary.exists():
            return None
        return Result(**json.loads(self._summary.read_text())["result"])

    def last_pass(self, tree: str | None) -> Result | None:
        """The result of the last run, if it ran whole and passed on this `source_tree`."""
        result = self.last_result()
        if not tree or not result or result.failed:
            return None
        return result if json.loads(self._summary.read_text())["tree"] == tree else None

    def cases(self) -> Iterable[ElementTree.Element]:
        """The junit cases of the last run."""
        return _cases(self._report)

    def failures(self):
        """A line for each failure in the last run, with the test's name and the error."""
        return [
            f"{case.get('classname')}.{case.get('name')}: {_error_of(child)}"
            for case in self.cases()
            for child in case
            if child.tag in {"failure", "error"}
        ]

    def forget(self):
        self._report.unlink(missing_ok=True)
        self._summary.unlink(missing_ok=True)
        self.log.unlink(missing_ok=True)

    def run(self, ports, *, long=False, arguments=(), tree=None, stop=None):
        """Run pytest. An undeclared skip counts as a failure, and so does a crash of pytest.

        Once the event `stop` is set, pytest is interrupted, and the result is None.
        """
        report = self._report
        report.parent.mkdir(parents=True, exist_ok=True)
        report.unlink(missing_ok=True)
        nested = (TESTS / name for name in SUITES if self.directory in (TESTS / name).parents)
        command = [
            *(sys.executable, "-m", "pytest", f"--junitxml={report}"),
            *(self.selection or (self.directory,)),
            *("--tb=short", "--durations=10", *(f"--ignore={each}" for each in nested)),
            *(("-m", "long") if long else ()),
            *arguments,
        ]
        variables = {name: value for name, value in os.environ.items() if name not in _OF_MAKE}
        began = time.monotonic()
        with self.log.open("w") as log:
            process = subprocess.Popen(
                command,
                env=variables | {PORTS_VARIABLE: ports},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
            status = _wait_or_interrupt(process, stop or threading.Event())
            if status is None:
                return None
            outcomes = list(_outcomes(report, log, may_skip=bool(self.selection) and not long))
        partial = arguments or self.selection
        may_be_empty = partial and status == pytest.ExitCode.NO_TESTS_COLLECTED
        if "failed" not in outcomes and not (may_be_empty or (status == 0 and outcomes)):
            outcomes.append("failed")
        counts = map(outcomes.count, ("passed", "failed", "skipped"))
        result = Result(*counts, round(time.monotonic() - began))
        ran_to_the_end = may_be_empty or status in {0, pytest.ExitCode.TESTS_FAILED}
        if ran_to_the_end and not partial:
            self._summary.write_text(json.dumps({"result": result._asdict(), "tree": tree}))
        return result


def _wait_or_interrupt(process: subprocess.Popen[bytes], stop: threading.Event) -> int | None:
    while process.poll() is None:
        if stop.wait(0.1):
            process.send_signal(signal.SIGINT)  # pytest still stops its fleets
            process.wait()
            return None
    return process.returncode


def suite_of(name: str) -> str:
    """The suite of a test, file or directory, given relative to tests/; "" if it has none."""
    return max((each for each in SUITES if f"{name}/".startswith(f"{each}/")), key=len, default="")


def suite_seconds(names: Iterable[str], recorded: Mapping[str, Duration]) -> dict[str, float]:
    """The recorded time of each of these suites, in the order in which they start.

    The longest start first, so that both cores are busy until the end. But containers run beside
    the suites without fleets: with autogroup scheduling, Linux gives all containers together the
    CPU share of a single process of a local fleet.
    """
    seconds = dict.fromkeys(names, 0.0)
    for name, duration in recorded.items():
        if (suite := suite_of(name)) in seconds:
            seconds[suite] += duration.seconds
    order = sorted(
        seconds, key=lambda name: (not name.startswith(("deploy", "integration")), -seconds[name])
    )
    return {name: seconds[name] for name in order}


def git(*arguments: str, root: Path = TESTS.parent) -> list[str]:
    """The lines that git prints; none if it fails, as it does outside a checkout."""
    command = ("git", "-c", "core.quotePath=false", *arguments)
    try:
        done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=True)
    except FileNotFoundError, subprocess.CalledProcessError:
        return []
    return done.stdout.splitlines()


def source_tree(root: Path = TESTS.parent) -> str | None:
    """A digest of all files that git does not ignore, committed or not; None outside a checkout."""
    names = git("ls-files", "--cached", "--others", "--exclude-standard", root=root)
    digest = hashlib.sha256()
    for name in sorted(set(names)):
        if (root / name).is_file():
            digest.update(name.encode() + hashlib.sha256((root / name).read_bytes()).digest())
    return digest.hexdigest() if names else None


def failed_files() -> set[str]:
    """The files with a failure in the last run of their suite or of presubmit."""
    return {
        durations.file_of(durations.name_of(case))
        for report in (*LOGS.glob("*.xml"), *LOGS.glob("presubmit/*.xml"))
        for case in _cases(report)
        if any(child.tag in {"failure", "error"} for child in case)
    }


def refreshed(recorded: Mapping[str, Duration], suites: Mapping[str, Suite]) -> dict[str, Duration]:
    """`recorded`, with the times of the last run for each of these suites that ran whole.

    They are scaled to the speed of the machine of the records, so that all stay comparable.
    """
    ran = {name: result for name, suite in suites.items() if (result := suite.last_result())}
    measured: dict[str, Duration] = {}
    for name, result in ran.items():
        measured |= durations.summarize(name, result.seconds, suites[name].cases())
    slowdown = durations.slowdown(measured, recorded)
    print(f"this machine has taken {slowdown:.2f} times as long as the records say")
    scaled = {name: x._replace(seconds=x.seconds / slowdown) for name, x in measured.items()}
    kept = {test: each for test, each in recorded.items() if suite_of(test) not in ran}
    return kept | durations.without_noise(scaled, recorded)


def _cases(report):
    return ElementTree.parse(report).iter("testcase") if report.exists() else ()


def _error_of(failure: ElementTree.Element) -> str:
    """The first and the last line of an error. A failed command names the cause in its last line,
    which junit's `message` may lack.
    """
    lines = re.findall(r"^E +(.+)", failure.text or "", re.MULTILINE) or [
        failure.get("message", "")
    ]
    return " ... ".join(line[:_LINE_CHARS] for line in dict.fromkeys((lines[0], lines[-1])))


def _outcomes(report, log, *, may_skip):
    """With `may_skip`, any skip is accepted: a test may need others that were not selected."""
    for case in _cases(report):
        children = {child.tag: child.get("message", "") for child in case}
        if children.keys() & {"failure", "error"}:
            yield "failed"
        elif "skipped" not in children:
            yield "passed"
        elif may_skip or children["skipped"].startswith(DECLARED_SKIP):
            yield "skipped"
        else:
            print(f"UNDECLARED SKIP {case.get('name')}: see tests/support/services.py", file=log)
            yield "failed"


def run_suites(suites, *, passed=None, jobs=2, exit_first=False, **options):
    """Run the suites in their order, `jobs` at a time; print and return their results.

    `passed` has the results of those that need not run again. `options` are those of `Suite.run`.
    """
    sys.stdout.reconfigure(line_buffering=True)
    results = dict(passed or {})
    to_run = {name: suite for name, suite in suites.items() if name not in results}
    for suite in to_run.values():
        suite.forget()
    if exit_first:
        options |= {"arguments": ("--exitfirst",), "stop": threading.Event()}
    try:
        _run_all(to_run, results, jobs, **options)
    finally:
        for suite in to_run.values():  # again, since CI may show only the end of the output
            for failure in suite.failures():
                print("FAILED", failure)
        _print_table(suites, results, with_records=not options.get("long") and not exit_first)
    return results


def _run_all(suites, results, jobs, stop=None, **options):
    """Add each suite's result to `results`. With the event `stop`, a failure ends the others."""
    low, high = map(int, os.environ.get(PORTS_VARIABLE, _PORTS).split("-"))
    free_ports, ports = SimpleQueue(), range(low, high + 1)
    size = len(ports) // jobs
    for lowest in ports[::size][:jobs]:
        free_ports.put(f"{lowest}-{lowest + size - 1}")

    def run(name):
        if stop and stop.is_set():
            return
        log = os.path.relpath(suites[name].log)
        sys.stdout.write(f"{name}: started; its output goes to {log}\n")  # at once, unlike print
        own_ports = free_ports.get()
        result = suites[name].run(own_ports, stop=stop, **options)
        free_ports.put(own_ports)
        if result is None:
            print(f"{name}: interrupted")
            return
        results[name] = result
        if result.failed:
            if stop:
                stop.set()
            print(suites[name].log.read_text(errors="replace"))
        print(f"{name}: {'FAILED' if result.failed else 'ok'} after {minutes(result.seconds)}")

    pool = ThreadPoolExecutor(jobs)
    try:
        runs = {name: pool.submit(run, name) for name in suites}
        while wait(runs.values(), _PROGRESS_S).not_done:
            print("   ", *(f"{n} {_progress(suites[n])}" for n in runs if runs[n].running()))
        for each in runs.values():
            each.result()
    finally:
        pool.shutdown(cancel_futures=True)  # after Ctrl-C, pytest still stops its fleets


def _progress(suite):
    text = suite.log.read_text(errors="replace") if suite.log.exists() else ""
    return ["[  0%]", *re.findall(r"\[ *\d+%\]", text)][-1]


def minutes(seconds):
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def _print_table(names, results, *, with_records):
    row = "{:26}{:>8}{:>8}{:>8}{:>8}{:>10}".format
    recorded_s = suite_seconds(names, durations.load())
    print("\n" + row("suite", "passed", "failed", "skipped", "time", "recorded" * with_records))
    for name in sorted(names, key=SUITES.index):
        if result := results.get(name):
            record = minutes(recorded_s[name]) * with_records
            print(row(name, *result[:3], minutes(result.seconds), record))
        else:
            print(f"{name:26} not run")
    totals = (sum(result[column] for result in results.values()) for column in range(3))
    print("{} passed, {} failed, {} skipped".format(*totals))


def _select(_context, _parameter, text):
    names = []
    for word in text.replace(",", " ").split():
        matching = [name for name in SUITES if word in (name, *name.split("/"))]
        if not matching:
            raise click.BadParameter(f"no suite {word!r}; choose from {', '.join(SUITES)}")
        names += matching
    return list(dict.fromkeys(names or SUITES))


def _record(suites: Mapping[str, Suite]) -> None:
    results = {name: result for name, suite in suites.items() if (result := suite.last_result())}
    if not results:
        sys.exit(f"no whole run of a suite in {os.path.relpath(LOGS)}; run `make test-all` first")
    durations.FILE.write_text(durations.to_text(refreshed(durations.load(), suites)))
    for name, result in results.items():
        caveat = f"; {result.failed} failed, so their times may be wrong" if result.failed else ""
        print(f"{name}: recorded {minutes(result.seconds)}{caveat}")


def exit_with(results: Mapping[str, Result], arguments: Sequence[str]) -> NoReturn:
    """End the program; with an error if a test failed, or if pytest's `arguments` matched none."""
    if arguments and not any(any(result[:3]) for result in results.values()):
        sys.exit(f"no test matches {' '.join(arguments)}")
    sys.exit(any(result.failed for result in results.values()))


suites_option = click.option(
    "--suites", "names", default="", callback=_select, help="As in unit,e2e; by default all."
)
jobs_option = click.option(
    "--jobs", type=click.IntRange(1, 8), default=2, show_default=True, help="Suites at a time."
)


@click.command(context_settings={"ignore_unknown_options": True})
@suites_option
@click.option("--resume", is_flag=True, help="Leave out the suites that passed on this source.")
@click.option("--record", is_flag=True, help="Run nothing; record the durations of the last run.")
@jobs_option
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def main(names, resume, record, jobs, arguments):
    """Run test suites, without the tests marked `long`. ARGUMENTS go to pytest."""
    suites = {
        name: Suite(TESTS / name, LOGS / name.replace("/", "-"))
        for name in suite_seconds(names, durations.load())
    }
    if record:
        _record(suites)
        return
    tree = source_tree()
    passed = {name: result for name, suite in suites.items() if (result := suite.last_pass(tree))}
    results = run_suites(
        suites, passed=passed if resume else {}, jobs=jobs, arguments=arguments, tree=tree
    )
    exit_with(results, arguments)


if __name__ == "__main__":
    main()
