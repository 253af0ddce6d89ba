"""TLS for the framed streams of a test whose gRPC servers have none."""

from __future__ import annotations

import tempfile
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import pytest

from boreal.rpc import framed_streams, via
from boreal.rpc.identity import Identity
from boreal.security.certificates import issue


@cache
def _identity() -> Identity:
    with tempfile.TemporaryDirectory() as directory:
        issue(Path(directory), ["sn-1"])
        return Identity.load(Path(directory, "sn-1"))


@contextmanager
def framed_streams_with_tls():
    """Listen and connect by TCP with mutual TLS, as between machines."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(framed_streams, "own_identity", _identity)
        patch.setenv(via.VARIABLE, "localhost")
        yield
