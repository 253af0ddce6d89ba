"""Goal: a minor version that is newer than redo was tested with runs only if it was asked for,
and one that cannot load Boreal's extension never.

Method: installations whose server is a script that claims a version.
"""

from __future__ import annotations

import pytest

from boreal.engines import MYSQL, POSTGRES, versions
from boreal.engines.majors import DEFAULT
from boreal.engines.postgres import installation
from boreal.engines.versions import untested
from boreal.errors import BadUsage
from boreal.installation.conda import CHANNEL_VARIABLE
from boreal.local import install_builds
from boreal.local.builds import BUNDLED_VERSIONS
from boreal.operations.tested_versions import check_installation, default_postgres
from boreal_cli.summary import Terminal
from control_plane.runtime.local_builds import LocalBuilds
from data_import.postgres.physical.checks import check_minor_version
from tests.support.engine_builds import fake_build


@pytest.fixture
def newer(tmp_path):
    return str(fake_build(tmp_path / "newer", "16.100 (Debian 16.100-1)"))


def test_the_tested_versions_are_those_that_the_tests_of_redo_run():
    assert all(versions.tested(engine, each) == each for engine, each in BUNDLED_VERSIONS.items())
    assert not untested(POSTGRES, "16.9")
    assert not untested(MYSQL, f"{BUNDLED_VERSIONS[MYSQL]}-log")


def test_up_needs_the_option_unless_the_fleet_has_the_installation(newer, capsys):
    for engine, chosen in ((POSTGRES, newer), (POSTGRES, "16.99"), (MYSQL, "8.4.99")):
        for former in (None, "bundled"):
            with pytest.raises(BadUsage, match="--allow-untested-version"):
                check_installation(engine, chosen, former, Terminal(), allow=False)
        check_installation(engine, chosen, None, Terminal(), allow=True)
        check_installation(engine, chosen, chosen, Terminal(), allow=False)
        assert "".join(capsys.readouterr()).count("is newer than") == 2


def test_an_untested_or_too_old_system_package_is_not_the_default(tmp_path, monkeypatch):
    oldest = ("16.5", str(tmp_path / "16.5"))
    for version, expected in (("16.99", "bundled"), ("16.4", "bundled"), oldest):
        monkeypatch.setattr(installation, "SYSTEM", fake_build(tmp_path / version, version))
        assert default_postgres() == expected


@pytest.mark.parametrize(("old", "oldest"), [("16.4", "16.5"), ("17.0", "17.1")])
async def test_a_build_that_is_too_old_is_refused(tmp_path, monkeypatch, old, oldest):
    monkeypatch.setenv(CHANNEL_VARIABLE, (tmp_path / "nowhere").as_uri())
    builds, refusal = LocalBuilds(tmp_path), f"{old} lacks .* oldest version .* is {oldest}"
    for source in (str(fake_build(tmp_path / "old", f"{old} (Debian)")), old, f"{old}+postgis"):
        with pytest.raises(BadUsage, match=refusal):
            await builds.add(source, allow_untested=True)
    with pytest.raises(BadUsage, match=refusal):
        install_builds.download(old, tmp_path / "image", allow_untested=True)
    await builds.add(str(fake_build(tmp_path / "oldest", oldest)))
    assert [each.version for each in builds.known] == [DEFAULT.bundled, oldest]


async def test_a_build_is_added_only_with_the_option(tmp_path, newer):
    builds = LocalBuilds(tmp_path)
    for source in (newer, "16.99", "8.4.99"):
        with pytest.raises(BadUsage, match="--allow-untested-version"):
            await builds.add(source)
    assert [each.version for each in builds.known] == [DEFAULT.bundled]
    await builds.add(newer, allow_untested=True)
    assert [each.version for each in builds.known] == [DEFAULT.bundled, "16.100"]


@pytest.mark.parametrize(
    ("version", "allow", "expected"),
    [("16.99 (Debian)", False, ["refused"]), ("16.99", True, ["note"]), ("16.2", False, [])],
)
def test_a_physical_import_needs_the_option(version, allow, expected):
    assert [
        each.severity for each in check_minor_version(version, allow_untested=allow)
    ] == expected
