"""Goal: most experiments run in containers, and each restarts only the services that it must."""

import pytest

from lab import builtin_experiments
from lab.deployments.container_needs import setups, unsupported

_NAMES = ("control", "endpoints", "db-1", "db-2", "sn-1", "sn-3", "sn-6")


def test_most_built_in_experiments_are_supported():
    experiments = map(builtin_experiments.read, builtin_experiments.names())
    assert sum(not unsupported(each) for each in experiments) >= 29


@pytest.mark.parametrize(
    ("name", "supervised"),
    [
        ("zone-and-writer-lost", ()),
        ("planned-failovers", ()),
        ("control-plane-slow", ("control",)),
        ("disk-lost", ("sn-3", "sn-6")),
        ("bits-flip", ("sn-1", "sn-3", "sn-6")),
        ("cold-readers", ("db-1", "db-2")),
        ("writer-cut-off", _NAMES),
    ],
)
def test_who_is_supervised(name, supervised):
    assert setups(builtin_experiments.read(name), _NAMES).keys() == set(supervised)


def test_instances_get_the_settings_and_the_cache_size():
    setup = setups(builtin_experiments.read("cold-readers"), _NAMES)["db-2"]
    assert setup.arguments == ("--setting=shared_buffers=2MB", "--cache-size=16777216")
