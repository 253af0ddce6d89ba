"""Goal: nothing that a release offered is removed or changes its type.

Method: the lines in tests/released/interface must be among those derived from today's source.
"""

import re
import subprocess
import tomllib

import pytest

from boreal import __version__
from tests.released import interface
from tests.released.json_fields import differences, fields


@pytest.mark.parametrize("part", interface.PARTS)
def test_what_was_released_is_still_there(part):
    released = interface.stored(part.__name__)
    assert released
    assert sorted(released - set(part())) == []


def test_the_fields_of_every_released_json_option_are_stored():
    suffix = " --json: flag"
    verbs = {
        line.removeprefix("boreal ").removesuffix(suffix)
        for line in interface.stored("commands")
        if line.startswith("boreal ") and line.endswith(suffix)
    }
    stored = {re.split(r" (\$|\(|--)", line)[0] for line in interface.stored("json")}
    assert verbs - stored == {"backups list"}  # `backups` is its short form
    assert "rehearse" in stored  # its options are those of `python -m lab.rehearse`


@pytest.mark.parametrize(
    ("today", "expected"),
    [
        ({"nodes": [{"lag": 0.5, "new": ""}]}, []),
        ({"nodes": [{"lag": None}]}, []),
        ({"nodes": [{"lag": "1"}]}, ["$.nodes[].lag was number and is string"]),
        ({"nodes": [{}]}, ["$.nodes[].lag is missing"]),
        ({}, ["$.nodes is missing"]),
    ],
)
def test_json_may_only_gain_fields(today, expected):
    released = set(fields("$", {"nodes": [{"lag": 1}]}))
    assert list(differences(released, set(fields("$", today)))) == expected


def test_the_package_and_the_changelog_have_the_programs_version():
    project = tomllib.loads((interface.ROOT / "pyproject.toml").read_text())["project"]
    assert project["version"] == __version__
    heading = "Unreleased" if ".dev" in __version__ else __version__
    assert f"\n## {heading}\n" in (interface.ROOT / "CHANGELOG.md").read_text()


def test_make_help_lists_every_target():
    shown = subprocess.check_output(["make", "-s", "help"], cwd=interface.ROOT, text=True)
    listed = {line.split()[0] for line in shown.splitlines() if line.startswith(" ")}
    assert set(interface.make()) - listed == {"compose-start"}
