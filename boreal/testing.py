"""For tests of yours: each gets a PostgreSQL that begins as one you prepared.

It is a clone, gone afterwards; how large the prepared one is does not matter. In `conftest.py`:

    pytest_plugins = ["boreal.testing"]

Then a test that takes `boreal_dsn` gets a connection string. `boreal_session_dsn` is one for all
tests of a process. What to clone is said by `pytest --boreal-data-dir` and `--boreal-from`.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from boreal.client.recovery_target import RecoveryTarget
from boreal.local import cluster
from boreal_cli.clusters import create, drop, new_spec
from boreal_cli.reporter import Silent


@contextmanager
def cloned(data_dir: Path | None = None, source: str = "") -> Iterator[str]:
    """Within it there is a clone of that cluster or snapshot; yields how to connect.

    `data_dir` is as for the `boreal` command, and that cluster must be up. BadUsage.
    """
    told = os.environ.get("BOREAL_DATA_DIR")
    first = cluster.load(data_dir or (Path(told) if told else cluster.default_data_dir()))
    name = f"test-{secrets.token_hex(6)}"
    dsn = create(first, new_spec(name, source, RecoveryTarget()), None, 0, Silent())
    try:
        yield dsn
    finally:
        asyncio.run(drop(first, name, Silent()))


def pytest_addoption(parser: pytest.Parser) -> None:
    """Say what is cloned."""
    group = parser.getgroup("boreal")
    group.addoption("--boreal-data-dir", type=Path, help="The cluster, as of the boreal command.")
    group.addoption("--boreal-from", default="", help="Its clone or snapshot.  [default: itself]")


def _cloned(config: pytest.Config) -> Iterator[str]:
    with cloned(config.getoption("boreal_data_dir"), config.getoption("boreal_from")) as dsn:
        yield dsn


@pytest.fixture
def boreal_dsn(pytestconfig: pytest.Config) -> Iterator[str]:
    """A database for this test."""
    yield from _cloned(pytestconfig)


@pytest.fixture(scope="session")
def boreal_session_dsn(pytestconfig: pytest.Config) -> Iterator[str]:
    """A database for all tests of this process."""
    yield from _cloned(pytestconfig)
