"""`boreal experiment`: run experiments, list and show those that come with Boreal, check files."""

from __future__ import annotations

import re
import shlex
import signal
from collections import Counter
from pathlib import Path

import click
from rich.console import Console

from boreal.errors import BadUsage, BorealError
from boreal_cli.common import Verbs
from lab import artifacts, builtin_experiments, cluster_fixture, runner
from lab.deployment_options import AGAINST, DeploymentOptions, deployment_options
from lab.deployments import containers
from lab.display import Display
from lab.result import VerdictStatus

_RESULTS = Path("lab-results")
_MAX_SEEDS = 1_000_000
_COMMAND = "boreal experiment"


@click.group(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
def main() -> None:
    """Experiments: do something to a cluster under load, and see what holds.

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
    help="Several follow each other on one cluster, up to the first that fails.",
)
@click.option(
    "--report",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Where the page goes; the result as JSON and the history go beside it.  "
    f"[default: {_RESULTS}/NAME-SEED.html]",
)
@deployment_options
def run(
    names: tuple[str, ...], seeds: list[int], report: Path | None, options: DeploymentOptions
) -> None:
    """Run experiments one after the other. Succeeds only if all expectations of all hold.

    The same seed makes the same choices: who is hit, and what clients ask.
    """
    if report and len(names) * len(seeds) > 1:
        raise BadUsage("--report names one file, for one experiment; leave it out for several")
    experiments = [builtin_experiments.read(name) for name in names]
    for experiment in experiments if options.against != "local" else ():
        containers.check(experiment)
    (report.parent if report else _RESULTS).mkdir(parents=True, exist_ok=True)
    display = Display(Console())
    for left in cluster_fixture.undo_leftovers():
        display.log(f"removed {left}, which an experiment that was killed had left")
    outcomes = Counter[VerdictStatus]()
    for experiment, name in zip(experiments, names, strict=True):
        display.log(f"{experiment.name}: {experiment.description}")
        with options.deployment(experiment, display) as deployment:
            for seed in seeds:
                command = f"{_COMMAND} run {shlex.quote(name)} --seed {seed}{options.words}"
                result = runner.run(experiment, seed, deployment, display, command)
                display.verdicts(result)
                page = report or _RESULTS / f"{experiment.name}-{seed}.html"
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
def list_(against: str) -> None:
    """List the experiments that come with Boreal."""
    for each in map(builtin_experiments.read, builtin_experiments.names()):
        if against == "local" or not containers.unsupported(each):
            click.echo(f"{each.name:<28}{each.description}")


@main.command()
@click.argument("name")
def show(name: str) -> None:
    """Print one of them, to begin a file of your own with."""
    click.echo(builtin_experiments.text(name), nl=False)


@main.command()
@click.argument("files", nargs=-1, required=True, metavar="FILE|NAME...")
def check(files: tuple[str, ...]) -> None:
    """Say whether files can be run, and on which line they are wrong. Nothing is started."""
    wrong = 0
    for name in files:
        try:
            experiment = builtin_experiments.read(name)
        except (BorealError, OSError) as error:
            wrong += 1
            click.echo(str(error), err=True)
        else:
            click.echo(f"{name}: {experiment.duration_s:g} s, good")
            for load in experiment.loads:
                if "file" in load.options:
                    click.echo(
                        f"{name}: workload {load.name} runs {load.options['file']}", err=True
                    )
    if wrong:
        raise SystemExit(1)


@main.command()
@deployment_options
def undo(options: DeploymentOptions) -> None:
    """Undo what an experiment left that was killed itself. The next `run` does it, too.

    Clusters that it had made are deleted.
    """
    done = [f"removed {path}" for path in cluster_fixture.undo_leftovers()]
    if there := options.there:
        done += [f"{name} is at work again" for name in cluster_fixture.undo(there)]
    click.echo("\n".join(done) or "there was nothing to undo")


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # nohup ignores one
            signal.signal(number, signal.default_int_handler)  # as Ctrl-C: all is undone
    main(prog_name=_COMMAND)
