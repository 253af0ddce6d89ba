"""Goal: a new fleet is like Aurora unless it opts out, and a stored one is left as it is.

Method: the change that `boreal up` would ask of the catalog, for a fleet that was never started.
"""

import json

import pytest

from boreal.local import cluster
from boreal.model import like_aurora
from boreal.operations.prepare import change_asked_for
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import UpOptions


@pytest.mark.parametrize(
    ("variable", "asked", "expected"),
    [
        ("", None, True),
        ("", False, False),
        ("0", None, False),
        ("0", True, True),
        ("1", None, True),
    ],
)
def test_a_new_fleet_is_like_aurora_unless_it_opts_out(
    config, monkeypatch, variable, asked, expected
):
    monkeypatch.setenv(like_aurora.VARIABLE, variable)
    options = UpOptions(data_dir=config.data_dir, server=ServerOptions(like_aurora=asked))
    change = change_asked_for(options, config, None)
    assert like_aurora.is_on(change.settings) is expected
    assert (change.like_aurora is not False) is expected


def test_the_variable_does_not_change_a_stored_fleet(config, monkeypatch):
    monkeypatch.setenv(like_aurora.VARIABLE, "0")
    assert not change_asked_for(UpOptions(data_dir=config.data_dir), config, config)


def test_a_cluster_file_of_release_1_2_opens(config):
    path = config.data_dir / "cluster.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"like_aurora": True}))
    assert cluster.load(config.data_dir) == config
