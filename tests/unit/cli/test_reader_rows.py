"""Goal: rounds of checksums tell a wrong row from rows that change.

Method: a writer whose checksums are given for each round, and a reader with none.
"""

from __future__ import annotations

from itertools import cycle

import pytest

from boreal.errors import NotNow
from boreal_cli.reader_rows.comparison import Verdict, compare_table


class Scripted:
    def __init__(self, rounds, aligns=True):
        self._rounds, self._aligns = cycle(rounds), aligns

    async def position(self):
        return ""

    async def has_replayed(self, _position):
        return True

    async def align(self, _reader, _table):
        return self._aligns

    async def checksums(self, _table):
        if (found := next(self._rounds)) is None:
            raise NotNow("it is locked")
        return found


@pytest.mark.parametrize(
    ("rounds", "aligns", "verdict"),
    [
        ([{1: 5}, {2: 5}], True, Verdict.EQUAL),
        ([{1: 5}, {1: 5}, {}], True, Verdict.EQUAL),
        ([{1: 5}] * 7 + [{}], False, Verdict.EQUAL),
        ([{1: 5, 2: 1}, {1: 9}, None, {1: 5, 3: 1}], True, Verdict.DIFFERENT),
        ([{1: 5}], False, Verdict.DIFFERENT),
        ([{1: amount} for amount in range(1, 9)], True, Verdict.CHANGING),
        ([None], True, Verdict.CHANGING),
    ],
)
async def test_the_verdict(rounds, aligns, verdict):
    assert await compare_table(Scripted(rounds, aligns), Scripted([{}]), ("t",)) is verdict
