"""Goal: a new fleet is like Aurora unless it opts out, and no command accepts --like-aurora and
then leaves a cluster without that mode.

Method: the files of a fleet that was never started.
"""

from dataclasses import replace

import pytest
from click.testing import CliRunner

from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.operations.engine_choice import mode_of
from boreal.operations.reporter import Silent
from boreal.testing.requirements import Requirements
from boreal_cli.main import main


@pytest.mark.parametrize("options", [(), ("--cluster=main",)])
def test_up_refuses_the_option_for_a_cluster_without_the_mode(config, options):
    arguments = ["up", f"--data-dir={config.data_dir}", "--like-aurora", *options]
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 2
    assert "NAME --like-aurora" in " ".join(result.output.split())
    assert cluster.load(config.data_dir) == config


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
def test_a_new_fleet_is_like_aurora_unless_it_opts_out(monkeypatch, variable, asked, expected):
    monkeypatch.setenv("BOREAL_LIKE_AURORA", variable)
    assert mode_of(None, Silent(), asked=asked) is expected


def test_up_keeps_the_mode_of_a_stored_cluster(config):
    assert not mode_of(config, Silent(), asked=None)
    replace(config, like_aurora=True).save()
    for asked in (None, True, False):
        assert mode_of(cluster.load(config.data_dir), Silent(), asked=asked)


def test_the_fixtures_take_a_running_fleet_only_in_the_mode_that_they_need(config):
    like_aurora = replace(config, like_aurora=True)
    for asked, fleet in ((None, like_aurora), (True, like_aurora), (False, config)):
        required = Requirements(like_aurora=asked)
        assert [x for x in (config, like_aurora) if required.accepts_default_fleet(x)] == [fleet]
        required.check(fleet)
    with pytest.raises(BadUsage, match="is not like Aurora"):
        Requirements(like_aurora=True).check(config)
    with pytest.raises(BadUsage, match="is like Aurora"):
        Requirements(like_aurora=False).check(like_aurora)
