"""`python -m tests.quorum.regions 1-100000`: plays global clusters (`make simulate`)."""

from __future__ import annotations

import hashlib
import sys

from boreal.errors import Internal
from tests.support.quorum.region_volume import Violation
from tests.support.quorum.regions import run_global_seed
from tests.support.seed_lists import play_seeds


def play(seed: int) -> tuple[int, str, str]:
    """The seed, its digest, and what went wrong; one of the two is empty."""
    try:
        regions = run_global_seed(seed).regions
    except (Violation, Internal) as error:
        return seed, "", f"{type(error).__name__}: {error}"
    ended = [(region.record, region.volume.durable, region.snapshots) for region in regions]
    return seed, hashlib.sha256(repr(ended).encode()).hexdigest()[:12], ""


if __name__ == "__main__":
    sys.exit(play_seeds(sys.argv[1], play))
