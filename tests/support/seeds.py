"""The seeds of a randomized test: a few for CI, and more for `make long`."""

from __future__ import annotations

import pytest


def seeds(count: int, *, long: int) -> list[object]:
    """Parameters from 0 to below `long`. Those from `count` on are marked `long`."""
    more = (pytest.param(seed, marks=pytest.mark.long) for seed in range(count, long))
    return [*range(count), *more]
