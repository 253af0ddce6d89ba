"""`python -m tests.quorum.story SEED`: prints one run of the simulator, message by message."""

from __future__ import annotations

import signal

import click

from boreal.errors import Internal
from tests.quorum.play import ACTIONS, RUNS, digest
from tests.support.quorum.parts import Violation
from tests.support.quorum.replica import run_replica_seed
from tests.support.quorum.simulator import Simulation
from tests.support.quorum.story import Story


def _labelled(label: str) -> Story:
    return Story(lambda line: click.echo(f"{label:<8}{line}"))


def _play(seed: int, run: str) -> Simulation:
    if run == "replica":
        observers = (_labelled("source"), _labelled("replica"))
        return run_replica_seed(seed, actions=ACTIONS, observers=observers)
    return RUNS[run](seed, actions=ACTIONS, observer=Story(click.echo))


@click.command()
@click.argument("seed", type=int)
@click.option(
    "--run",
    type=click.Choice(list(RUNS)),
    default="volume",
    show_default=True,
    help="Which of the seed's three runs to print: a volume on six nodes, a volume whose members "
    "are replaced, or a replica volume that is promoted beside its source.",
)
def main(seed: int, run: str) -> None:
    """Print the run that `make simulate` plays for SEED, message by message.

    Each line begins with the simulated time in seconds. A line with an arrow is a message, at the
    moment when it arrives. A line with a star is a change of a node or a writer. Writers are named
    by their epochs, and the LSNs count bytes from 0.
    """
    try:
        simulation = _play(seed, run)
    except (Violation, Internal) as error:
        raise click.ClickException(f"{type(error).__name__}: {error}") from error
    click.echo(f"All invariants held. The run's digest is {digest(simulation)}.")


if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # `head` and `less` may close the pipe early
    main()
