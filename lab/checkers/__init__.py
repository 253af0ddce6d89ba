"""What a history must obey: pure functions of its operations."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from lab.checkers.consistent import Consistent
from lab.checkers.expectation import Expectation
from lab.checkers.liveness import EnoughHappened, LongestStall
from lab.checkers.loss import NothingLost
from lab.checkers.order import NoReadGoesBack, OneWriter
from lab.checkers.sums import SumsAreConserved

__all__ = ["EXPECTATIONS", "Expectation"]

EXPECTATIONS: Mapping[str, Expectation] = MappingProxyType(
    {
        each.NAME: each
        for each in (
            NothingLost(),
            NoReadGoesBack(),
            OneWriter(),
            SumsAreConserved(),
            Consistent(),
            LongestStall(),
            EnoughHappened(),
        )
    }
)
"""By the name that an experiment's file has for them."""
