"""`python -m tests.simulation`: plays seeds, stories, scripts or mutations (`make simulate`)."""

import gc
import hashlib
import multiprocessing
import os
import pickle
import sys
import tempfile
import textwrap
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

if os.environ.get("PYTHONHASHSEED") != "0":  # it decides the order of sets of names
    os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})

import tests.simulation.seams  # noqa: F401

# isort: split
import click

from boreal.system.files import allow_open_files
from tests.simulation import recording, run
from tests.simulation.mutations import MUTATIONS
from tests.simulation.scenario import of_seed
from tests.simulation.scripts import RARE, SCRIPTS
from tests.simulation.stories import STORIES
from tests.support.seed_lists import seeds_of

_LAST_LINES = 30
_LISTED_SEEDS = 20
_SEARCHED_SEEDS = 20
_ROUTINE = ("storage link", "page process started", "bundle stored", "instance changed")


def _play(scenario, *, with_story):
    gc.disable()
    with tempfile.TemporaryDirectory(prefix="boreal-simulation-", dir="/dev/shm") as directory:
        return run.play(scenario, Path(directory), with_story=with_story)


def play_all(scenarios, *, with_story=False):
    """Yield the outcomes of scenarios. Each is played in a new fork of this process."""
    workers = min(len(scenarios), os.process_cpu_count()) or 1
    with multiprocessing.get_context("fork").Pool(workers, maxtasksperchild=1) as pool:
        yield from pool.imap(partial(_play, with_story=with_story), scenarios)


def shrunk(scenario, outcome):
    """Leave out faults, one at a time, for as long as the same invariant still breaks."""
    smaller = [scenario.without(each) for each in scenario.faults]
    for candidate, result in zip(smaller, play_all(smaller), strict=True):
        if result.failure and result.invariant == outcome.invariant:
            return shrunk(candidate, result)
    return scenario


def tell(scenario, *, last_lines=None, whole=False):
    """Print a scenario's faults and what the processes log; return its outcome."""
    (outcome,) = play_all([scenario], with_story=True)
    lines = [x for x in outcome.story if whole or not any(each in x for each in _ROUTINE)]
    print(f"With {scenario.page_copies} page copies, counted from the first commit:")
    print(*(f"- {each}" for each in scenario.faults), sep="\n", end="\n\n")
    print(*lines[-last_lines:] if last_lines else lines, sep="\n")
    print(f"\n{outcome.failure or f'{outcome.commits} commits; every invariant holds'}")
    return outcome


@click.group()
def main():
    """Run Boreal's WAL path on a simulated clock, network and disk."""
    allow_open_files()
    gc.freeze()


_LOG = click.option("--log", is_flag=True, help="Print all that the processes log.")
_MUTATION = click.option("--mutation", type=click.Choice(MUTATIONS), help="Give the code this bug.")


@main.command()
@click.argument("numbers", type=lambda text: list(seeds_of(text)))
@click.option("--script", type=click.Choice(SCRIPTS), help="Keep these faults; vary only the rest.")
@_LOG
@_MUTATION
def seeds(numbers, script, log, mutation):
    """Play the scenarios of the seeds NUMBERS, such as 1-100,500, and shrink the first failure."""
    scenarios = [_scenario(seed, script, mutation) for seed in numbers]
    if log:
        outcomes = [tell(each, whole=True) for each in scenarios]
        sys.exit(any(each.failure for each in outcomes))
    began, digest, simulated_s, failed = time.monotonic(), hashlib.sha256(), 0.0, []
    for index, outcome in enumerate(play_all(scenarios)):
        digest.update(outcome.digest.encode())
        simulated_s += outcome.simulated_s
        if outcome.failure:
            failed.append((scenarios[index], outcome))
        if outcome.failure or len(numbers) <= _LISTED_SEEDS:
            print(f"seed {numbers[index]}: {outcome.failure or outcome.digest}", flush=True)
        if (index + 1) % 1000 == 0:
            print(f"{index + 1} of {len(numbers)}", flush=True)
    print(
        f"{len(numbers)} seeds, {len(failed)} failed; digest {digest.hexdigest()[:12]}; "
        f"{simulated_s / 60:.0f} simulated minutes in {time.monotonic() - began:.0f} s"
    )
    if failed:
        print(f"\nSeed {failed[0][0].seed}, with the fewest faults that still fail.")
        tell(shrunk(*failed[0]), last_lines=_LAST_LINES)
    sys.exit(bool(failed))


@main.command()
@click.argument("names", nargs=-1, type=click.Choice(STORIES))
@_LOG
@_MUTATION
def stories(names, log, mutation):
    """Tell the named stories, or all."""
    has_failed = False
    for name in names or STORIES:
        story = STORIES[name]
        print(f"# {name}", textwrap.fill(story.lesson, 100), sep="\n\n", end="\n\n")
        outcome = tell(replace(story.scenario, mutation=mutation), whole=log)
        lines = iter(outcome.story)
        missing = next((x for x in story.shows if not any(x in line for line in lines)), None)
        print(f"The story does not go on with {missing!r}.\n" if missing else "")
        has_failed |= bool(outcome.failure or missing)
    sys.exit(has_failed)


@main.command()
@click.argument("script", type=click.Choice(SCRIPTS))
@click.argument("file", type=click.File("wb"))
def record(script, file):
    """Play a scripted scenario, and pickle what its writers and storage nodes were given."""
    calls = recording.record()
    outcome = _play(SCRIPTS[script], with_story=False)
    pickle.dump(calls, file)
    file.flush()
    os._exit(bool(outcome.failure))  # an ordinary exit would resume the run's coroutines


@main.command()
def scripts():
    """Play each rare coincidence of faults once."""
    outcomes = dict(zip(RARE, play_all([*RARE.values()]), strict=True))
    for name, outcome in outcomes.items():
        missed = "".join(f"; it lacks the step {each!r}" for each in outcome.missed_steps)
        print(f"{name}: {outcome.failure or 'every invariant holds'}{missed}")
    sys.exit(any(each.failure or each.missed_steps for each in outcomes.values()))


@main.command()
@click.argument("names", nargs=-1, type=click.Choice(MUTATIONS))
def mutations(names):
    """Give the code each named bug, or each of all, and search for a seed that shows it."""
    survivors = [name for name in names or MUTATIONS if not _is_caught(name)]
    sys.exit(f"not caught: {', '.join(survivors)}" if survivors else 0)


def _is_caught(name):
    mutation = MUTATIONS[name]
    for seed in range(_SEARCHED_SEEDS):
        scenario = _scenario(seed, mutation.script, name)
        (outcome,) = play_all([scenario])
        if outcome.failure and outcome.invariant == mutation.invariant:
            # The scenario must be harmless without the bug.
            (sound,) = play_all([replace(scenario, mutation=None)])
            print(f"{name}, seed {seed}: {sound.failure or outcome.failure}"[:200], flush=True)
            return not sound.failure
    return False


def _scenario(seed, script, mutation):
    return replace(SCRIPTS[script] if script else of_seed(seed), seed=seed, mutation=mutation)


main()
