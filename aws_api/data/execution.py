"""Execution of ExecuteStatement and BatchExecuteStatement in a session."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from aws_api.data.binding import Query
from aws_api.data.limits import Limits
from aws_api.data.metadata import describe, types_of
from aws_api.data.results import ResultFormat, formatted_records, records
from aws_api.data.session import Column, Result, Session
from aws_api.wire.errors import AwsError

Response = dict[str, Any]


async def run_statement(
    session: Session, query: Query, parameters: Mapping[str, Any], limits: Limits
) -> Response:
    """Run a query and build the response. Raises psycopg.Error and AwsError.

    If the response is refused, the statement has still taken effect, as on AWS.
    """
    query = await session.prepare(query)
    outcome = await session.run(query, limits.response_bytes)
    if outcome.columns is None:
        return {"numberOfRecordsUpdated": outcome.changed, "generatedFields": []}
    if outcome.is_oversize:
        message = "Database response exceeded size limit"
        raise AwsError("UnsupportedResultException", message)
    return await _with_rows(session, outcome, outcome.columns, parameters, limits)


async def run_batch(session: Session, queries: Sequence[Query]) -> Response:
    """Run the queries atomically and build the response. Raises psycopg.Error and AwsError.

    They differ only in their values. Returned rows are discarded.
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
    outcome: Result,
    columns: Sequence[Column],
    parameters: Mapping[str, Any],
    limits: Limits,
) -> Response:
    types = await types_of(session, columns)
    result_format = ResultFormat.of(parameters)
    answer: Response = {"numberOfRecordsUpdated": 0}
    if result_format.as_json:
        labels = [column.label for column in columns]
        answer["formattedRecords"] = formatted_records(
            outcome.rows, labels, types, result_format, limits.formatted_bytes
        )
        return answer
    answer["records"] = records(outcome.rows, types, result_format)
    if parameters.get("includeResultMetadata"):
        answer["columnMetadata"] = await describe(session, columns, types)
    return answer
