"""Goal: format 1 stays readable, and nothing else is taken for an object, a name or a URL.

Method: bytes that this format's first release wrote, hand-made envelopes, and seeded mutations.
"""

from __future__ import annotations

import random
import struct
import zlib

import pytest

from boreal.archive import layout
from boreal.archive.envelope import Envelope
from boreal.archive.url import check_url, directory_url, parse_url
from boreal.errors import BadUsage, DamagedObject, NewerFormat, WrongMasterKey
from boreal.security.encryption import Keys

ENVELOPE = Envelope(Keys(key=bytes(range(32))))
RELEASED = [
    ("424f5245414c4152000100000000000728b52ffd20073900007061796c6f61642dccb29b"),
    (
        "424f5245414c415200010001000000071d715bf8485e8e3b36f1f3ab5b2564931f2f0a3e81a04915966f4d5c"
        "dbb2f53f99dc13c50f7faed24682eebae52bed4d976da031e8a9fd64d185c6682c850c91c12d6fc01f315ab0"
        "a28362ddadbce7070000000000000000d0b04f8f0725f83ccb4530e4577fa6aaf849c93b1325669fab5906a4"
        "2bd30e3a778d744d"
    ),
]
NAMES = {
    "volumes/v/wal/0000000001000000-00000000010000AB-17": layout.Wal("v", 2**24, 2**24 + 171, 17),
    "volumes/v/bundles/0000000000000009-0000000000000008": layout.Bundle("v", 9, 8),
    "volumes/v/contents/0000000000000009-0123456789abcdef-2": layout.Contents(
        "v", 9, "0123456789abcdef", 2
    ),
    "volumes/v/images/0000000000000009-0000000000000008-17-8192-3-0123456789abcdef": layout.Image(
        "v", 9, 8, 17, 8192, 3, "0123456789abcdef"
    ),
    "volumes/v/parts/0123456789abcdef-2": layout.Part("v", "0123456789abcdef", 2),
}


def with_checksum(data):
    return data + struct.pack(">I", zlib.crc32(b"name" + data))


@pytest.mark.parametrize("stored", RELEASED)
def test_released_objects_open_under_their_own_name_only(stored):
    assert ENVELOPE.decode("name", bytes.fromhex(stored)) == b"payload"
    with pytest.raises(DamagedObject, match="other is damaged"):
        ENVELOPE.decode("other", bytes.fromhex(stored))


@pytest.mark.parametrize("stored", RELEASED)
def test_any_flipped_bit_or_lost_tail_is_damage(stored):
    data = bytes.fromhex(stored)
    for at in range(len(data)):
        for changed in (data[:at], data[:at] + bytes([data[at] ^ 2]) + data[at + 1 :]):
            with pytest.raises(DamagedObject):
                ENVELOPE.decode("name", changed)


def test_an_encrypted_object_cannot_be_altered_or_replaced_by_a_clear_one():
    clear, data = (bytes.fromhex(stored)[:-4] for stored in RELEASED)
    for at in range(len(data)):
        with pytest.raises((DamagedObject, NewerFormat, WrongMasterKey)):
            ENVELOPE.decode(
                "name", with_checksum(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :])
            )
    with pytest.raises(DamagedObject, match="not encrypted"):
        ENVELOPE.decode("name", with_checksum(clear), encrypted=True)


def test_a_newer_format_is_refused():
    with pytest.raises(NewerFormat, match="name is of format 2"):
        ENVELOPE.decode("name", with_checksum(b"BOREALAR\0\2 whatever it holds"))


@pytest.mark.parametrize("claimed", [100, 2**32 - 1])
def test_decompression_stops_at_the_size_in_the_header(claimed):
    data = ENVELOPE.encode("name", bytes(2**20), encrypt=False)
    with pytest.raises(DamagedObject):
        ENVELOPE.decode("name", with_checksum(data[:12] + struct.pack(">I", claimed) + data[16:-4]))


def test_a_name_has_exactly_one_spelling():
    draw = random.Random(1)
    for text, name in NAMES.items():
        assert (layout.parse_name(text), str(name)) == (name, text)
        for _ in range(200):
            at = draw.randrange(len(text) + 1)
            changed = text[:at] + draw.choice("0aA-/.\n") + text[at + draw.randrange(2) :]
            assert str(layout.parse_name(changed) or changed) == changed


def test_urls_have_a_normal_form(tmp_path):
    assert check_url("s3://bucket//a/./b/") == "s3://bucket/a/b"
    assert check_url("az://container/") == "az://container"
    odd = tmp_path / "a b#c?d%41@é"
    assert parse_url(directory_url(odd)).prefix == str(odd)


@pytest.mark.parametrize(
    "url",
    [
        "s3://key:SECRET@bucket/a",
        "s3://key:SEC/SECRET@bucket",
        "gs://bucket/a?token=SECRET",
        "az://container#SECRET",
        "https://key:SECRET@host/bucket",
        "s3://host:9000/bucket",
        "s3://bucket/../other",
        "s3://",
        "file://relative/path",
        "file:///",
        "file:///a%00b",
        "/no/scheme",
    ],
)
def test_a_bad_url_is_refused_without_being_quoted(url):
    with pytest.raises(BadUsage) as refusal:
        check_url(url)
    assert "SECRET" not in str(refusal.value)
