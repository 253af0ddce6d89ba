"""`make long`: runs the tests marked `long`, whole or in slices, and records their results."""

from __future__ import annotations

import fcntl
import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from math import inf

import click

from tests import long_results
from tests.durations import TESTS, elapsed_s, file_of
from tests.long_results import NEVER, UNCOMMITTED, Record, stalest
from tests.suites import (
    LOGS,
    Suite,
    exit_with,
    git,
    jobs_option,
    minutes,
    run_suites,
    suite_of,
    suites_option,
)
from tests.support.seeds import SEED_VARIABLE

_CODE = (".", ":!*.md", ":!tests/long.txt", ":!tests/durations.txt")
"""git's pathspecs for the files whose change calls for a new pass."""
_COMMIT_CHARS = 10


@dataclass(frozen=True, kw_only=True)
class _RecordedSuite(Suite):
    """A suite that adds its results to long.txt when it ends, also after Ctrl-C."""

    case_counts: Mapping[str, int] = field(repr=False)
    commit: str

    def run(self, ports, **options):
        try:
            return super().run(ports, **options)
        finally:
            self._record()

    def _record(self) -> None:
        with long_results.FILE.open("r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)  # other suites, and other runs, write it too
            records = long_results.with_results(
                long_results.parse(file.read()),
                self.cases(),
                case_counts=self.case_counts,
                commit=self.commit,
                now=f"{datetime.now(UTC):%Y-%m-%dT%H:%M}",
            )
            suite = str(self.directory.relative_to(TESTS))
            gone = {name for name in records if suite_of(name) == suite} - self.case_counts.keys()
            file.seek(0)
            file.write(long_results.to_text({n: r for n, r in records.items() if n not in gone}))
            file.truncate()


def _collect(suites: Sequence[str]) -> Counter[str]:
    """The number of cases of each `long` test in these suites, in pytest's order."""
    print("collecting the tests ...", file=sys.stderr)
    outermost = (name for name in suites if name.rpartition("/")[0] not in suites)
    command = [sys.executable, "-m", "pytest", "--collect-only", "--quiet", "-m", "long"]
    command += (str(TESTS / name) for name in outermost)
    done = subprocess.run(command, cwd=TESTS.parent, capture_output=True, text=True, check=False)
    if done.returncode not in {0, 5}:  # 5: there is none
        sys.exit(done.stdout + done.stderr)
    names = re.findall(r"^tests/(\S+?\.py::[\w:]+)", done.stdout, re.MULTILINE)
    return Counter(name for name in names if suite_of(name) in suites)


def _with_prerequisites(chosen: Collection[str], every: Mapping[str, Record]) -> dict[str, Record]:
    """The chosen tests, and in files marked `in_order` those before them."""
    needed, continued = set(chosen), set()
    for name in reversed(list(every)):
        file = file_of(name)
        if file in continued:
            needed.add(name)
        elif name in chosen and "mark.in_order" in (TESTS / file).read_text():
            continued.add(file)
    return {name: record for name, record in every.items() if name in needed}


def _commits_since(since: str) -> set[str]:
    """That commit and its descendants up to HEAD; by default from the last change of the code."""
    since = since or "".join(git("log", "-1", "--format=%H", "--", *_CODE))
    first = git("rev-parse", "--verify", "--end-of-options", f"{since}^{{commit}}")
    if not first:
        raise click.BadParameter(f"git knows no commit {since!r}", param_hint="SINCE")
    later = git("rev-list", "--ancestry-path", f"{first[0]}..HEAD")
    return {commit[:_COMMIT_CHARS] for commit in (*first, *later)}


def _checked_out() -> str:
    head = "".join(git("rev-parse", "HEAD"))[:_COMMIT_CHARS] or NEVER
    return head + UNCOMMITTED * bool(git("status", "--porcelain", "--", *_CODE))


def _estimate(records: Mapping[str, Record], jobs: int) -> str:
    seconds = elapsed_s(long_results.suite_seconds(records).values(), jobs)
    return f"{len(records)} tests, about {minutes(seconds)} minutes"


def _print_status(due: Mapping[str, Record], every: Mapping[str, Record], jobs: int) -> None:
    for name, record in due.items():
        last = "never passed" if record.commit == NEVER else f"last passed on {record.commit}"
        print(f"tests/{name}: {'failed; ' * (record.result == 'failed')}{last}")
    print(f"without a pass: {_estimate(due, jobs)}; all: {_estimate(every, jobs)}")


@click.command(context_settings={"ignore_unknown_options": True})
@suites_option
@click.option(
    "--minutes",
    "budget_minutes",
    type=click.FloatRange(0, min_open=True),
    help="Run the stalest tests whose recorded durations fit into this time.",
)
@click.option("--since", default="", help="Leave out the tests that have passed since this commit.")
@click.option("--resume", is_flag=True, help="The same, since the last commit that changed code.")
@click.option(
    "--status", is_flag=True, help="Run nothing; list what --since or --resume would run."
)
@click.option("--seed", help="Chooses the sampled cases, or `all`; by default the commit.")
@jobs_option
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def main(names, budget_minutes, since, resume, status, seed, jobs, arguments):
    """Run the tests marked `long`, and record them in tests/long.txt. ARGUMENTS go to pytest."""
    commit = _checked_out()
    commits = _commits_since(since) if since or resume or status else set()
    seed = os.environ[SEED_VARIABLE] = seed or commit.removesuffix(UNCOMMITTED)
    counts, recorded = _collect(names), long_results.parse(long_results.FILE.read_text())
    every = {name: recorded.get(name, Record()) for name in counts}
    due = long_results.not_passed(every, commits)
    if status:
        _print_status(due, every, jobs)
        sys.exit(bool(due))
    chosen = _with_prerequisites(stalest(due, 60 * (budget_minutes or inf), jobs), every)
    print(f"{_estimate(chosen, jobs)}, of {len(every)}; sampled with --seed={seed}")
    if commit.endswith(UNCOMMITTED):
        print("the code has uncommitted changes, so these passes will not count for SINCE")
    suites = {
        suite: _RecordedSuite(
            TESTS / suite,
            LOGS / "long" / suite.replace("/", "-"),
            tuple(str(TESTS / name) for name in chosen if suite_of(name) == suite),
            case_counts=counts,
            commit=commit,
        )
        for suite in long_results.suite_seconds(chosen)
    }
    exit_with(run_suites(suites, jobs=jobs, long=True, arguments=arguments), arguments)


if __name__ == "__main__":
    main()
