"""Goal: an application gets a stock server's answers across operations that follow each other.

Method: fixed steps of the differential test. `make differential` takes many more, at random.
"""

import pytest

from tests.differential.oracle import Size
from tests.differential.seeds import Player
from tests.differential.steps import Step


@pytest.mark.expects("restart", "failover")
def test_a_short_seed():
    """With MySQL, because PostgreSQL has end-to-end tests of these operations in CI."""
    steps = [Step.parse(word) for word in ("rds-migration:1:aws", "blue-green:3")]
    player = Player("mysql", Size(megabytes=1, tables=2))
    player.play(0, steps)
    assert list(player.coverage.operations) == [step.operation for step in steps]
