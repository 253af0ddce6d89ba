"""An Iceberg URL has one normal form, and a refusal never repeats a secret.

Method: examples, and seeded random strings.
"""

from __future__ import annotations

import random

import pytest

from boreal.archive.iceberg_url import check_iceberg_url, parse_iceberg_url
from boreal.errors import BadUsage


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("iceberg:///data//lake/./", "iceberg:///data/lake"),
        ("iceberg://bucket/", "iceberg://bucket"),
        ("iceberg://bucket/a?retention=0&interval=60", "iceberg://bucket/a?retention=0"),
    ],
)
def test_the_normal_form(text, normal):
    assert check_iceberg_url(text) == normal


@pytest.mark.parametrize(
    "rest",
    [
        *("", "/", "/a/../secret", "/a secret", "key:secret@bucket", "host:9000/secret"),
        *("/a?key=secret", "/a?interval=0", "/a?interval=1&interval=2", "/" + "secret" * 100),
    ],
)
def test_refusals(rest):
    with pytest.raises(BadUsage) as refusal:
        parse_iceberg_url(f"iceberg://{rest}")
    assert "secret" not in refusal.value.message


@pytest.mark.parametrize(
    ("other", "overlaps"),
    [
        ("/ab/c?interval=5", True),
        ("/ab", True),
        ("/ab/c/d", True),
        ("/ab/cd", False),
        ("ab/c", False),
    ],
)
def test_overlaps(other, overlaps):
    url = parse_iceberg_url("iceberg:///ab/c")
    assert url.overlaps(parse_iceberg_url(f"iceberg://{other}")) == overlaps


def test_any_text_is_refused_or_has_a_stable_normal_form():
    chance = random.Random(1)
    parts = ["/", "/", "ab", ".", "?", "&", "interval=", "retention=", "7", "%2e", "\n", "ü", "="]
    for _ in range(5000):
        text = "iceberg://" + "".join(chance.choices(parts, k=chance.randrange(8)))
        try:
            parsed = parse_iceberg_url(text)
        except BadUsage:
            continue
        assert parse_iceberg_url(str(parsed)) == parsed
