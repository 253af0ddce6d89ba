"""Runs the editor's text in a database of the warehouse, through Redshift's Data API."""

from __future__ import annotations

import json
from itertools import islice

from boreal.client.aws import AwsClient
from boreal.client.warehouse import Value, Warehouse
from boreal.model.plurals import counted
from boreal_console.commands import AwsCommand
from boreal_console.sql.execution import MOST_ROWS, Outcome


def choice_of(workgroup: str, database: str) -> str:
    """Return WORKGROUP/DATABASE for `Selection.warehouse`. No workgroup's name has a slash."""
    return f"{workgroup}/{database}"


def choices(client: AwsClient) -> list[str]:
    """Fetch the databases of all workgroups, each as WORKGROUP/DATABASE. The call blocks."""
    warehouse = Warehouse(client)
    return [
        choice_of(workgroup.name, database)
        for workgroup in warehouse.workgroups()
        for database in warehouse.databases(workgroup)
    ]


class WarehouseSession:
    """A `Session` on a database of the warehouse. It takes one statement."""

    def __init__(self, client: AwsClient, choice: str) -> None:
        self._warehouse = Warehouse(client)
        self._workgroup, _, self._database = choice.partition("/")
        self._statement_id = ""

    def command(self, text: str) -> str:
        """The command that would submit `text` in a shell."""
        parameters = {"WorkgroupName": self._workgroup, "Database": self._database, "Sql": text}
        return AwsCommand("redshift-data", "execute_statement", parameters).text

    def execute(self, text: str, outcome: Outcome) -> None:
        """Run the statement, and fetch only the rows that are shown; the warehouse keeps the
        rest.
        """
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
        """Call CancelStatement, if the statement has an id yet."""
        if self._statement_id:
            self._warehouse.cancel(self._statement_id)


def _text(value: Value) -> str | None:
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    return value if value is None or isinstance(value, str) else json.dumps(value)
