"""`make presubmit`: as much of CI as fits into ten minutes, the likeliest failures first."""

from __future__ import annotations

import shutil
import sys
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from pathlib import PurePath

import click

from tests import durations
from tests.durations import TESTS, Duration, elapsed_s, file_of
from tests.suites import LOGS, Suite, failed_files, git, minutes, run_suites, suite_of

BUDGET_S = 540
"""Ten minutes, less one for `make check`."""
FEATURES = {
    "differential": ("differential", "db_proxy"),
    "e2e/availability": ("quorum", "shipping", "compute_node/storage", "control_plane/cluster"),
    "e2e/backups": ("archive", "backup", "replicator"),
    "e2e/clusters": ("aws_api", "boreal/local", "boreal/testing", "control_plane/catalog"),
    "e2e/conformance": ("differences", "like_aurora", "aws_api/engines", "postgres/extension"),
    "e2e/fleet": ("storage_node", "control_plane/fleet", "control_plane/recovery"),
    "e2e/imports": ("import", "mysql_inspection", "comparison"),
    "e2e/monitoring": ("monitoring", "sampling", "insights", "cloudwatch", "console", "cost"),
    "e2e/mysql": ("mysql",),
    "e2e/postgres": ("engines/postgres",),
    "e2e/regions": ("region",),
    "e2e/serverless": ("scaling", "capacity", "paus", "endpoints"),
    "e2e/versions": ("upgrade", "blue_green", "major"),
    "e2e/zero_etl": ("warehouse", "zero_etl", "redshift"),
    "kubernetes": ("kubernetes", "k8s"),
    "simulation": ("quorum", "shipping", "compute_node/storage", "storage_node/log", "simulation"),
}
"""For each feature's suite, parts of the paths of its source files."""
_WITHOUT_FLEET = (
    *("unit/", "integration/", "deploy/test_compose_file.py", "deploy/test_k8s.py"),
    *("deploy/test_k8s_network.py", "deploy/test_k8s_objects.py", "deploy/test_manual.py"),
)
_QUICK_CASE_S = 1
_UNRECORDED = Duration(seconds=5, cases=5)
_SUITE_START_S = 15
"""pytest's start, and fixtures that were recorded with a file which the plan leaves out."""


