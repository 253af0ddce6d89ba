"""Goal: a failed download fails the build, with its remedy, and the next build goes on from there.

Method: a directory of downloads that lacks one of them, and mirrors that are empty directories.
"""

import platform

import build_inputs
import locale_sources
import pinned_downloads
import pytest
from extension_sources import SOURCES

CONDA = f"conda-{platform.machine()}"
DOWNLOADS = {
    CONDA: r"PostgreSQL 17's headers: .*BOREAL_CONDA_CHANNEL",
    f"glibc-{locale_sources.VERSION}": r"en_US.UTF-8: .*BOREAL_DEBIAN_MIRROR",
    **{
        f"{each.name}-{each.version}": rf"{each.name} {each.version}: .*BOREAL_DEBIAN_MIRROR"
        for each in SOURCES
    },
}


@pytest.fixture(autouse=True)
def empty_mirrors(tmp_path, monkeypatch):
    empty = (tmp_path / "empty").as_uri()
    monkeypatch.setenv("BOREAL_BUILD_INPUTS", str(tmp_path))
    for variable in ("BOREAL_CONDA_CHANNEL", "BOREAL_DEBIAN_MIRROR"):
        monkeypatch.setenv(variable, empty)
    for address in ("_GITHUB", "_SNAPSHOTS"):
        monkeypatch.setattr(pinned_downloads, address, empty)


@pytest.mark.parametrize("missing", DOWNLOADS)
def test_the_build_stops_until_it_has_every_download(tmp_path, missing):
    for name in DOWNLOADS.keys() - {missing}:
        (tmp_path / name).mkdir()
    with pytest.raises(SystemExit, match=DOWNLOADS[missing]) as failure:
        build_inputs.definitions(tmp_path)
    assert str(failure.value).count("cannot download") == 1
    assert {each.name for each in tmp_path.iterdir()} == DOWNLOADS.keys() - {missing}

    (tmp_path / missing).mkdir()
    assert build_inputs.definitions(tmp_path)["POSTGRES_MAJORS"] == "16;17;18"
