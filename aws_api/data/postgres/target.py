"""The Data API's calls in a session of PostgreSQL."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import psycopg
from psycopg.errors import DatatypeMismatch, UndefinedFunction

from aws_api.data.interface import Call, Response, oversize
from aws_api.data.postgres.binding import Query, bind
from aws_api.data.postgres.connection import Connection
from aws_api.data.postgres.errors import database_error, unreachable
from aws_api.data.postgres.metadata import describe, types_of
from aws_api.data.postgres.parameters import parse
from aws_api.data.postgres.values import TEXT, UNKNOWN, values_by_name
from aws_api.data.results import wants_metadata, with_rows
from aws_api.refusals import log_allowed
from boreal.engines.differences.model import OPT_OUT
from boreal.system.advice import Selection

_STRING_HINT = (
    f"On Aurora a string parameter is text, unless it has a typeHint or a cast. {OPT_OUT}"
)


class PostgresSession(Connection):
    """A Data API session on PostgreSQL."""

    strict = True
    """Whether a string parameter without a type hint is text, as on AWS."""
    cluster = ""
    """The cluster's name, for the command that an error advises."""

    async def prepare(self, query: Query) -> Query:
        """Prepare the statement. Raises AwsError, with the remedy, if a string may have been
        refused for being text.
        """
        if any(each.type_oid == UNKNOWN and each.data is not None for each in query.values):
            log_allowed(
                "a string without a typeHint or a cast, wherever it does not stand for text"
            )
        try:
            return await super().prepare(query)
        except (UndefinedFunction, DatatypeMismatch) as error:
            names_text = re.search(r"\btext\b", error.diag.message_primary or "")
            if self.strict and names_text and TEXT in query.kinds:
                hint = Selection(cluster=self.cluster).complete(_STRING_HINT)
                raise database_error(error, hint) from error
            raise

    async def execute(self, call: Call) -> Response:
        """Run an ExecuteStatement call.

        If the response is refused, the statement has still taken effect, as on AWS.
        """
        (query,) = _queries(call, strict=self.strict)
        with _explained():
            outcome = await self.run(await self.prepare(query), call.limits.response_bytes)
            if (columns := outcome.columns) is None:
                return {"numberOfRecordsUpdated": outcome.changed, "generatedFields": []}
            if outcome.is_oversize:
                raise oversize()
            types = await types_of(self, columns)
            answer = with_rows(outcome.rows, [each.label for each in columns], types, call)
            if wants_metadata(call):
                answer["columnMetadata"] = await describe(self, columns, types)
            return answer

    async def execute_batch(self, call: Call) -> Response:
        """Run a BatchExecuteStatement call atomically.

        Consecutive parameter sets with the same types share a prepared statement.
        """
        queries, begins = _queries(call, strict=self.strict), not self.is_in_transaction
        prepared: Query | None = None
        kinds: tuple[int, ...] | None = None
        with _explained():
            if begins:
                await self.command(b"BEGIN")
            for query in queries:
                if prepared is None or query.kinds != kinds:
                    prepared, kinds = await self.prepare(query), query.kinds
                await self.run(query.typed_like(prepared), 0)
            if begins:
                await self.commit()
        return {"updateResults": [{"generatedFields": []} for _ in queries]}

    async def begin(self) -> None:
        """Open a transaction."""
        with _explained():
            await self.command(b"BEGIN")

    async def end(self, *, commit: bool) -> None:
        """Commit or roll back the transaction. An aborted one is always rolled back."""
        with _explained():
            await self.command(b"COMMIT" if commit else b"ROLLBACK")


@dataclass(frozen=True, slots=True, kw_only=True)
class PostgresTarget:
    """A PostgreSQL database and the login for it. `dsn` includes the password."""

    dsn: str = field(repr=False)
    name: str
    strict: bool
    cluster: str = ""

    async def connect(self) -> PostgresSession:
        """Open a session. Raises AwsError."""
        try:
            session = await PostgresSession.connect(self.dsn)
        except psycopg.Error as error:
            raise unreachable(error) from error
        session.strict, session.cluster = self.strict, self.cluster
        return session


def _queries(call: Call, *, strict: bool) -> list[Query]:
    values = [values_by_name(each, strict=strict) for each in call.sets]
    statement = parse(call.sql, given={name for each in values for name in each})
    return [bind(statement, each) for each in values]


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except psycopg.Error as error:
        raise database_error(error) from error
