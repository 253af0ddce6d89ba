"""`python -m tests.quorum 1-1000,5000`: plays the simulator with many seeds (`make simulate`).

A run is decided by its seed alone: faults of network and disk at random, then a calm in which the
volume must come to rest. Each seed plays one volume on six nodes, one on more nodes whose members
change, and a replica volume that is promoted beside its source. Its digest is of all
that the nodes and writers hold at the end.
"""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor

from boreal.errors import Internal
from tests.support.quorum.parts import Violation
from tests.support.quorum.replica import run_replica_seed
from tests.support.quorum.simulator import Simulation, run_fleet_seed, run_seed

_ACTIONS = 600
_SHOWN = 20


def seeds_of(text: str) -> Iterator[int]:
    """Read numbers and ranges, with commas between."""
    for word in text.split(","):
        first, _, last = word.partition("-")
        yield from range(int(first), int(last or first) + 1)


def digest(simulation: Simulation) -> str:
    """Two runs with the same one were the same, as far as anybody can tell."""
    told = hashlib.sha256()
    for segment in simulation.segments.values():
        told.update(repr((segment.name, segment.state, segment.dropped)).encode() + segment.log)
    for epoch, writer in simulation.writers.items():
        told.update(repr((epoch, writer.vdl)).encode() + writer.log)
    return told.hexdigest()[:12]


def play(seed: int) -> tuple[int, str, str]:
    """The seed, its digest, and what went wrong; one of the two is empty."""
    try:
        runs = [run(seed, actions=_ACTIONS) for run in (run_seed, run_fleet_seed, run_replica_seed)]
        return seed, "-".join(map(digest, runs)), ""
    except (Violation, Internal) as error:
        return seed, "", f"{type(error).__name__}: {error}"


def main(text: str, play: Callable[[int], tuple[int, str, str]] = play) -> int:
    """Play all seeds; exit status 1 if any found something."""
    seeds = list(seeds_of(text))
    whole, found = hashlib.sha256(), []
    with ProcessPoolExecutor() as by:
        for number, (seed, ended, wrong) in enumerate(by.map(play, seeds, chunksize=16), start=1):
            whole.update(ended.encode())
            if wrong:
                found.append(seed)
                print(f"seed {seed}: {wrong}")
            elif len(seeds) <= _SHOWN:
                print(f"seed {seed}: {ended}")
            if number % 1000 == 0:
                print(f"{number} of {len(seeds)}")
    print(f"{len(seeds)} seeds, {len(found)} with a breach; digest {whole.hexdigest()[:12]}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
