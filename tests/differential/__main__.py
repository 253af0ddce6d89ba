"""`make differential`."""

from __future__ import annotations

import os
import signal
import sys
import traceback

import click

from boreal.engines import MYSQL, POSTGRES
from boreal.local.ports import PORTS_VARIABLE
from tests.differential import steps as planning
from tests.differential.disturbances import OVERLAPS
from tests.differential.fleets import DEPLOYMENTS, LocalFleet
from tests.differential.oracle import Size
from tests.differential.seeds import Player
from tests.support.seed_lists import seeds_of


def _parse_steps(words, operations):
    steps = [planning.Step.parse(word) for word in words]
    for step in steps:
        for value, known in (
            (step.operation, operations),
            (step.kill, LocalFleet.victims),
            (step.overlap, OVERLAPS),
        ):
            if value and value not in known:
                raise ValueError(f"{step}: {value} is none of {', '.join(known)}")
    return steps


def _hold(run, error):
    traceback.print_exception(error)
    where = getattr(run.fleet, "directory", "containers")
    print(f"{run.oracle}\n{run.writer} in {where}\nCtrl-C removes them", flush=True)
    signal.pause()


def _shorten(player, seed, error):
    def signature(error):
        return type(error), traceback.extract_tb(error.__traceback__)[-1].name

    def fails(steps):
        print(f"\ntrying {len(steps)} steps")
        try:
            player.play(seed, steps)
        except Exception as again:  # noqa: BLE001 - it is compared with the first failure
            return signature(again) == signature(error)
        return False

    return player.command(seed, planning.shorten(player.taken, fails))


@click.command(context_settings={"show_default": True})
@click.option("--seeds", default="1", help="Such as 1-3,7. Each gets a new fleet and oracle.")
@click.option("--engine", type=click.Choice([POSTGRES, MYSQL]), default=POSTGRES)
@click.option("--against", type=click.Choice(list(DEPLOYMENTS)), default="local")
@click.option("--count", type=click.IntRange(0), help="Random steps; 20 unless STEPS are given.")
@click.option("--megabytes", type=click.IntRange(1), default=10, help="Size of the largest table.")
@click.option("--tables", type=click.IntRange(1), default=35, help="Tables in the largest schema.")
@click.option("--version-3", is_flag=True, help="MySQL: run Aurora's version 3 instead of 8.4.")
@click.option("--lower-case", is_flag=True, help="MySQL: set lower_case_table_names to 1.")
@click.option("--resume", is_flag=True, help="Go on from the coverage of earlier runs.")
@click.option("--shorten", is_flag=True, help="After a failure, look for fewer steps that fail.")
@click.option("--hold", is_flag=True, help="After a failure, keep the servers until Ctrl-C.")
@click.argument("steps", nargs=-1)
def main(*, seeds, engine, against, count, steps, **options):
    """Compare Boreal with a stock server across random operations, or across STEPS."""
    os.environ.setdefault(PORTS_VARIABLE, "10000-32767")
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    size = Size(options["megabytes"], options["tables"])
    if (options["version_3"] or options["lower_case"]) and engine != MYSQL:
        raise click.UsageError("--version-3 and --lower-case need --engine=mysql")
    if options["version_3"] and options["lower_case"]:
        raise click.UsageError("choose either --version-3 or --lower-case")
    player = Player(engine, size, against, options["version_3"], options["lower_case"])
    try:
        numbers, given = list(seeds_of(seeds)), _parse_steps(steps, player.operations)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    if count is None:
        count = 0 if given else 20
    if options["resume"]:
        player.load_coverage()
    failures = []
    for seed in numbers:
        print(f"seed {seed}", flush=True)
        try:
            player.play(seed, given, count, _hold if options["hold"] else None)
        except Exception as error:  # noqa: BLE001 - it is shown, and the other seeds still run
            print(f"FAILED\n{''.join(traceback.format_exception(error))}", flush=True)
            failures.append("\n".join(getattr(error, "__notes__", [f"seed {seed}: {error!r}"])))
            if options["shorten"] and player.taken:
                failures[-1] += f"\nshortened: {_shorten(player, seed, error)}"
    print(player.coverage.report(player.operations.values()), flush=True)
    sys.exit("".join(f"\n{failure}\n" for failure in failures).rstrip() or 0)


if __name__ == "__main__":
    main()
