"""Gives the new cluster's sequences the source's exact values.

PostgreSQL logs a sequence up to 32 values ahead, so that is where a replica's sequences are.
"""

from __future__ import annotations

from typing import NamedTuple

from boreal.engines.postgres.relations import RELATIONS
from boreal.engines.quoting import literal
from data_import.postgres.physical.checks import DATABASES
from data_import.postgres.server import Server, Session, column, run

# ruff: noqa: S608 - names are quoted by the server

_PER_QUERY = 200
_SEQUENCES = f"""
select name, seqincrement from ({RELATIONS}) r join pg_sequence on seqrelid = r.oid
where relpersistence = 'p' order by 1
"""


class Ahead(NamedTuple):
    """A sequence whose value in the WAL is ahead of its real value."""

    name: str
    """The sequence's quoted name."""
    value: int
    logged: int


def read_ahead(server: Server, source: Session) -> dict[str, list[Ahead]]:
    """Return, by database, the sequences whose logged value is ahead of the real one.

    Every use of a sequence changes this result, or takes a transaction id.
    """
    found = {}
    for database in column(source, DATABASES):
        with server.at(database).session() as session:
            queries = [
                f"select {literal(name)}, last_value, last_value + log_cnt::numeric * {step:d}"
                f" from {name} where log_cnt > 0 and is_called"
                for name, step in run(session, _SEQUENCES).fetchall()
            ]
            rows = [
                Ahead(name, last, int(logged))
                for start in range(0, len(queries), _PER_QUERY)
                for name, last, logged in run(
                    session, " union all ".join(queries[start : start + _PER_QUERY])
                )
            ]
        if rows:
            found[database] = rows
    return found


def set_back(target: Session, sequences: list[Ahead]) -> None:
    """Set sequences back to the source's values. Those that a client has used already keep a gap.

    `sequences` must be from before the promotion. Not repeatable: after it, clients can bring a
    sequence to the logged value again.
    """
    run(target, "set lock_timeout = '2s'")
    for start in range(0, len(sequences), _PER_QUERY):
        statements = []
        for name, last, logged in sequences[start : start + _PER_QUERY]:
            statements += [
                f"alter sequence {name} set logged",  # changes nothing, but locks out nextval
                (
                    f"select setval({literal(name)}, {last}) from {name}"
                    f" where last_value = {logged} and log_cnt = 0"
                ),
            ]
        run(target, ";".join(statements))  # one transaction
