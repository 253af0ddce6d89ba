"""Patterns with `*` (any text) and `?` (one character). Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable


class Wildcards:
    """A set of patterns, matched together in one pass over the text, without backtracking.

    This is the Shift-And automaton. Each pattern has one bit for its start and one for each
    character but `*`; a bit is set while the pattern up to there matches the text so far.
    """

    def __init__(self, patterns: Iterable[str]) -> None:
        self._starts = self._ends = self._stars = 0
        entered_by: defaultdict[str, int] = defaultdict(int)
        bit = 1
        for pattern in patterns:
            self._starts |= bit
            for character in pattern:
                if character == "*":
                    self._stars |= bit
                else:
                    bit <<= 1
                    entered_by[character] |= bit
            self._ends |= bit
            bit <<= 1
        self._any = entered_by.pop("?", 0)
        self._entered_by = {each: bits | self._any for each, bits in entered_by.items()}

    def match(self, text: str) -> bool:
        """Whether one of the patterns matches the whole text."""
        state = self._starts
        for character in text:
            state = state << 1 & self._entered_by.get(character, self._any) | state & self._stars
            if not state:
                return False
        return bool(state & self._ends)
