"""`boreal experiment`: run, list, show and check experiments."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from pathlib import Path

import click
from rich.console import Console

from boreal.errors import BadUsage, BorealError
from boreal.names import ENGINE_TITLES
from boreal.operations.interrupt import interrupt_on_termination
from boreal_cli.common import Verbs
from lab import artifacts, builtin_experiments, cluster_fixture, region_runner, runner
from lab.deployment_options import AGAINST, DeploymentOptions, deployment_options
from lab.deployments import container_needs
from lab.deployments.regions import GlobalDeployment
from lab.display import Display
from lab.experiment import Experiment
from lab.faults import disk_image
from lab.result import VerdictStatus

_RESULTS = artifacts.DIRECTORY
_MAX_SEEDS = 1_000_000
_COMMAND = "boreal experiment"
_ENGINES = click.Choice(tuple(ENGINE_TITLES))


@click.group(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
def main() -> None:
    """Fault-injection experiments: run workloads and faults on a cluster, and check the outcome.

    Each is a YAML file. Try `boreal experiment list`, then `boreal experiment run writer-killed`.
    """


def _seeds(_context: click.Context, _option: click.Parameter, text: str) -> list[int]:
    seeds: list[int] = []
    for part in text.split(","):
        found = re.fullmatch(r"(\d{1,10})(?:-(\d{1,10}))?", part)
        if not found or not (more := range(int(found[1]), int(found[2] or found[1]) + 1)):
            raise click.BadParameter(f"{part!r} is neither a number nor a range such as 1-20")
        if len(seeds) + len(more) > _MAX_SEEDS:
            raise click.BadParameter(f"give at most {_MAX_SEEDS} seeds")
        seeds += more
    return seeds


@main.command()
@click.argument("names", nargs=-1, required=True, metavar="FILE|NAME...")
@click.option(
    "--seed",
    "seeds",
    default="1",
    show_default=True,
    metavar="N|FIRST-LAST,...",
    callback=_seeds,
    help="Several seeds run in sequence on one cluster, until one fails.",
)
@click.option(
    "--report",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The HTML report's path; the JSON result and the history go next to it.  "
    f"[default: {_RESULTS}/NAME-SEED.html]",
)
@click.option(
    "--engine",
    type=_ENGINES,
    help="The engine to run on.  [default: the file's, else the existing cluster's, else postgres]",
)
@deployment_options
def run(
    names: tuple[str, ...],
    seeds: list[int],
    report: Path | None,
    engine: str | None,
    options: DeploymentOptions,
) -> None:
    """Run experiments in sequence. Succeeds only if every expectation passes.

    The seed determines the faults' targets and the clients' operations.
    """
    if report and len(names) * len(seeds) > 1:
        raise BadUsage("--report names one file, for one experiment; leave it out for several")
    experiments = [builtin_experiments.read(name, engine) for name in names]
    for experiment in experiments:
        options.check(experiment)
    (report.parent if report else _RESULTS).mkdir(parents=True, exist_ok=True)
    display = Display(Console())
    for left in cluster_fixture.undo_leftovers():
        display.log(f"removed {left}, left by a killed experiment")
    arguments = f" --engine {engine}{options.arguments}" if engine else options.arguments
    suffix = f"-{engine}" if engine else ""
    outcomes = Counter[VerdictStatus]()
    fixture = click.get_current_context().with_resource(options.fixture(display))
    for experiment, name in zip(experiments, names, strict=True):
        display.log(f"{experiment.name}: {experiment.description}")
        with fixture(experiment) as deployment:
            for seed in seeds:
                command = f"{_COMMAND} run {shlex.quote(name)} --seed {seed}{arguments}"
                result = (
                    region_runner.run(experiment, seed, deployment, display, command)
                    if isinstance(deployment, GlobalDeployment)
                    else runner.run(experiment, seed, deployment, display, command)
                )
                display.verdicts(result)
                page = report or _RESULTS / f"{experiment.name}{suffix}-{seed}.html"
                for what, path in artifacts.save(
                    result, page, deployment.state_dir / "logs"
                ).items():
                    display.log(f"{what:<8}{path}")
                outcomes[result.holds] += 1
                if result.holds is VerdictStatus.FAILED:
                    break
    if outcomes.total() > 1:
        display.log(", ".join(f"{outcomes[each]} {each}" for each in VerdictStatus))
    if outcomes.keys() - {VerdictStatus.PASSED}:
        raise SystemExit(1)


@main.command("list")
@click.option("--against", type=AGAINST, default="local", help="Only those that can be run there.")
@click.option("--engine", type=_ENGINES, help="Only those that are for it, or for any engine.")
def list_(against: str, engine: str | None) -> None:
    """List the built-in experiments."""
    for each in map(builtin_experiments.read, builtin_experiments.names()):
        if engine and runner.unsupported(each, engine):
            continue
        if against == "local" and each.needs_disk_image and (lacking := disk_image.unavailable()):
            click.echo(f"{each.name:<28}(needs {lacking})", err=True)
        elif against == "local" or not container_needs.unsupported(each):
            click.echo(f"{each.name:<28}{each.description}")


@main.command()
@click.argument("name", metavar="NAME|FILE")
def show(name: str) -> None:
    """Print a built-in experiment, as a template for your own, or a file and what it runs."""
    if name in builtin_experiments.names() or not Path(name).is_file():
        click.echo(builtin_experiments.text(name), nl=False)
        return
    experiment = builtin_experiments.read(name)
    click.echo(builtin_experiments.file_text(Path(name)), nl=False)
    _print_programs(name, experiment)


def _print_programs(name: str, experiment: Experiment) -> None:
    """Control characters are escaped, so that a command cannot hide a part of itself."""
    for who, what in experiment.programs.items():
        click.echo(f"{name}: {who} runs {what if what.isprintable() else repr(what)}", err=True)


@main.command()
@click.argument("files", nargs=-1, required=True, metavar="FILE|NAME...")
@click.option("--engine", type=_ENGINES, help="As `run` takes it.")
def check(files: tuple[str, ...], engine: str | None) -> None:
    """Validate experiment files and print the commands in them. Errors name the line."""
    wrong = 0
    for name in files:
        try:
            experiment = builtin_experiments.read(name, engine)
        except (BorealError, OSError) as error:
            wrong += 1
            click.echo(str(error), err=True)
        else:
            click.echo(f"{name}: {experiment.duration_s:g} s, good")
            _print_programs(name, experiment)
    if wrong:
        raise SystemExit(1)


@main.command()
@deployment_options
def undo(options: DeploymentOptions) -> None:
    """Clean up after a killed run: undo its faults and delete its temporary clusters.

    The next `run` does this too.
    """
    done = [f"removed {path}" for path in cluster_fixture.undo_leftovers()]
    if existing := options.existing:
        done += [f"{name} is restored" for name in cluster_fixture.undo(existing)]
    click.echo("\n".join(done) or "there was nothing to undo")


if __name__ == "__main__":
    interrupt_on_termination()  # clean up as after Ctrl-C
    main(prog_name=_COMMAND)
