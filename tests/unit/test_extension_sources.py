"""Goal: the build compiles only the archive that was pinned, from the first address that has it.

Method: a mirror, the projects' tags and an archive of snapshots, in directories.
"""

import gzip
import hashlib
import io
import tarfile

import pinned_downloads
import pytest
from extension_sources import SOURCES, Source, obtain

from boreal.engines.majors import MAJORS


def _archive(text):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        member = tarfile.TarInfo("any-name/example.c")
        member.size = len(text)
        archive.addfile(member, io.BytesIO(text))
    return packed.getvalue()


PINNED = _archive(b"pinned")
SHA256 = hashlib.sha256(gzip.decompress(PINNED)).hexdigest()
SOURCE = Source("example", "1.0", (17,), "pg-example", "owner/v1.tar.gz", "0" * 40, SHA256)
PLACES = (
    "mirror/pool/main/p/pg-example/pg-example_1.0.orig.tar.gz",
    f"tags/{SOURCE.on_github}",
    f"files/{SOURCE.sha1}",
)


@pytest.fixture
def offer(tmp_path, monkeypatch):
    def offer(*contents):
        for place, content in zip(PLACES, contents, strict=False):
            if content:
                (tmp_path / place).parent.mkdir(parents=True)
                (tmp_path / place).write_bytes(content)

    monkeypatch.setenv("BOREAL_DEBIAN_MIRROR", (tmp_path / "mirror").as_uri())
    monkeypatch.setattr(pinned_downloads, "_GITHUB", (tmp_path / "tags").as_uri())
    monkeypatch.setattr(pinned_downloads, "_SNAPSHOTS", (tmp_path / "files").as_uri())
    return offer


OFFERS = {
    "in the pool": [PINNED],
    "gone from the pool": [None, PINNED],
    "another in the pool": [_archive(b"other"), PINNED],
    "cut short": [PINNED[:40], PINNED],
    "an error page": [b"<html>", PINNED],
    "compressed otherwise": [None, gzip.compress(gzip.decompress(PINNED), compresslevel=1)],
    "only in the snapshots": [None, None, PINNED],
}


@pytest.mark.parametrize("case", OFFERS)
def test_the_pinned_archive_is_unpacked(offer, tmp_path, case):
    offer(*OFFERS[case])
    assert (obtain(SOURCE, tmp_path) / "example.c").read_text() == "pinned"


def test_another_archive_is_refused_with_a_remedy(offer, tmp_path):
    offer(_archive(b"other"))
    with pytest.raises(OSError, match=r"its checksum differs.*BOREAL_DEBIAN_MIRROR"):
        obtain(SOURCE, tmp_path)
    assert not (tmp_path / "example-1.0").exists()


def test_the_slower_of_two_builds_uses_the_directory_of_the_faster(tmp_path):
    for build in ("faster", "slower"):
        (tmp_path / build).mkdir()
        (tmp_path / build / "example.c").write_text(build)
        pinned_downloads.publish(tmp_path / build, tmp_path / "home")
    assert (tmp_path / "home/example.c").read_text() == "faster"


def test_each_extension_has_one_source_for_each_major_version():
    for name in {source.name for source in SOURCES}:
        majors = [major for source in SOURCES if source.name == name for major in source.majors]
        assert majors == list(MAJORS), name
