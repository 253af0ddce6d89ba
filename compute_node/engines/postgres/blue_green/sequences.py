"""Carries the states of sequences from blue to green, which logical replication does not."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import psycopg

from boreal.engines.postgres.relations import SET_SEQUENCES, sequence_queries
from boreal.errors import Failed
from boreal.rpc.generated.compute_pb2 import BlueContents
from compute_node.engines.postgres.blue_green.limits import ALL_RELATIONS
from compute_node.engines.postgres.server.admin_session import Connection, rows

# ruff: noqa: S608 - the queries are composed of constants

_NAMES: Final = f"select name from {ALL_RELATIONS} where relkind = 'S'"
_SET: Final = f"""{SET_SEQUENCES} where not exists (
  select from pg_sequence where seqrelid = name::regclass and not seqcycle
  and sign(seqincrement::numeric) * (pg_sequence_last_value(seqrelid)::numeric - last_value) >= 0
  and 1 < (select count(*) from pg_depend
    where (classid, refclassid, refobjid) = ('pg_attrdef'::regclass, 'pg_class'::regclass, seqrelid)
  ))"""
"""The statement that sets green's sequences to blue's states.

A sequence that several columns share is not set back: one of them may exist only on green.
"""


async def read(blue: Connection, database: str) -> list[BlueContents.Sequence]:
    """The states of all sequences in the database. `blue` is a `read_session`."""
    names = [name for (name,) in await rows(blue, _NAMES)]
    return [
        BlueContents.Sequence(database=database, name=name, last_value=value, is_called=is_called)
        for query in sequence_queries(names)
        for name, value, is_called in await rows(blue, query)
    ]


async def restore(green: Connection, sequences: Sequence[BlueContents.Sequence]) -> None:
    """Set the sequences of one database on green to blue's states. Raises Failed if one is
    rejected.
    """
    states = [(each.name, each.last_value, each.is_called) for each in sequences]
    try:
        await green.execute(_SET.encode(), [list(each) for each in zip(*states, strict=True)])
    except (psycopg.DataError, psycopg.ProgrammingError) as error:
        raise Failed(
            f"green cannot continue one of blue's sequences: {error.diag.message_primary}. Give "
            "it the name and the range that it has on blue"
        ) from None
