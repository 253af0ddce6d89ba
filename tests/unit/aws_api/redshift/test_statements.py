"""Goal: the Data API keeps statements and results within its bounds, and keeps running ones.

Method: fill the store past each bound, with a clock that the test sets.
"""

from __future__ import annotations

import pytest

from aws_api.redshift.data.statements import (
    KEPT_S,
    MAX_ACTIVE,
    MAX_KEPT_BYTES,
    Part,
    Statement,
    Statements,
    Status,
)
from aws_api.wire.errors import AwsError
from boreal.rpc.generated.warehouse_query_pb2 import ResultRows


def add(statements, number):
    statement = Statement(
        id=str(number),
        number=number,
        owner="owner",
        request={"Sql": "select 1", "ClientToken": f"token-{number}"},
        workgroup="default",
        database="dev",
        created_at=0,
        updated_at=0,
        parts=[Part(sql="select 1", updated_at=0)],
    )
    statements.add(statement)
    return statement


def finish(statements, statement):
    statement.status = Status.FINISHED
    statements.end(statement)


def test_old_statements_expire_unless_they_run():
    now = 0
    statements = Statements(lambda: now)
    running, ended = add(statements, 1), add(statements, 2)
    finish(statements, ended)
    now = KEPT_S + 1
    statements.expire()
    assert statements.newest_first() == [running]
    assert statements.with_token("owner", "token-2") is None


def test_active_statements_are_limited():
    statements = Statements(lambda: 0)
    first, *_ = (add(statements, number) for number in range(MAX_ACTIVE))
    with pytest.raises(AwsError, match="ActiveStatementsExceeded"):
        add(statements, MAX_ACTIVE)
    finish(statements, first)
    add(statements, MAX_ACTIVE)


def test_results_of_ended_statements_make_room():
    statements, page = Statements(lambda: 0), ResultRows(json=bytes(1 << 20))
    old, new = add(statements, 1), add(statements, 2)
    assert statements.keep(old.parts[0], page)
    finish(statements, old)
    assert all(statements.keep(new.parts[0], page) for _ in range(MAX_KEPT_BYTES >> 20))
    assert old.parts[0].pages is None
    assert not statements.keep(new.parts[0], page)
