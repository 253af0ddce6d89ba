"""Goal: the build compiles only the archive that was pinned, from the first address that has it.

Method: a mirror and an archive of snapshots, in directories.
"""

import hashlib
import io
import tarfile

import pytest

from boreal.engines.majors import MAJORS
from build_support import extension_sources
from build_support.extension_sources import SOURCES, Source, obtain


def _archive(text):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        member = tarfile.TarInfo("any-name/example.c")
        member.size = len(text)
        archive.addfile(member, io.BytesIO(text))
    return packed.getvalue()


PINNED = _archive(b"pinned")
SOURCE = Source("example", "1.0", (17,), "pg-example", "0" * 40, hashlib.sha256(PINNED).hexdigest())


@pytest.fixture
def offer(tmp_path, monkeypatch):
    def offer(in_pool, in_snapshots):
        pool = tmp_path / "mirror/pool/main/p/pg-example/pg-example_1.0.orig.tar.gz"
        for path, content in ((pool, in_pool), (tmp_path / "files" / SOURCE.sha1, in_snapshots)):
            if content:
                path.parent.mkdir(parents=True)
                path.write_bytes(content)

    monkeypatch.setenv("BOREAL_DEBIAN_MIRROR", (tmp_path / "mirror").as_uri())
    monkeypatch.setattr(extension_sources, "_SNAPSHOTS", (tmp_path / "files").as_uri())
    return offer


@pytest.mark.parametrize(
    "in_pool", [PINNED, None, _archive(b"other")], ids=["there", "gone", "bad"]
)
def test_the_pinned_archive_is_unpacked(offer, tmp_path, in_pool):
    offer(in_pool, None if in_pool == PINNED else PINNED)
    assert (obtain(SOURCE, tmp_path) / "example.c").read_text() == "pinned"


def test_another_archive_is_refused_with_a_remedy(offer, tmp_path):
    offer(_archive(b"other"), None)
    with pytest.raises(OSError, match=r"its checksum differs.*BOREAL_DEBIAN_MIRROR"):
        obtain(SOURCE, tmp_path)
    assert not (tmp_path / "example-1.0").exists()


def test_each_extension_has_one_source_for_each_major_version():
    for name in {source.name for source in SOURCES}:
        majors = [major for source in SOURCES if source.name == name for major in source.majors]
        assert majors == list(MAJORS), name
