"""Compares what a server holds with what the oracle holds."""

from __future__ import annotations

from collections import Counter
from contextlib import closing

from boreal.engines import MYSQL
from tests.differential.scripts import (
    ADMIN,
    DATABASE,
    GUEST,
    OTHER_PASSWORD,
    PASSWORD,
    SECOND_DATABASE,
    named_script,
)
from tests.differential.workload import assert_same_answer

_SHOWN_ROWS = 4
_SHOWN_CHARS = 500
_READ_ONLY_ERRORS = {"25006", "1290"}


def read_contents(server):
    """The rows of each query for definitions, privileges, rows and index entries, and logins."""
    engine, contents = server.engine, {}
    for database in [DATABASE] if engine == MYSQL else [DATABASE, SECOND_DATABASE]:
        with closing(server.connect(ADMIN, database)) as session:
            queries = list(named_script(engine, "definitions").statements)
            for listing in named_script(engine, "row-queries").statements:
                queries += (query for (query,) in session.rows(listing))
            contents |= {f"{database}: {query}": session.rows(query) for query in queries}
    for name in ("queries", "queries-of-user"):
        script = named_script(engine, name)
        with closing(server.connect(script.user)) as session:
            for query in script.statements:
                answer = session.run(query)
                contents[f"{script.user}: {query}"] = [answer.error, *enumerate(answer.rows)]
    passwords = (PASSWORD, OTHER_PASSWORD)
    contents["the guest's passwords"] = [each for each in passwords if server.admits(GUEST, each)]
    return contents


def read_assigned_numbers(server):
    """The numbers that a migration gave to existing rows. Stock servers choose them differently."""
    with closing(server.connect()) as session:
        return {"assigned numbers": session.run("select n, assigned from bulk").rows}


def assert_same_contents(where, expected, found):
    lines = []
    for query in {**expected, **found}:
        wanted, got = Counter(expected.get(query, ())), Counter(found.get(query, ()))
        if wanted != got:
            lines.append(query[:160])
            for label, rows in (("missing", wanted - got), ("extra", got - wanted)):
                shown = list(rows)[:_SHOWN_ROWS]
                lines += (f"  {label} ({len(rows)}): {repr(row)[:_SHOWN_CHARS]}" for row in shown)
    if lines:
        raise AssertionError("\n".join([f"{where} differs:", *lines[:60]]))


def assert_owners_keep_rights(oracle, writer):
    """The owner can alter and drop each object. Nothing that is compared changes."""
    user = named_script(oracle.engine, "owner-statements").user
    with closing(oracle.connect(user)) as stock, closing(writer.connect(user)) as session:
        for (statement,) in oracle.run_script("owner-statements"):
            answer = session.run(statement)
            if answer.error:
                assert_same_answer(statement, stock.run(statement), answer)
                stock.rows("rollback")
                session.rows("rollback")


def assert_refuses_writes(where, server):
    with closing(server.connect()) as session:
        answer = session.run("insert into journal values (-1, 0)")
    assert answer.error in _READ_ONLY_ERRORS, f"{where} answered a write with {answer}"


def advance_counters(oracle, writer):
    """No counter has gone back. The oracle skips the values that Boreal has skipped."""
    found = dict(writer.run_script("counters"))
    for name, value in oracle.run_script("counters"):
        has_advanced = int(found[name] or 0) >= int(value or 0)
        assert has_advanced, f"{name} went from {value} to {found[name]}"
        if found[name] != value:
            oracle.run_script("set-counter", name=name, value=found[name])
