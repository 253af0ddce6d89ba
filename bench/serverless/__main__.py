"""The commands of `python -m bench.serverless`. Each prints a summary and writes a JSON file."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from bench import harness, machine
from bench.mysql import sysbench
from bench.serverless import fleet, resume, shrink, step, waves
from boreal.engines import MYSQL
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange

_MEGABYTES = click.IntRange(1, 10_000)


def _range(text: str) -> CapacityRange:
    try:
        return CapacityRange.parse(text)
    except BadUsage as error:
        raise click.BadParameter(error.message) from error


_capacity_option = click.option("--capacity", type=_range, metavar="MIN:MAX", default="0.5:16")


def _fleet_options[Command: Callable[..., None]](command: Command) -> Command:
    return harness.engine_option(harness.dir_option(harness.results_option(command)))


def _publish(results: Path, part: str, found: Mapping[str, Any]) -> None:
    path = harness.write_result(results, f"serverless-{part}", found)
    print(found["summary"], f"Written to {path}", sep="\n", flush=True)


@click.group(context_settings={"show_default": True})
def main() -> None:
    """Measure serverless instances in a temporary fleet."""


@main.command("step")
@_capacity_option
@click.option("--clients", default=8, type=click.IntRange(1, 64))
@click.option("--rounds", default=8, type=click.IntRange(2))
@click.option(
    "--seconds", default=5, type=click.IntRange(1, 60), help="Duration of each side of a round."
)
@click.option("--writes", is_flag=True, help="pgbench -N instead of -S. sysbench always writes.")
@_fleet_options
def step_(
    *, capacity: CapacityRange, engine: str, directory: Path, results: Path, **plan: Any
) -> None:
    """Measure a step from idle to full load, beside a provisioned instance of the maximum size."""
    with harness.command_errors():
        if engine == MYSQL:
            sysbench.require()
        with fleet.temporary(engine, directory) as made:
            found = step.measure(made, capacity, **plan)
    plan["capacity"] = str(capacity)
    _publish(results, "step", {**made.metadata, "plan": plan, **found})


@main.command("shrink")
@_capacity_option
@click.option("--megabytes", default=600, type=_MEGABYTES, help="Size of the scanned table.")
@click.option("--seconds", default=45, type=click.IntRange(1), help="Duration of the load.")
@_fleet_options
def shrink_(
    *, capacity: CapacityRange, engine: str, directory: Path, results: Path, **plan: Any
) -> None:
    """Measure the time to shrink back to the minimum after a load, and the memory freed.

    It needs root, to see how much shared memory the server has allocated.
    """
    with harness.command_errors(), fleet.temporary(engine, directory) as made:
        found = shrink.measure(made, capacity, **plan)
    plan["capacity"] = str(capacity)
    _publish(results, "shrink", {**made.metadata, "plan": plan, **found})


@main.command("resume")
@click.option(
    "--capacity",
    "ranges",
    type=_range,
    metavar="MIN:MAX",
    multiple=True,
    default=("0.5:16", "0.5:2"),
)
@click.option("--megabytes", default=10, type=_MEGABYTES, help="Size of the queried table.")
@click.option("--rounds", default=8, type=click.IntRange(1))
@_fleet_options
def resume_(
    *, ranges: Sequence[CapacityRange], engine: str, directory: Path, results: Path, **plan: Any
) -> None:
    """Measure the time to the first query after a pause."""
    with harness.command_errors(), fleet.temporary(engine, directory) as made:
        found = resume.measure(made, ranges, **plan)
    _publish(results, "resume", {**made.metadata, "plan": plan, **found})


@main.command("waves")
@click.option("--minutes", default=60, type=click.IntRange(waves.MIN_MINUTES, 60))
@click.option(
    "--rate",
    default=60,
    type=click.IntRange(2, 1000),
    help="Each instance's scans of 1 MB a second, for one minute in three.",
)
@click.option("--megabytes", default=250, type=_MEGABYTES, help="Size of the scanned table.")
@harness.engine_option
@harness.results_option
def waves_(*, engine: str, results: Path, **plan: Any) -> None:
    """Run waves of load with failovers. The exit code is 1 unless every expectation passes."""
    began = datetime.now(UTC)
    metadata = {
        "date": began.isoformat(timespec="seconds"),
        "machine": machine.describe_machine(Path("/var/tmp")),
        "engine": engine,
    }
    report = results / f"serverless-waves-report-{began:%Y%m%d-%H%M%S}.html"
    with harness.command_errors():
        found = waves.measure(waves.experiment_of(engine, **plan), report)
    _publish(results, "waves", {**metadata, "plan": plan, **found})
    sys.exit(0 if found["holds"] else 1)


if __name__ == "__main__":
    main()
