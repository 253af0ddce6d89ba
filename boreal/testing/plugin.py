"""The pytest plugin's fixtures. Its options are in `boreal.pytest_options`.

A project may load this for every run. gRPC and botocore are therefore imported only by a fixture.
"""

from __future__ import annotations

import hashlib
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

from boreal.errors import BadUsage
from boreal.system.environment import Overrides
from boreal.testing.workspace import Workspace

if TYPE_CHECKING:
    from boreal.testing.aws import AwsApi
    from boreal.testing.run import Prepare, Run

_WORKSPACE: Final = pytest.StashKey[Workspace]()
_RUN: Final = pytest.StashKey["Run"]()
_TEMPLATE_KEYS: Final = pytest.StashKey[dict[int, str]]()
"""The pytest stash key of a dictionary from the `id` of each `boreal_prepare` value to the key of
its template database. Those keys are the same in all workers.
"""
_WORKER_INPUT: Final = "boreal_workspace"


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Give a worker of pytest-xdist the workspace of its controller, which outlives it."""
    node.workerinput[_WORKER_INPUT] = str(_workspace(node.config).directory)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[object], request: Any
) -> Generator[None, object, object]:
    """Give each definition and parameter of the fixture `boreal_prepare` a template database of its
    own.
    """
    value = yield
    if fixturedef.argname == "boreal_prepare":
        function = fixturedef.func
        place = (fixturedef.baseid, function.__module__, function.__qualname__, request.param_index)
        keys = request.config.stash.setdefault(_TEMPLATE_KEYS, {})
        keys[id(value)] = hashlib.sha256(repr(place).encode()).hexdigest()[:16]
    return value


def _workspace(config: pytest.Config) -> Workspace:
    if _WORKSPACE not in config.stash:
        shared = getattr(config, "workerinput", {}).get(_WORKER_INPUT, "")
        is_here = shared and Path(shared).exists()  # a worker may be on another machine
        config.stash[_WORKSPACE] = Workspace(Path(shared)) if is_here else Workspace.create()
        config.add_cleanup(config.stash[_WORKSPACE].close)
    return config.stash[_WORKSPACE]


def _run(config: pytest.Config) -> Run:
    from boreal.testing.cluster import named_data_dir
    from boreal.testing.requirements import Requirements
    from boreal.testing.run import Run

    if _RUN not in config.stash:
        config.stash[_RUN] = Run(
            _workspace(config),
            data_dir=config.getoption("boreal_data_dir") or named_data_dir(),
            source=config.getoption("boreal_from"),
            required=Requirements(
                engine=config.getoption("boreal_engine"),
                engine_version=config.getoption("boreal_engine_version"),
                locale=config.getoption("boreal_locale"),
                like_aurora=config.getoption("boreal_like_aurora"),
            ),
        )
        config.add_cleanup(config.stash[_RUN].close)
    return config.stash[_RUN]


def _apply(overrides: Overrides, patch: pytest.MonkeyPatch) -> None:
    for name, value in overrides.items():
        if value is None:
            patch.delenv(name, raising=False)
        else:
            patch.setenv(name, value)


@contextmanager
def _clients_of(dsn: str, run: Run, patch: pytest.MonkeyPatch) -> Iterator[None]:
    """Lead the engine's clients to `dsn`, whatever the shell has set, until `patch` is undone."""
    from boreal.operations.program_environment import overrides

    with overrides(url=dsn, authority=run.authority) as changes:
        _apply(changes, patch)
        yield


@pytest.fixture(scope="session")
def boreal_prepare() -> Prepare:
    """The fixture to override: it returns a function that fills the template database, given its
    connection string.
    """
    return lambda _dsn: None


@pytest.fixture
def boreal_database(
    pytestconfig: pytest.Config, boreal_prepare: Prepare, monkeypatch: pytest.MonkeyPatch
) -> Iterator[str]:
    """The connection string of this test's own database, a copy of the template database that
    `boreal_prepare` fills.
    """
    key = pytestconfig.stash.get(_TEMPLATE_KEYS, {}).get(id(boreal_prepare))
    if key is None or not callable(boreal_prepare):
        raise BadUsage("boreal_prepare must be a fixture that returns a function of a DSN")
    run = _run(pytestconfig)

    def prepare(dsn: str) -> object:
        with pytest.MonkeyPatch.context() as patch, _clients_of(dsn, run, patch):
            return boreal_prepare(dsn)

    with run.database(prepare, key) as dsn, _clients_of(dsn, run, monkeypatch):
        yield dsn


@pytest.fixture
def boreal_aws(
    pytestconfig: pytest.Config, boreal_database: str, monkeypatch: pytest.MonkeyPatch
) -> AwsApi:
    """The Data API's endpoint, keys and ARNs for `boreal_database`. It also sets AWS's environment
    variables for the test.
    """
    from boreal.testing.aws import overrides_of

    aws = _run(pytestconfig).aws(boreal_database)
    _apply(overrides_of(aws), monkeypatch)
    return aws


@pytest.fixture
def boreal_dsn(pytestconfig: pytest.Config, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The connection string of a clone of the cluster, for this test."""
    run = _run(pytestconfig)
    with run.clone() as dsn, _clients_of(dsn, run, monkeypatch):
        yield dsn


@pytest.fixture(scope="session")
def boreal_session_dsn(pytestconfig: pytest.Config) -> Iterator[str]:
    """The connection string of a clone of the cluster, for all tests of this process."""
    run = _run(pytestconfig)
    with run.clone() as dsn, pytest.MonkeyPatch.context() as patch, _clients_of(dsn, run, patch):
        yield dsn
