"""The wheel's C libraries are found, and their copies are readable by PostgreSQL's account."""

import os

import pytest

from boreal.errors import BadUsage
from boreal.system import libraries


def test_a_copy_is_made_once_and_is_readable_whatever_the_umask(tmp_path):
    previous = os.umask(0o077)
    try:
        copy = libraries.install("boreal_shim_16", tmp_path)
    finally:
        os.umask(previous)
    first = copy.stat()
    assert first.st_mode & 0o777 == 0o755
    assert copy.read_bytes() == libraries.path("boreal_shim_16").read_bytes()
    assert libraries.install("boreal_shim_16", tmp_path).stat().st_ino == first.st_ino
    assert list(tmp_path.iterdir()) == [copy]


def test_a_missing_library_is_reported_with_a_remedy():
    with pytest.raises(BadUsage, match=r"lacks its C library absent\.so.*make setup"):
        libraries.load("absent")
