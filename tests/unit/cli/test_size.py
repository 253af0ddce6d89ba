"""Sizes on the command line. Goal: PostgreSQL's units, and a clear refusal of anything else."""

from __future__ import annotations

import click
import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from boreal.command_line.size import Mebibytes, Size, parse_bytes


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("512MB", 512 * 1024**2),
        ("2GB", 2 * 1024**3),
        ("4GiB", 4 * 1024**3),
        ("4Gi", 4 * 1024**3),
        ("1.5GB", 1536 * 1024**2),
        ("1tb", 1024**4),
        ("64 M", 64 * 1024**2),
        ("33554432", 32 * 1024**2),
        ("unlimited", 0),
    ],
)
def test_a_size_is_read(text: str, size: int) -> None:
    assert Size(least_bytes=16 * 1024**2).convert(text, None, None) == size


@pytest.mark.parametrize(
    "text", ["", "MB", "-1GB", "1,5GB", "1GB 5MB", "1PB", "9" * 20, "0", "8MB"]
)
def test_anything_else_is_refused(text: str) -> None:
    with pytest.raises(click.BadParameter):
        Size(least_bytes=16 * 1024**2).convert(text, None, None)


@pytest.mark.parametrize("text", ["512", "4096", "1.5"])
def test_a_number_that_could_be_megabytes_needs_a_unit(text: str) -> None:
    with pytest.raises(click.BadParameter, match="no unit"):
        Size(least_bytes=0).convert(text, None, None)


def test_zero_and_bytes_are_unambiguous() -> None:
    assert (parse_bytes("0"), parse_bytes("512B")) == (0, 512)


def test_an_option_in_mib_needs_no_unit() -> None:
    assert [Mebibytes().convert(text, None, None) for text in ("48", "1.5GB")] == [48, 1536]
    for text in ("0", "1500kB", "unlimited"):
        with pytest.raises(click.BadParameter):
            Mebibytes().convert(text, None, None)


@seed(1)
@given(
    st.integers(0, 10**6), st.integers(1, 4), st.sampled_from(["{}", "{}B", " {}iB"]), st.booleans()
)
def test_every_spelling_is_the_same_size(quarters: int, power: int, form: str, lower: bool) -> None:
    text = f"{quarters / 4}{form.format(' KMGT'[power])}"
    assert parse_bytes(text.lower() if lower else text) == quarters * 1024**power // 4
