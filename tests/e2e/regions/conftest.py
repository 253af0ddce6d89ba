"""Two linked fleets for all modules here.

Their first clusters are the two members of the global cluster `main-global`, with one PostgreSQL
instance each. Tests use tables of their own there, and leave both fleets running with the primary
in `east`: `main_global` moves it back. Whatever changes members uses `make_global`. The helpers are
in tests/support/regions.py.
"""

from __future__ import annotations

from contextlib import ExitStack, closing

import pytest

from tests.support.regions import (
    GLOBAL,
    GlobalPair,
    SharedRegions,
    global_cluster,
    region,
    restore_roles,
    roles,
)


@pytest.fixture(scope="package")
def shared_regions():
    with closing(SharedRegions()) as shared:
        yield shared


@pytest.fixture(scope="module")
def fleets(request, shared_regions):
    """`east` and `west`. They are replaced if a failed test has left them in other roles."""
    failed = request.session.testsfailed
    both = shared_regions.acquire()
    yield both
    if request.session.testsfailed > failed and roles(*both) != both:
        shared_regions.close()


@pytest.fixture(scope="module")
def east(fleets):
    """The fleet us-east-2; its first cluster is the primary."""
    return fleets[0]


@pytest.fixture(scope="module")
def west(fleets):
    """The fleet us-west-2; its first cluster is the secondary, with one reader."""
    return fleets[1]


@pytest.fixture
def main_global(east, west):
    """The first clusters as a `GlobalPair`, for a test that changes their roles."""
    yield GlobalPair(GLOBAL, east, west)
    restore_roles(east, west)


@pytest.fixture
def authorities(east, west, tmp_path):
    """Both regions' ca.crt in one file, as docs/connecting.md has it."""
    bundle = tmp_path / "regions.crt"
    bundle.write_text("".join((each.directory / "tls/ca.crt").read_text() for each in (west, east)))
    return str(bundle)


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