class Priority(IntEnum):
    SMOKE = 0
    FAILED = 1
    CHANGED = 2
    QUICK = 3
    FEATURE = 4
    SLOW = 5
    UNRELATED = 6


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The files of each suite, both in the order to run them, and the seconds of what is left out.

    `left_out` names whole files, and single tests of files that do run.
    """

    files: dict[str, list[str]]
    left_out: dict[str, float]
    seconds: float


def plan(
    files: Collection[str],
    recorded: Mapping[str, Duration],
    *,
    failed: Collection[str] = (),
    changed: Collection[str] = (),
    budget_s: float = BUDGET_S,
) -> Plan:
    """Choose tests by priority, and then by their time per case, while they fit on two cores.

    `files` and `failed` are relative to tests/, and `changed` to the repository.
    """
    parts = _parts(files, recorded)
    sources = [path for path in changed if not path.endswith(".md")]
    namesakes = tuple(f"/test_{PurePath(path).stem}.py" for path in sources)
    features = {
        suite
        for suite, words in FEATURES.items()
        if any(word in path for word in words for path in sources)
    }

    def rank(name: str) -> tuple[Priority, float, str]:
        file = file_of(name)
        case_s = _case_s(parts[name])
        if name != file:  # a slow test needs its file, so it is considered after that
            case_s = max(case_s, _case_s(parts[file]))
        without_fleet = file.startswith(_WITHOUT_FLEET)
        is_quick = without_fleet and case_s <= _QUICK_CASE_S
        applies = {
            Priority.SMOKE: suite_of(file) == "smoke",
            Priority.FAILED: file in failed,
            Priority.CHANGED: f"tests/{file}" in changed or (is_quick and file.endswith(namesakes)),
            Priority.QUICK: is_quick,
            Priority.FEATURE: suite_of(file) in features,
            Priority.SLOW: without_fleet,
            Priority.UNRELATED: True,
        }
        return min(priority for priority in Priority if applies[priority]), case_s, name

    chosen: dict[str, Priority] = {}
    suites_s: dict[str, float] = {}
    urgent: set[str] = set()
    for priority, _, name in sorted(map(rank, parts)):
        if priority is Priority.UNRELATED or file_of(name) not in (name, *chosen):
            continue
        suite = suite_of(name)
        with_it_s = suites_s | {suite: suites_s.get(suite, _SUITE_START_S) + parts[name].seconds}
        first = urgent | {suite} if priority <= Priority.CHANGED else urgent
        if elapsed_s(_in_order(with_it_s, first).values()) <= budget_s:
            chosen[name], suites_s, urgent = priority, with_it_s, first

    suites_s = _in_order(suites_s, urgent)
    to_run: dict[str, list[str]] = {suite: [] for suite in suites_s}
    for file in sorted(chosen.keys() & files, key=lambda it: (chosen[it] > Priority.CHANGED, it)):
        to_run[suite_of(file)].append(file)
    left_out: Counter[str] = Counter()
    for name in sorted(parts.keys() - chosen.keys()):
        left_out[name if file_of(name) in chosen else file_of(name)] += parts[name].seconds
    return Plan(files=to_run, left_out=dict(left_out), seconds=elapsed_s(suites_s.values()))


def _parts(files: Collection[str], recorded: Mapping[str, Duration]) -> dict[str, Duration]:
    """What can be chosen. A file with a fleet runs whole, since its tests may build on others."""
    parts = {file: recorded.get(file, _UNRECORDED) for file in files}
    for name, duration in recorded.items():
        file = file_of(name)
        if name == file or file not in parts:
            continue
        if file.startswith(_WITHOUT_FLEET):
            parts[name] = duration
        else:
            seconds, cases = parts[file]
            parts[file] = Duration(seconds + duration.seconds, cases + duration.cases)
    return parts


def _case_s(duration: Duration) -> float:
    return duration.seconds / max(1, duration.cases)


def _in_order(suites_s: Mapping[str, float], first: Collection[str]) -> dict[str, float]:
    order = sorted(suites_s, key=lambda suite: (suite not in first, -suites_s[suite]))
    return {suite: suites_s[suite] for suite in order}


def _changed_paths(base: str) -> list[str]:
    """What differs from where this branch left `base`, committed or not."""
    bases = (base,) if base else ("origin/main", "main", "HEAD")
    forks = [fork for each in bases for fork in git("merge-base", each, "HEAD")]
    if base and not forks:
        raise click.BadParameter(f"no commit in common with {base!r}", param_hint="--base")
    differing = git("diff", "--name-only", forks[0]) if forks else []
    return differing + git("ls-files", "--others", "--exclude-standard")


def _suite(name: str, files: Sequence[str], left_out: Collection[str]) -> Suite:
    deselected = (f"--deselect=tests/{test}" for test in left_out if file_of(test) in files)
    selection = (*(str(TESTS / file) for file in files), *deselected)
    return Suite(TESTS / name, LOGS / "presubmit" / name.replace("/", "-"), selection)


def _print_left_out(chosen: Plan) -> None:
    listing = LOGS / "presubmit-left-out.txt"
    listing.parent.mkdir(parents=True, exist_ok=True)
    listing.write_text("".join(f"tests/{name}\n" for name in chosen.left_out))
    print(f"\nLeft out; {listing.relative_to(TESTS.parent)} names each file and test:")
    for suite in sorted({suite_of(name) for name in chosen.left_out}):
        seconds = sum(s for name, s in chosen.left_out.items() if suite_of(name) == suite)
        print(f"{suite:26}{'part' if suite in chosen.files else 'all':>8}{minutes(seconds):>8}")


@click.command()
@click.option("--base", default="", help="Changes count from here; by default from origin/main.")
@click.option("--dry-run", is_flag=True, help="Print the plan and run nothing.")
def main(base: str, dry_run: bool) -> None:
    """Run the tests that are most likely to fail, until the first failure."""
    files = {str(path.relative_to(TESTS)) for path in TESTS.rglob("test_*.py")}
    chosen = plan(files, durations.load(), failed=failed_files(), changed=_changed_paths(base))
    print(f"planned for {minutes(chosen.seconds)}: {', '.join(chosen.files)}")
    try:
        if dry_run:
            print(*(f"tests/{file}" for each in chosen.files.values() for file in each), sep="\n")
            return
        shutil.rmtree(LOGS / "presubmit", ignore_errors=True)
        suites = {name: _suite(name, each, chosen.left_out) for name, each in chosen.files.items()}
        results = run_suites(suites, exit_first=True)
        sys.exit(any(result.failed for result in results.values()))
    finally:
        _print_left_out(chosen)


if __name__ == "__main__":
    main()
