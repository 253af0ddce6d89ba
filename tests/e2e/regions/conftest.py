"""Two linked fleets for all modules here, and fleets of their own for tests that destroy them.

The shared fleets' first clusters are the two members of the global cluster `main-global`, with one
PostgreSQL instance each. Tests use tables of their own there, and leave both fleets running with
the primary in `east`. Whatever changes roles or members uses `make_global` or `make_region`.
The helpers are in tests/support/regions.py.
"""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.support.regions import EAST, WEST, global_cluster, region


@pytest.fixture(scope="package")
def east():
    """The fleet us-east-2; its first cluster is the primary."""
    with region(EAST, "--postgres=bundled") as fleet:
        yield fleet


@pytest.fixture(scope="package")
def west(east):
    """The fleet us-west-2; its first cluster is the secondary, with one reader."""
    with region(WEST, secondary_of=east, readers=1) as fleet:
        yield fleet


@pytest.fixture
def make_global(east, west):
    """`make_global(engine="postgres", readers=1, encrypt=False)` returns a new `GlobalPair`."""
    with ExitStack() as stack:
        yield lambda *engine, **options: stack.enter_context(
            global_cluster(east, west, *engine, **options)
        )


@pytest.fixture
def make_region():
    """`make_region(name, *up_options, engine=, secondary_of=, readers=0)` starts a fleet."""
    with ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(region(*arguments, **options))
