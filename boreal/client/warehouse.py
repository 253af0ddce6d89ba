"""A client of the warehouse's workgroups and statements, through the AWS API.

result = Warehouse(aws).execute("select count(*) from orders", database="main")
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, NamedTuple

from boreal.client.aws import AwsClient, AwsRefusal
from boreal.errors import BorealError, Failed, UnknownOutcome

DEFAULT_WORKGROUP: Final = "default"
DEFAULT_DATABASE: Final = "dev"
"""The name of a warehouse namespace's writable database, unless it was created with another."""

_DATA: Final = "redshift-data"
_SERVERLESS: Final = "redshift-serverless"
_POLL_S: Final = 0.05
"""The delay between polls of a statement, with a botocore that is too old for long polling."""

Value = bool | int | float | str | bytes | None
"""A value in a result, typed as in the Data API: decimals, dates and other types are their exact
text.
"""
Row = tuple[Value, ...]


class StatementFailed(Failed):
    """A statement ended with an error, or was cancelled."""


class Column(NamedTuple):
    """A column of a result."""

    name: str
    type_name: str
    """The column's type as Redshift names it, such as int8 or varchar."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workgroup:
    """A workgroup and its namespace."""

    name: str
    namespace_arn: str
    database: str
    """The namespace's writable database."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finished:
    """A statement that has succeeded."""

    id: str
    has_result: bool
    row_count: int | None
    """The number of rows that the statement returned or changed; None if that does not apply."""
    duration_s: float


class Result(NamedTuple):
    """A statement's columns and rows. Both are empty for a statement without a result."""

    columns: tuple[Column, ...]
    rows: list[Row]

    def records(self) -> list[dict[str, Any]]:
        """The rows as dictionaries keyed by column name. The names must be unique."""
        names = [column.name for column in self.columns]
        return [dict(zip(names, row, strict=True)) for row in self.rows]


