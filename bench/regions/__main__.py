"""The command `python -m bench.regions`. It exits with 1 if a role change lost what it must not."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import click

from bench import harness, machine
from bench.regions import role_changes, throughput, visibility
from bench.regions.fleets import Setup
from bench.workspace import make_workspace, require_disk
from boreal.engines import MYSQL
from boreal.engines.majors import DEFAULT
from boreal.engines.mysql.binaries import find_binaries as find_mysql
from boreal.engines.postgres.binaries import find_binaries

_PARTS = ("lag", "switchover", "failover", "throughput")
"""The measurements, in the order in which they run.

The last one ignores Ctrl-C from its clean-up on, as `harness.fresh_cluster` does.
"""
_POSITIVE = click.IntRange(1)


def _metadata(setup: Setup) -> dict[str, object]:
    require_disk(setup.directory)
    with make_workspace(setup.directory) as workspace:
        binaries = (
            find_mysql(workspace)
            if setup.engine == MYSQL
            else find_binaries(workspace, DEFAULT.bundled)
        )
        return {
            "date": datetime.now(UTC).isoformat(timespec="seconds"),
            "machine": machine.describe_machine(setup.directory),
            "versions": machine.describe_versions(binaries),
            "engine": setup.engine,
            "round_trip_ms": setup.round_trip_ms,
        }


def _parts(setup: Setup, plan: dict[str, Any]) -> dict[str, Callable[[], dict[str, Any]]]:
    return {
        "lag": partial(visibility.measure, setup, plan["rate"], plan["lag_seconds"]),
        "switchover": partial(
            role_changes.switchovers,
            setup,
            rounds=plan["switchovers"],
            every_s=plan["every"],
            rate=plan["ledger_rate"],
        ),
        "failover": partial(
            role_changes.failovers, setup, rounds=plan["failovers"], rate=plan["ledger_rate"]
        ),
        "throughput": partial(
            throughput.measure,
            setup,
            clients=plan["clients"],
            seconds=plan["seconds"],
            load_s=60 * plan["minutes"],
        ),
    }


@click.command(context_settings={"show_default": True})
@click.option("--part", "parts", multiple=True, type=click.Choice(_PARTS), help="[default: all]")
@harness.engine_option
@click.option("--round-trip-ms", default=80, type=click.IntRange(0, 2000))
@click.option("--rate", default=500, type=click.IntRange(2), help="lag: commits a second.")
@click.option("--lag-seconds", default=30, type=_POSITIVE, help="lag: of the measurement.")
@click.option("--switchovers", default=20, type=click.IntRange(1, 100))
@click.option("--every", default=8, type=click.IntRange(2, 30), help="Seconds between them.")
@click.option("--failovers", default=3, type=_POSITIVE, help="Each kills the primary region.")
@click.option("--ledger-rate", default=200, type=_POSITIVE, help="During both, in each region.")
@click.option("--clients", default=8, type=click.IntRange(1, 64), help="throughput: of the load.")
@click.option("--minutes", default=4, type=_POSITIVE, help="throughput: of the whole load.")
@click.option("--seconds", default=3, type=click.IntRange(1, 10), help="throughput: of each side.")
@harness.dir_option
@harness.results_option
def main(
    *,
    parts: Sequence[str],
    engine: str,
    round_trip_ms: int,
    directory: Path,
    results: Path,
    **plan: Any,
) -> None:
    """Measure a global cluster of two temporary regions, and write a JSON file for each part."""
    setup = Setup(engine=engine, round_trip_ms=round_trip_ms, directory=directory, results=results)
    holds, measure = True, _parts(setup, plan)
    with harness.command_errors():
        for part in (each for each in _PARTS if each in parts or not parts):
            found = {**_metadata(setup), "plan": plan, **measure[part]()}
            path = harness.write_result(results, f"regions-{part}", found)
            print(found["summary"], f"Written to {path}", sep="\n", flush=True)
            holds = holds and bool(found.get("holds", True))
    sys.exit(0 if holds else 1)


if __name__ == "__main__":
    main()
