"""Goal: a new fleet runs PostgreSQL 17, and a fleet that stores no major version stays on 16.

Method: the options of `boreal up`, and the files of a fleet that was never started.
"""

import pytest

from boreal.engines import majors
from boreal.local.command_lines import command_line
from boreal.operations.engine_choice import first_postgres, major_of
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import BuildOptions, RegionOptions, UpOptions


@pytest.mark.parametrize(
    ("postgres", "server", "expected"),
    [
        (None, {}, 17),
        ("bundled", {}, 17),
        (None, {"engine_version": "16"}, 0),
        ("16.13", {}, 0),
        ("16.13", {"engine_version": "18"}, 18),
        (None, {"engine": "mysql"}, 0),
    ],
)
def test_the_stored_major_of_a_new_fleet(tmp_path, postgres, server, expected):
    options = UpOptions(
        data_dir=tmp_path, server=ServerOptions(**server), builds=BuildOptions(postgres=postgres)
    )
    assert major_of(options, None) == expected


def test_a_stored_fleet_of_16_keeps_its_installation(config):
    options = UpOptions(data_dir=config.data_dir)
    assert majors.numbered(major_of(options, config)).number == 16
    assert first_postgres(options, config) == "bundled"
    assert "--engine-version=16" in command_line(config, "control")


def test_a_secondary_of_16_runs_16(config, tmp_path):
    regions = RegionOptions(secondary_of=config.data_dir)
    assert major_of(UpOptions(data_dir=tmp_path / "new", regions=regions), None) == 0
