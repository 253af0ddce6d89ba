"""Goal: `make arm` passes, and any machine can look for and lock the engines for Arm.

The conda channels here are directories with an index and no packages.
"""

import json
import platform
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from boreal.engines.majors import MAJORS
from boreal.engines.mysql.installation import BUNDLED_VERSION as MYSQL_VERSION
from boreal.installation import conda, conda_lock
from boreal.local import lock_builds
from tests.support.services import unavailable

_BUILD_SUPPORT = Path(__file__).parents[2] / "build_support"
_ARM = "linux-aarch64"
_ENGINES = [
    *(("postgresql", each.bundled) for each in MAJORS.values()),
    ("pgvector", "0.8.0"),
    ("mysql-server", MYSQL_VERSION),
    ("mysql-client", MYSQL_VERSION),
]


@pytest.fixture
def arm(monkeypatch):
    """The module build_support/arm.py."""
    monkeypatch.syspath_prepend(_BUILD_SUPPORT)
    import arm

    return arm


@pytest.fixture
def offer(tmp_path, monkeypatch):
    """A function that sets up a channel with these packages for Arm, and all engines for x86."""

    def set_up(packages):
        for subdir, offered in {_ARM: packages, "linux-64": _ENGINES, "noarch": []}.items():
            common = {"build": "0", "build_number": 0, "subdir": subdir, "sha256": "ab" * 32}
            records = {
                f"{name}-{version}-0.tar.bz2": {"name": name, "version": version, **common}
                for name, version in offered
            }
            (tmp_path / subdir).mkdir()
            (tmp_path / subdir / "repodata.json").write_text(json.dumps({"packages": records}))
        monkeypatch.setenv(conda.CHANNEL_VARIABLE, tmp_path.as_uri())

    return set_up


@pytest.fixture
def released_lock(tmp_path, monkeypatch):
    """The content of the lock file, which is replaced by a copy."""
    text = conda_lock.LOCK_FILE.read_text()
    monkeypatch.setattr(conda_lock, "LOCK_FILE", tmp_path / "lock.json")
    conda_lock.LOCK_FILE.write_text(text)
    return json.loads(text)


def test_locking_arm_leaves_the_other_platform_alone(offer, released_lock):
    offer(_ENGINES)
    assert CliRunner().invoke(lock_builds.main, [f"--platform={_ARM}"]).exit_code == 0
    lock = json.loads(conda_lock.LOCK_FILE.read_text())
    assert lock["linux-64"] == released_lock["linux-64"]
    assert lock[_ARM].keys() == lock["linux-64"].keys()
    paths = {package["path"] for build in lock[_ARM].values() for package in build}
    assert paths == {f"{_ARM}/{name}-{version}-0.tar.bz2" for name, version in _ENGINES}


def test_nothing_is_locked_if_an_engine_is_missing(offer, released_lock):
    offer(_ENGINES[:-1])
    result = CliRunner().invoke(lock_builds.main, [f"--platform={_ARM}"])
    assert result.exit_code == 1
    assert "mysql-client" in result.output
    assert json.loads(conda_lock.LOCK_FILE.read_text()) == released_lock


async def test_a_complete_channel_gets_no_warning(arm, offer):
    offer(_ENGINES)
    assert await arm.missing_engines() is None


async def test_a_mirror_without_arms_engines_gets_a_warning(arm, offer):
    offer([("zlib", "1.3")])
    assert f"mysql-server {MYSQL_VERSION}" in await arm.missing_engines()


async def test_a_channel_that_lacks_a_bundled_version_is_an_error(arm, offer):
    offer([("postgresql", "16.1"), *_ENGINES[1:]])
    with pytest.raises(SystemExit, match=rf"{_ARM}: postgresql {MAJORS[16].bundled}\.\*$"):
        await arm.missing_engines()


@pytest.mark.timeout(1200)
def test_the_libraries_cross_compile():
    """With zig, as on a machine without a compiler."""
    assert subprocess.call([sys.executable, _BUILD_SUPPORT / "arm.py", "--compile-only"]) == 0


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_boreal_runs_on_arm(arm):
    if platform.machine() != "aarch64" and (reason := arm.arm_root.missing()):
        unavailable(reason)
    assert subprocess.call([sys.executable, _BUILD_SUPPORT / "arm.py"]) == 0
