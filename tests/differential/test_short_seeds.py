"""Goal: an application gets a stock server's answers across operations that follow each other.

Method: fixed steps of the differential test. `make differential` takes many more, at random.
"""

import pytest

from tests.differential.oracle import Size
from tests.differential.seeds import Player
from tests.differential.steps import Step


@pytest.mark.expects("restart", "failover")
@pytest.mark.parametrize(
    ("engine", "words"),
    [
        pytest.param("postgres", "rds-migration:1:aws failover:2:aws backtrack:3", id="postgres"),
        pytest.param("mysql", "blue-green:3", id="mysql"),
        pytest.param(
            "postgres",
            "failover:1 clone:2 blue-green:3:aws major-upgrade:4 restore:5 zero-etl:6",
            marks=pytest.mark.long,
            id="postgres-copies",
        ),
        # Its replication is that of tests/e2e/imports/test_mysql_live.py.
        pytest.param("mysql", "rds-migration:1:aws blue-green:3", marks=pytest.mark.long, id="rds"),
    ],
)
def test_a_short_seed(engine, words):
    steps = [Step.parse(word) for word in words.split()]
    player = Player(engine, Size(megabytes=1, tables=2))
    player.play(0, steps)
    assert list(player.coverage.operations) == [step.operation for step in steps]


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
@pytest.mark.parametrize(
    ("mode", "words"),
    [
        pytest.param(
            "version_3",
            "failover:1 clone:2 blue-green:3:aws restore:5 zero-etl:6 logical-import:7",
            id="mysql-version-3",
        ),
        pytest.param(
            "lower_case",
            "zero-etl:1 failover:2 blue-green:4:aws logical-import:5 archive-restore:6 backtrack:7",
            id="mysql-lower-case",
        ),
    ],
)
def test_a_seed_in_another_mode(mode, words):
    steps = [Step.parse(word) for word in words.split()]
    player = Player("mysql", Size(megabytes=1, tables=2), **{mode: True})
    player.play(0, steps)
    assert list(player.coverage.operations) == [step.operation for step in steps]
