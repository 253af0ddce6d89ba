"""`python -m tests.quorum.membership 1-100000`: plays only the runs with membership changes.

It uses one process and prints its progress, so an interrupted run can go on from the last seed.
"""

from __future__ import annotations

import sys

from boreal.errors import Internal
from tests.support.quorum.parts import Violation
from tests.support.quorum.simulator import run_fleet_seed
from tests.support.seed_lists import seeds_of

_PROGRESS_SEEDS = 1000


def main(text: str) -> int:
    """Play all seeds; exit status 1 if any found something."""
    seeds, breaches, changes = list(seeds_of(text)), 0, 0
    for number, seed in enumerate(seeds, start=1):
        try:
            changes += run_fleet_seed(seed).world.group.epoch
        except (Violation, Internal) as error:
            breaches += 1
            print(f"seed {seed}: {type(error).__name__}: {error}", flush=True)
        if number % _PROGRESS_SEEDS == 0 or number == len(seeds):
            print(
                f"up to seed {seed}: {number} of {len(seeds)} seeds, {changes} membership changes, "
                f"{breaches} with a breach",
                flush=True,
            )
    return 1 if breaches else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
