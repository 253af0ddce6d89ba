"""What a call does in its session: one statement, or one for each set of parameters."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from aws_api.data.binding import Query
from aws_api.data.limits import Limits
from aws_api.data.metadata import describe, types_of
from aws_api.data.results import Form, formatted_records, records
from aws_api.data.session import Column, Outcome, Session
from aws_api.wire.errors import AwsError

Answer = dict[str, Any]


async def run_statement(
    session: Session, query: Query, parameters: Mapping[str, Any], limits: Limits
) -> Answer:
    """Run it and give the response of ExecuteStatement. Raises psycopg.Error and AwsError.

    An answer that is refused leaves the statement done, as on AWS.
    """
    query = await session.prepare(query)
    outcome = await session.run(query, limits.response_bytes)
    if outcome.columns is None:
        return {"numberOfRecordsUpdated": outcome.changed, "generatedFields": []}
    if outcome.is_oversize:
        message = "Database response exceeded size limit"
        raise AwsError("UnsupportedResultException", message)
    return await _with_rows(session, outcome, outcome.columns, parameters, limits)


async def run_batch(session: Session, queries: Sequence[Query]) -> Answer:
    """Run all of them or none, and give the response of BatchExecuteStatement.

    They differ in their values only. Rows that they return are discarded. Raises psycopg.Error
    and AwsError.
    """
    begins = not session.is_in_transaction
    if begins:
        await session.command(b"BEGIN")
    prepared: Query | None = None
    kinds: tuple[int, ...] | None = None
    for query in queries:
        if prepared is None or query.kinds != kinds:
            prepared = await session.prepare(query)
            kinds = query.kinds
        await session.run(query.typed_like(prepared), 0)
    if begins:
        await session.commit()
    return {"updateResults": [{"generatedFields": []} for _ in queries]}


async def _with_rows(
    session: Session,
    outcome: Outcome,
    columns: Sequence[Column],
    parameters: Mapping[str, Any],
    limits: Limits,
) -> Answer:
    types = await types_of(session, columns)
    form = Form.of(parameters)
    answer: Answer = {"numberOfRecordsUpdated": 0}
    if form.as_json:
        labels = [column.label for column in columns]
        answer["formattedRecords"] = formatted_records(
            outcome.rows, labels, types, form, limits.formatted_bytes
        )
        return answer
    answer["records"] = records(outcome.rows, types, form)
    if parameters.get("includeResultMetadata"):
        answer["columnMetadata"] = await describe(session, columns, types)
    return answer
