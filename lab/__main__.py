"""`boreal experiment`: run, list, show and check experiments."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from pathlib import Path

import click
from rich.console import Console

from boreal.command_line.groups import Verbs
from boreal.errors import BadUsage, BorealError
from boreal.names import ENGINE_TITLES
from boreal.operations.interrupt import interrupt_on_termination
from lab import builtin_experiments
from lab.deployments import container_needs
from lab.deployments.regions import GlobalDeployment
from lab.faults import disk_image
from lab.results.result import VerdictStatus
from lab.running import artifacts, cluster_fixture, region_runner, runner
from lab.running.deployment_options import AGAINST, DeploymentOptions, deployment_options
from lab.running.display import Display
from lab.spec.experiment import Experiment

_RESULTS = artifacts.DIRECTORY
_MAX_SEEDS = 1_000_000
_COMMAND = "boreal experiment"
_ENGINES = click.Choice(tuple(ENGINE_TITLES))


@click.group(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
def main() -> None:
    """Run fault-injection experiments and check their results.

    An experiment is a YAML file that describes workloads, the faults to inject while they run, and
    the expectations that must hold. See `boreal docs lab`.

    \b
    Examples:
      boreal experiment list
      boreal experiment run writer-killed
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
    help="Use these random seeds, which determine the targets of the faults and the clients' "
    "operations. Several seeds run in sequence on one cluster, until one fails.",
)
@click.option(
    "--report",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write the HTML report to this file, and the JSON result and the history of "
    f"operations next to it.  [default: {_RESULTS}/NAME-SEED.html]",
)
@click.option(
    "--engine",
    type=_ENGINES,
    help="Run on this database engine.  [default: the engine in the experiment file, "
    "otherwise that of the existing cluster, otherwise postgres]",
)
@deployment_options
def run(
    names: tuple[str, ...],
    seeds: list[int],
    report: Path | None,
    engine: str | None,
    options: DeploymentOptions,
) -> None:
    """Run one or more experiments in sequence.

    FILE is an experiment file, and NAME is a built-in experiment. The command succeeds only if
    every expectation passes.

    \b
    Examples:
      boreal experiment run writer-killed
      boreal experiment run chaos --seed 1-5 --engine mysql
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
@click.option(
    "--against",
    type=AGAINST,
    default="local",
    help="List only the experiments that can run on this kind of deployment.  [default: local]",
)
@click.option(
    "--engine",
    type=_ENGINES,
    help="List only the experiments that can run on this database engine.",
)
def list_(against: str, engine: str | None) -> None:
    """List the built-in experiments.

    \b
    Examples:
      boreal experiment list --engine mysql
    """
    names = builtin_experiments.names()
    width = max(map(len, names)) + 2
    for each in map(builtin_experiments.read, names):
        if engine and runner.unsupported(each, engine):
            continue
        if against == "local" and each.needs_disk_image and (lacking := disk_image.unavailable()):
            click.echo(f"{each.name:<{width}}(needs {lacking})", err=True)
        elif against == "local" or not container_needs.unsupported(each):
            click.echo(f"{each.name:<{width}}{each.description}")


@main.command()
@click.argument("name", metavar="NAME|FILE")
def show(name: str) -> None:
    """Print the definition of an experiment.

    NAME is a built-in experiment, which you can use as a template for your own. For a FILE, the
    command also lists the programs that the experiment would run.

    \b
    Examples:
      boreal experiment show writer-killed > my-experiment.yaml
    """
    if name in builtin_experiments.names() or not Path(name).is_file():
        click.echo(builtin_experiments.text(name), nl=False)
        return
    experiment = builtin_experiments.read(name)
    click.echo(builtin_experiments.file_text(Path(name)), nl=False)
    _print_programs(name, experiment)


def _print_programs(name: str, experiment: Experiment) -> None:
    """Print the programs that an experiment would run.

    Control characters are escaped, so that a command cannot hide a part of itself.
    """
    for who, what in experiment.programs.items():
        click.echo(f"{name}: {who} runs {what if what.isprintable() else repr(what)}", err=True)


@main.command()
@click.argument("files", nargs=-1, required=True, metavar="FILE|NAME...")
@click.option("--engine", type=_ENGINES, help="Validate the experiments for this database engine.")
def check(files: tuple[str, ...], engine: str | None) -> None:
    """Validate experiments without running them.

    FILE is an experiment file, and NAME is a built-in experiment. The command lists the programs
    that each experiment would run, and reports errors with their line numbers.

    \b
    Examples:
      boreal experiment check my-experiment.yaml
    """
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
    """Clean up after an experiment that was killed.

    The command reverts the experiment's faults and deletes its temporary clusters. The next `boreal
    experiment run` also does this.

    \b
    Examples:
      boreal experiment undo --against compose
    """
    done = [f"removed {path}" for path in cluster_fixture.undo_leftovers()]
    if existing := options.existing:
        done += [f"{name} is restored" for name in cluster_fixture.undo(existing)]
    click.echo("\n".join(done) or "there was nothing to undo")


if __name__ == "__main__":
    interrupt_on_termination()  # clean up as after Ctrl-C
    main(prog_name=_COMMAND)
