"""`python -m tests.quorum.play 1-1000,5000`: plays the quorum's model by seed (`make simulate`).

A run is decided by its seed alone. It has random faults of the network and the disks, and then a
period without faults, in which all copies must become equal. Each seed has three runs: a volume on
six nodes, a volume whose members are replaced, and a replica volume that is promoted beside its
source. A run's digest covers all that the nodes and writers hold at the end.
`python -m tests.quorum.story SEED` prints a run.
"""

from __future__ import annotations

import hashlib
import sys

from boreal.errors import Internal
from tests.support.quorum.parts import Violation
from tests.support.quorum.replica import run_replica_seed
from tests.support.quorum.simulator import Simulation, run_fleet_seed, run_seed
from tests.support.seed_lists import play_seeds

ACTIONS = 600
RUNS = {"volume": run_seed, "membership": run_fleet_seed, "replica": run_replica_seed}


def digest(simulation: Simulation) -> str:
    """A hash of the final state of all nodes and writers."""
    hashed = hashlib.sha256()
    for segment in simulation.segments.values():
        hashed.update(repr((segment.name, segment.state, segment.dropped)).encode() + segment.log)
    for epoch, writer in simulation.writers.items():
        hashed.update(repr((epoch, writer.vdl)).encode() + writer.log)
    return hashed.hexdigest()[:12]


def play(seed: int) -> tuple[int, str, str]:
    """The seed, its digest, and what went wrong; one of the two is empty."""
    digests = []
    for name, run in RUNS.items():
        try:
            digests.append(digest(run(seed, actions=ACTIONS)))
        except (Violation, Internal) as error:
            story = f"python -m tests.quorum.story {seed} --run {name}"
            return seed, "", f"{type(error).__name__}: {error}; see `{story}`"
    return seed, "-".join(digests), ""


if __name__ == "__main__":
    sys.exit(play_seeds(sys.argv[1], play))