class Warehouse:
    """A blocking, thread-safe client that runs SQL in the warehouse. Calls raise BorealError."""

    def __init__(self, aws: AwsClient) -> None:
        self._aws = aws

    def workgroups(self) -> list[Workgroup]:
        """List all workgroups, sorted by name."""
        groups = self._aws.every_page(_SERVERLESS, "list_workgroups")["workgroups"]
        listed = self._aws.every_page(_SERVERLESS, "list_namespaces")["namespaces"]
        namespaces = {each["namespaceName"]: each for each in listed}
        return [
            Workgroup(
                name=each["workgroupName"],
                namespace_arn=namespace["namespaceArn"],
                database=namespace.get("dbName") or DEFAULT_DATABASE,
            )
            for each in sorted(groups, key=lambda each: each["workgroupName"])
            if (namespace := namespaces.get(each["namespaceName"]))
        ]

    def ensure_workgroup(self, name: str = DEFAULT_WORKGROUP) -> Workgroup:
        """Create the workgroup, with a namespace of the same name, unless it exists."""
        if found := self._workgroup(name):
            return found
        try:
            self._aws.call(_SERVERLESS, "create_namespace", namespaceName=name)
        except AwsRefusal as refusal:
            if refusal.aws_code != "ConflictException":
                raise
        try:
            self._aws.call(_SERVERLESS, "create_workgroup", workgroupName=name, namespaceName=name)
        except AwsRefusal:
            if not self._workgroup(name):  # otherwise another client was faster
                raise
        if not (found := self._workgroup(name)):
            raise UnknownOutcome(f"workgroup {name} was deleted just now; try again")
        return found

    def databases(self, workgroup: Workgroup) -> list[str]:
        """The databases of a workgroup's namespace."""
        where = {"WorkgroupName": workgroup.name, "Database": workgroup.database}
        return list(self._aws.every_page(_DATA, "list_databases", **where)["Databases"])

    def execute(
        self,
        sql: str,
        *,
        database: str = DEFAULT_DATABASE,
        workgroup: str = DEFAULT_WORKGROUP,
        timeout_s: float | None = None,
    ) -> Result:
        """Run a statement and fetch all of its result. See `wait` for the errors."""
        statement_id = self.start(sql, database=database, workgroup=workgroup)
        return self.result(self.wait(statement_id, timeout_s=timeout_s))

    def start(
        self, sql: str, *, database: str = DEFAULT_DATABASE, workgroup: str = DEFAULT_WORKGROUP
    ) -> str:
        """Submit a statement, and return its id."""
        where = {"WorkgroupName": workgroup, "Database": database}
        return str(self._aws.call(_DATA, "execute_statement", Sql=sql, **where)["Id"])

    def poll(self, statement_id: str, *, wait_s: int = 0) -> Finished | None:
        """Wait up to `wait_s` for a statement, and return its outcome; None if it still runs.

        Raises StatementFailed.
        """
        options = {"WaitTimeSeconds": wait_s} if wait_s else {}
        if options and not self._aws.has_parameter(_DATA, "describe_statement", *options):
            options = {}
            time.sleep(_POLL_S)
        found = self._aws.call(_DATA, "describe_statement", Id=statement_id, **options)
        if found["Status"] in ("FAILED", "ABORTED"):
            why = found.get("Error", "").removeprefix("ERROR: ")
            raise StatementFailed(why or "the statement was cancelled")
        if found["Status"] != "FINISHED":
            return None
        row_count = found.get("ResultRows", -1)
        return Finished(
            id=statement_id,
            has_result=found.get("HasResultSet", False),
            row_count=row_count if row_count >= 0 else None,
            duration_s=max(found.get("Duration", 0), 0) / 1e9,
        )

    def wait(self, statement_id: str, *, timeout_s: float | None = None) -> Finished:
        """Poll a statement until it ends. Raises StatementFailed.

        After `timeout_s` the statement is cancelled, and UnknownOutcome is raised. The warehouse
        also has a time limit of its own.
        """
        began = time.monotonic()
        while not (finished := self.poll(statement_id, wait_s=1)):
            if timeout_s is not None and time.monotonic() - began > timeout_s:
                with suppress(BorealError):  # the timeout is the error to report
                    self.cancel(statement_id)
                raise UnknownOutcome(f"the warehouse did not answer within {timeout_s:.0f} s")
        return finished

    def cancel(self, statement_id: str) -> None:
        """Ask the warehouse to cancel a statement. It may succeed all the same; `wait` tells."""
        try:
            self._aws.call(_DATA, "cancel_statement", Id=statement_id)
        except AwsRefusal as refusal:
            if refusal.aws_code != "ValidationException":  # it has ended
                raise

    def result(self, finished: Finished, *, max_rows: int | None = None) -> Result:
        """Fetch a finished statement's result, or its first `max_rows` rows."""
        columns, rows = self.stream(finished)
        return Result(columns, list(islice(rows, max_rows)))

    def stream(self, finished: Finished) -> tuple[tuple[Column, ...], Iterator[Row]]:
        """The result's columns, and its rows, which are fetched a page at a time."""
        if not finished.has_result:
            return (), iter(())
        first = self._aws.call(_DATA, "get_statement_result", Id=finished.id)
        columns = tuple(Column(each["name"], each["typeName"]) for each in first["ColumnMetadata"])
        return columns, self._rows(finished.id, first)

    def _rows(self, statement_id: str, page: Mapping[str, Any]) -> Iterator[Row]:
        while True:
            yield from (tuple(map(_value, record)) for record in page["Records"])
            if not (token := page.get("NextToken")):
                return
            page = self._aws.call(_DATA, "get_statement_result", Id=statement_id, NextToken=token)

    def _workgroup(self, name: str) -> Workgroup | None:
        return next((each for each in self.workgroups() if each.name == name), None)


def _value(field: Mapping[str, Any]) -> Value:
    ((kind, value),) = field.items()
    if kind == "doubleValue":
        return float(value)  # NaN and the infinities are strings in JSON
    return None if kind == "isNull" else value
