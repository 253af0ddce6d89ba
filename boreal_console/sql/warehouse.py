"""Runs the editor's text in a database of the warehouse, through Redshift's Data API."""

from __future__ import annotations

import json
from itertools import islice

from boreal.client.aws import AwsClient
from boreal.client.warehouse import Value, Warehouse
from boreal_console.commands import AwsCommand
from boreal_console.formatting import counted
from boreal_console.sql.execution import MOST_ROWS, Outcome


def choice_of(workgroup: str, database: str) -> str:
    """A database as `Selection.warehouse` names it. No workgroup has a slash in its name."""
    return f"{workgroup}/{database}"


def choices(client: AwsClient) -> list[str]:
    """The databases of all workgroups. Blocks."""
    warehouse = Warehouse(client)
    return [
        choice_of(workgroup.name, database)
        for workgroup in warehouse.workgroups()
        for database in warehouse.databases(workgroup)
    ]


class WarehouseSession:
    """See `Session`. It takes one statement."""

    def __init__(self, client: AwsClient, choice: str) -> None:
        self._warehouse = Warehouse(client)
        self._workgroup, _, self._database = choice.partition("/")
        self._statement_id = ""

    def command(self, text: str) -> str:
        """The command that would submit `text` in a shell."""
        parameters = {"WorkgroupName": self._workgroup, "Database": self._database, "Sql": text}
        return AwsCommand("redshift-data", "execute_statement", parameters).text

    def execute(self, text: str, outcome: Outcome) -> None:
        """The warehouse keeps the result, so only the rows that are shown are fetched."""
        warehouse = self._warehouse
        self._statement_id = warehouse.start(
            text, database=self._database, workgroup=self._workgroup
        )
        finished = warehouse.wait(self._statement_id)
        columns, rows = warehouse.stream(finished)
        result = outcome.begin(each.name for each in columns)
        for row in islice(rows, MOST_ROWS):
            outcome.add_row(map(_text, row))
        count = finished.row_count
        if columns:
            result.count = max(result.count, count or 0)
        else:
            result.status = "OK" if count is None else f"OK, {counted(count, 'row')} affected"

    def cancel(self) -> None:
        """CancelStatement, once the statement has an id."""
        if self._statement_id:
            self._warehouse.cancel(self._statement_id)


def _text(value: Value) -> str | None:
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    return value if value is None or isinstance(value, str) else json.dumps(value)
