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
from lab import keeping, premises, runner, shelf
from lab.result import Holds
from lab.screen import Screen
from lab.sites import containers
from lab.where import AGAINST, Where, where_options

_RESULTS = Path("lab-results")
_COMMAND = "boreal experiment"


@click.group(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
def main() -> None:
    """Experiments: do something to a cluster under load, and see what holds.

    Each is a YAML file. Try `boreal experiment list`, then `boreal experiment run writer-killed`.
    """


def _seeds(_context: click.Context, _option: click.Parameter, text: str) -> range:
    found = re.fullmatch(r"(\d{1,10})(?:-(\d{1,10}))?", text)
    if found and (seeds := range(int(found[1]), int(found[2] or found[1]) + 1)):
        return seeds
    raise click.BadParameter(f"{text!r} is neither a number nor a range such as 1-20")


@main.command()
@click.argument("names", nargs=-1, required=True, metavar="FILE|NAME...")
@click.option(
    "--seed",
    "seeds",
    default="1",
    show_default=True,
    metavar="N|FIRST-LAST",
    callback=_seeds,
    help="Several follow each other on one cluster, up to the first that fails.",
)
@click.option(
    "--report",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Where the page goes; the result as JSON and the history go beside it.  "
    f"[default: {_RESULTS}/NAME-SEED.html]",
)
@where_options
def run(names: tuple[str, ...], seeds: range, report: Path | None, where: Where) -> None:
    """Run experiments one after the other. Succeeds only if all expectations of all hold.

    The same seed makes the same choices: who is hit, and what clients ask.
    """
    if report and len(names) * len(seeds) > 1:
        raise BadUsage("--report names one file, for one experiment; leave it out for several")
    experiments = [shelf.read(name) for name in names]
    for experiment in experiments if where.against != "local" else ():
        containers.check(experiment)
    (report.parent if report else _RESULTS).mkdir(parents=True, exist_ok=True)
    screen = Screen(Console())
    for left in premises.undo_leftovers():
        screen.tell(f"removed {left}, which an experiment that was killed had left")
    outcomes = Counter[Holds]()
    for experiment, name in zip(experiments, names, strict=True):
        screen.tell(f"{experiment.name}: {experiment.description}")
        with where.site(experiment, screen) as site:
            for seed in seeds:
                command = f"{_COMMAND} run {shlex.quote(name)} --seed {seed}{where.words}"
                result = runner.run(experiment, seed, site, screen, command)
                screen.verdicts(result)
                page = report or _RESULTS / f"{experiment.name}-{seed}.html"
                for what, path in keeping.keep(result, page, site.home / "logs").items():
                    screen.tell(f"{what:<8}{path}")
                outcomes[result.holds] += 1
                if result.holds is Holds.FAILED:
                    break
    if outcomes.total() > 1:
        screen.tell(", ".join(f"{outcomes[each]} {each}" for each in Holds))
    if outcomes.keys() - {Holds.PASSED}:
        raise SystemExit(1)


@main.command("list")
@click.option("--against", type=AGAINST, default="local", help="Only those that can be run there.")
def list_(against: str) -> None:
    """List the experiments that come with Boreal."""
    for each in map(shelf.read, shelf.names()):
        if against == "local" or each.deeds <= containers.DEEDS:
            click.echo(f"{each.name:<28}{each.description}")


@main.command()
@click.argument("name")
def show(name: str) -> None:
    """Print one of them, to begin a file of your own with."""
    click.echo(shelf.text(name), nl=False)


@main.command()
@click.argument("files", nargs=-1, required=True, metavar="FILE|NAME...")
def check(files: tuple[str, ...]) -> None:
    """Say whether files can be run, and on which line they are wrong. Nothing is started."""
    wrong = 0
    for name in files:
        try:
            experiment = shelf.read(name)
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
@where_options
def undo(where: Where) -> None:
    """Undo what an experiment left that was killed itself. The next `run` does it, too.

    Clusters that it had made are deleted.
    """
    done = [f"removed {path}" for path in premises.undo_leftovers()]
    if there := where.there:
        done += [f"{name} is at work again" for name in premises.undo(there)]
    click.echo("\n".join(done) or "there was nothing to undo")


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # nohup ignores one
            signal.signal(number, signal.default_int_handler)  # as Ctrl-C: all is undone
    main(prog_name=_COMMAND)
