"""The options of the pytest plugin `boreal.testing`.

They are a plugin of their own, which pytest loads by its entry point: it must know an option before
it looks for `conftest.py`, or it takes the value for a path of tests. Every run of pytest imports
this module, so it imports little.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import Final

import pytest

from boreal.names import ENGINE_TITLES

_OPTIONS: Final = (
    *("--boreal-data-dir", "--boreal-from"),
    *("--boreal-engine", "--boreal-engine-version", "--boreal-locale"),
)
_VARIABLE: Final = "PYTEST_ADDOPTS"
_RESTART_WITH: Final = pytest.StashKey[list[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the `--boreal-*` options, which choose the cluster that tests clone and what it must
    have.
    """
    data_dir, source, engine, engine_version, locale = _OPTIONS
    group = parser.getgroup("boreal")
    group.addoption(data_dir, type=Path, help="The cluster's --data-dir.")
    group.addoption(source, default="", help="Its clone or snapshot.  [default: main]")
    group.addoption(
        engine,
        choices=list(ENGINE_TITLES),
        help="The engine that the tests need.  [default: the running cluster's, else postgres]",
    )
    group.addoption(engine_version, help="The version that the tests need, such as 18.")
    group.addoption(locale, help="The locale that the tests need, such as en_US.UTF-8.")
    group.addoption(
        "--boreal-like-aurora",
        action="store_true",
        default=None,
        help="The tests need Aurora's refusals, which a throwaway fleet has anyway.",
    )
    group.addoption(
        "--boreal-no-like-aurora",
        action="store_false",
        dest="boreal_like_aurora",
        default=None,
        help="The tests need a cluster that only logs what Aurora refuses.",
    )


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config, args: list[str]) -> Generator[None]:
    """Skip this run's tests and schedule a rerun, if pytest has taken an option's value for a path
    of tests.

    pytest chooses its configuration file by those paths before it loads any plugin, and so would
    ignore the project's file without a message.
    """
    given = list(early_config.invocation_params.args)
    added = shlex.split(os.environ.get(_VARIABLE, ""))
    if (_joined(given), _joined(added)) != (given, added):
        if added:
            os.environ[_VARIABLE] = shlex.join(_joined(added))
        early_config.stash[_RESTART_WITH] = _joined(given)
        early_config.known_args_namespace.noconftest = True
        early_config.known_args_namespace.capture = "no"
        args.clear()
    return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> int | None:
    """Rerun pytest with `=` between options and their values, if it had taken a value for a path of
    tests.
    """
    if _RESTART_WITH not in config.stash:
        return None
    return pytest.main(config.stash[_RESTART_WITH], config.invocation_params.plugins)


def _joined(arguments: Iterable[str]) -> list[str]:
    joined: list[str] = []
    for argument in arguments:
        if joined and joined[-1] in _OPTIONS and os.path.lexists(argument):
            joined[-1] += f"={argument}"
        else:
            joined.append(argument)
    return joined
