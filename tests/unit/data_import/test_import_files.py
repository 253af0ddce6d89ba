"""Goal: a file to import is recognized by its content, and is read exactly or refused.

Method: small files in every wrapping, cut at every length or with changed bytes; scripts with each
kind of quoting; tar files with members that must not be unpacked.
"""

from __future__ import annotations

import bz2
import codecs
import gzip
import io
import lzma
import random
import tarfile
import zipfile
from compression import zstd

import lz4.frame
import pytest

from boreal.errors import BadUsage, BorealError, CorruptData
from data_import.files import script, unpack
from data_import.files.compression import CHUNK_BYTES, decompressed
from data_import.files.dump_plan import DumpPlan
from data_import.files.recognize import Kind, recognize
from data_import.files.text import Text

DUMP = "--\n-- PostgreSQL database dump\n--\nSELECT 'Zoë, 東京';\n".encode()


def zipped(*contents):
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        for number, content in enumerate(contents):
            archive.writestr(f"file{number}", content)
    return packed.getvalue()


def tarred(*members):
    """Of pairs of a name and a content, or for a link a name and its target as text."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in members:
            member = tarfile.TarInfo(name)
            if isinstance(content, str):
                member.type, member.linkname = tarfile.SYMTYPE, content
                tar.addfile(member)
            else:
                member.size = len(content)
                tar.addfile(member, io.BytesIO(content))
    return packed.getvalue()


COMPRESSORS = {
    "gzip": gzip.compress,
    "bzip2": lambda data: bz2.compress(data, 1),
    "xz": lambda data: lzma.compress(data, preset=0),
    "zstd": lambda data: zstd.compress(data, options={zstd.CompressionParameter.checksum_flag: 1}),
    "lz4": lambda data: lz4.frame.compress(data, content_checksum=True),
    "zip": zipped,
}


@pytest.fixture
def file(tmp_path):
    def write(content):
        path = tmp_path / "misleading.csv"
        path.write_bytes(content)
        return path

    return write


def read(path):
    with decompressed(path) as content:
        return content.read()


@pytest.mark.parametrize("name", COMPRESSORS)
def test_a_compressed_file_is_read_whole_or_refused(file, name):
    packed = COMPRESSORS[name](DUMP)
    assert read(file(packed)) == DUMP
    assert recognize(file(packed)) is Kind.PLAIN_DUMP
    if name != "zip":
        assert read(file(packed * 2)) == DUMP * 2  # as parallel compressors write it
    for length in range(6, len(packed), 7):
        with pytest.raises(CorruptData, match=name):
            read(file(packed[:length]))
    rng = random.Random(1)
    for _ in range(20):
        damaged = bytearray(packed)
        damaged[rng.randrange(6, len(packed))] ^= 1 << rng.randrange(8)
        try:
            content = read(file(damaged))
        except BorealError:
            continue
        assert content == DUMP


@pytest.mark.parametrize(
    ("content", "kind"),
    [
        (codecs.BOM_UTF8 + DUMP.replace(b"\n", b"\r\n"), Kind.PLAIN_DUMP),
        (zipped(gzip.compress(b"PGDMP\1\16\0\4\10\1")), Kind.CUSTOM_DUMP),
        (b"-- MySQL dump 10.13\n" + DUMP, Kind.MYSQL_DUMP),
        (b"\n/*!40101 SET @OLD_CHARACTER_SET_CLIENT=1 */;", Kind.MYSQL_DUMP),
        (gzip.compress(tarred(("x/1.dat", b""), ("x/toc.dat", b""))), Kind.PACKED_DIRECTORY),
    ],
    ids=range(5),
)
def test_kinds(file, content, kind):
    assert recognize(file(content)) is kind


@pytest.mark.parametrize(
    ("content", "found"),
    [
        (b"", "empty"),
        (b"id,name\n1,x\n", "text without the header"),
        (b"PAR1\0", "Parquet"),
        (DUMP.replace(b"\n", b"\r"), "converted to CR"),
        (b"\x7fELF\0", "7f 45 4c 46"),
        (DUMP.decode().encode("utf-16"), "PowerShell"),
        (DUMP.decode().encode("utf-16-be"), "PowerShell"),
        (codecs.BOM_UTF8 + b"PGDMP", "PowerShell"),
        (zipped(DUMP, DUMP), "zip archive of 2 files"),
        (tarred(("notes", b"")), "'notes'"),
        (tarred(("0" * 24, b"")), "tar file of WAL"),
    ],
    ids=range(11),
)
def test_other_files_are_named(file, content, found):
    with pytest.raises(BadUsage, match=found):
        recognize(file(content))


def test_windows_text():
    def text(content):
        return Text(io.BytesIO(content)).content.read()

    assert text(codecs.BOM_UTF8 + DUMP.replace(b"\n", b"\r\n")) == DUMP
    assert text(b"--\n'a\r\nb'") == b"--\n'a\r\nb'"
    across_chunks = b"x" * (CHUNK_BYTES - 1)
    assert text(b"\r\n" + across_chunks + b"\r\n\r\r\n") == b"\n" + across_chunks + b"\n\r\n"
    looks_garbled = "MÃ¼ller\n".encode() + b"\xe9"
    assert text(codecs.BOM_UTF8 + looks_garbled) == looks_garbled


@pytest.mark.parametrize("member", [("../out", b"x"), ("/out", b"x"), ("link", "..")])
def test_tar_members_stay_inside(file, tmp_path, member):
    with pytest.raises(BadUsage, match="the tar file has"):
        unpack.extract(file(tarred(member)), tmp_path / "copy")
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["copy", "misleading.csv"]


def test_a_tar_file_is_unpacked_whole_or_refused(file, tmp_path):
    whole = tarred(("a", b"1" * 600), ("d/b", b"2"))
    unpack.extract(file(whole), tmp_path / "copy")
    assert (tmp_path / "copy/d/b").read_bytes() == b"2"
    second_header_damaged = whole[:1536] + b"?" + whole[1537:]
    for content in (whole[:700], whole[:1536], whole[:1600], whole[:2560], second_header_damaged):
        with pytest.raises(CorruptData):
            unpack.extract(file(content), tmp_path / "copy")


STATEMENTS = [
    b"SELECT 'a;''\n\\! b', \"c;\"\"\", E'd\\';', a$b$c;",
    b"SELECT $x$ ; $$ \n\\! e $x$ /* ; /* ; */ ; */ -- ;\n;",
    b"CREATE RULE r AS ON UPDATE TO t DO (NOTIFY a; NOTIFY b);",
    b"CREATE FUNCTION begin() BEGIN ATOMIC SELECT CASE WHEN a THEN 1 END; SELECT 2; END;",
    b"SET standard_conforming_strings = off;",
    b"SELECT 'f\\';';",
]


def lexed(text):
    return [
        (item.text, b"".join(item.data)) if getattr(item, "data", None) else item.text
        for item in script.items(io.BytesIO(text))
    ]


def test_statements_end_only_at_their_own_semicolon():
    assert lexed(b"\n".join(STATEMENTS)) == lexed(b" ".join(STATEMENTS)) == STATEMENTS


def test_rows_are_never_taken_for_statements():
    rows = b"\\\\.\n-- a\n\\N\t';\n" + b"x" * CHUNK_BYTES + b"\\.\n"
    text = b"COPY t FROM stdin;\n" + rows + b"\\.\n-- b\n\\connect c\n"
    assert lexed(text) == [(b"COPY t FROM stdin;", rows), b"-- b", b"\\connect c"]
    assert [item.line for item in script.items(io.BytesIO(text))] == [1, 7, 8]


@pytest.mark.parametrize(
    "text", [b"SELECT 1", b"SELECT ';", b"/* a", b"COPY t FROM stdin;\n1\n", b"SELECT 1 \\g |x\n;"]
)
def test_an_unfinished_script_is_refused(text):
    with pytest.raises(CorruptData):
        lexed(text)


def test_a_zero_byte_cannot_hide_statements():
    with pytest.raises(CorruptData, match="line 2"):
        lexed(b"SELECT 1;\n-- \0\0\0\nSELECT 2;")


def test_nothing_in_a_dump_is_sent_to_other_servers():
    text = b"""CREATE FOREIGN TABLE s.f (a int) SERVER x;
COPY s.f (a) FROM stdin;\n1\n\\.
INSERT INTO s.f VALUES (1);
CREATE SUBSCRIPTION far CONNECTION 'password=secret' PUBLICATION p;
ALTER SUBSCRIPTION far ENABLE;
"""
    plan = DumpPlan()
    ((_, run),) = plan.statements(script.items(io.BytesIO(text)))
    assert run.text.startswith(b"CREATE FOREIGN TABLE")
    assert [list(names) for names in plan.left_behind.values()] == [["s.f"], ["SUBSCRIPTION far"]]
