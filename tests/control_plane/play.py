"""`python -m tests.control_plane.play 1-100`: the control plane, by seed (`make simulate`).

Instances die, freeze and lose storage, time leaps, the control plane is killed within its commits.
Some clusters begin as a replica volume, whose replicators are replaced, report late or fail.
Then all is calm, and a writer must serve. The digest is of the events that the store holds. It is
the same for the same seed, sources and version of hypothesis.
"""

from __future__ import annotations

import hashlib
import logging
import sys

import hypothesis
from hypothesis.stateful import run_state_machine_as_test

from boreal.errors import Internal
from boreal.observability import logs
from tests.support.seed_lists import play_seeds
from tests.unit.control_plane.test_coordinator_at_random import ControlPlaneLife

_SETTINGS = hypothesis.settings(
    max_examples=3,  # the first is always the simplest there is
    stateful_step_count=60,
    database=None,
    deadline=None,
    suppress_health_check=list(hypothesis.HealthCheck),
)


def play(seed: int) -> tuple[int, str, str]:
    """The seed, its digest, and what went wrong; one of the two is empty."""
    logs.configure("simulator", level=logging.CRITICAL)
    told = hashlib.sha256()

    class Noted(ControlPlaneLife):
        def teardown(self) -> None:
            told.update(repr(self.cluster.state.events_after(0)).encode())
            super().teardown()

    try:
        run_state_machine_as_test(hypothesis.seed(seed)(Noted), settings=_SETTINGS)
    except (AssertionError, Internal) as error:
        return seed, "", "\n".join((repr(error), *getattr(error, "__notes__", ())))
    return seed, told.hexdigest()[:12], ""


if __name__ == "__main__":
    sys.exit(play_seeds(sys.argv[1], play))
