"""The seeds and samples of tests with many cases: a few for CI, and more for `make long`."""

from __future__ import annotations

import os
import random
from collections.abc import Sequence

import pytest

SEED_VARIABLE = "BOREAL_TEST_SEED"


def seeds(count: int, *, long: int) -> list[object]:
    """Parameters from 0 to below `long`. Those from `count` on are marked `long`."""
    more = (pytest.param(seed, marks=pytest.mark.long) for seed in range(count, long))
    return [*range(count), *more]


def sample[Case](name: str, cases: Sequence[Case], count: int = 1) -> list[Case]:
    """`count` of the cases, chosen by `name` and BOREAL_TEST_SEED; every case if that is `all`.

    `make long` passes the commit as the seed, so that each run tries other cases.
    """
    seed = os.environ.get(SEED_VARIABLE, "")
    return list(cases) if seed == "all" else random.Random(f"{seed}/{name}").sample(cases, count)
