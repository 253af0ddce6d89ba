"""Goal: rounds of checksums tell a wrong row from rows that change, and seldom block writers.

Method: a source and a replica whose checksums are given for each round.
"""

from __future__ import annotations

from contextlib import nullcontext
from itertools import cycle

import pytest

from boreal.comparison.server import Column, Definition, Pair, Table
from boreal.comparison.table import Verdict, compare_table
from boreal.errors import NotNow


class Scripted:
    def __init__(self, rounds, *, can_block=True, types=("int",)):
        self._rounds, self._can_block, self._types = cycle(rounds), can_block, cycle(types)
        self.blocks = 0

    async def position(self):
        return ""

    async def has_applied(self, _position):
        return True

    async def describe(self, _table):
        kind = next(self._types)
        return kind and Definition(columns={"n": Column(type=kind)})

    def checksum_query(self, _definitions, _own, buckets):
        return buckets

    async def checksums(self, _table, buckets):
        if (found := next(self._rounds)) is None:
            raise NotNow("it is locked")
        return {bucket: found[bucket] for bucket in found if bucket in (buckets or found)}

    def writes_blocked(self, _table):
        if not self._can_block:
            raise NotNow("a transaction holds a lock")
        self.blocks += 1
        return nullcontext()

    def snapshot(self, _table):
        return nullcontext()


async def verdict_of(source, replica, **options):
    pair = Pair(source=source, replica=replica, has_applied=replica.has_applied, **options)
    return (await compare_table(pair, Table("d", "t"))).verdict


@pytest.mark.parametrize(
    ("rounds", "can_block", "verdict", "blocks"),
    [
        ([{1: 5}, {2: 5}], True, Verdict.EQUAL, 0),
        ([{1: 5}, {1: 5}, {}], True, Verdict.EQUAL, 1),
        ([{1: 5}] * 7 + [{}], False, Verdict.EQUAL, 0),
        ([{1: 5, 2: 1}, {1: 9}, None, {1: 5, 3: 1}], True, Verdict.DIFFERENT, 1),
        ([{1: 5}], False, Verdict.DIFFERENT, 0),
        ([{1: amount} for amount in range(1, 9)], True, Verdict.DIFFERENT, 1),
        ([{1: amount} for amount in range(1, 9)], False, Verdict.CHANGING, 0),
        ([None], True, Verdict.CHANGING, 0),
    ],
)
async def test_the_verdict(rounds, can_block, verdict, blocks):
    source = Scripted(rounds, can_block=can_block)
    found = await verdict_of(source, Scripted([{}]), narrows=True)
    assert (found, source.blocks) == (verdict, blocks)


async def test_a_row_that_only_the_replica_has_is_a_difference():
    assert await verdict_of(Scripted([{1: 5}]), Scripted([{1: 5, 2: 7}])) is Verdict.DIFFERENT


async def test_a_cutover_finds_a_row_that_moves_to_another_bucket():
    assert await verdict_of(Scripted([{1: 5}, {2: 5}]), Scripted([{}])) is Verdict.DIFFERENT


@pytest.mark.parametrize(
    ("source", "replica", "same_columns", "verdict"),
    [
        (["int"], ["bigint"], True, Verdict.DIFFERENT),
        (["int"], ["bigint"], False, Verdict.EQUAL),
        (["int"], [None], False, Verdict.DIFFERENT),
        (["int"], [None, "int"], True, Verdict.EQUAL),
        ([None], [None], True, Verdict.EQUAL),
    ],
)
async def test_definitions(source, replica, same_columns, verdict):
    servers = Scripted([{}], types=source), Scripted([{}], types=replica)
    assert await verdict_of(*servers, same_columns=same_columns) is verdict


async def test_ddl_between_two_rounds_has_all_buckets_read_again():
    types = ["int"] + ["text"] * 7
    source = Scripted([{1: 5}] + [{2: 5}] * 7, types=types)
    assert await verdict_of(source, Scripted([{}], types=types), narrows=True) is Verdict.DIFFERENT


async def test_one_round_decides_if_the_caller_aligns_the_servers():
    pair = Pair(source=Scripted([None, {1: 5}, {}]), replica=Scripted([{}]), has_applied=None)
    assert (await compare_table(pair, Table("d", "t"))).verdict is Verdict.DIFFERENT
