"""Runs the editor's text through the Data API, which needs no route to the cluster's endpoint."""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping
from typing import Any

from boreal.client.aws import AwsClient, AwsRefusal
from boreal.errors import UnknownOutcome
from boreal.model.plurals import counted
from boreal_console.sql.execution import Outcome


class DataApiSession:
    """A `Session` over the Data API, which takes one statement and returns at most 1 MiB."""

    def __init__(self, client: AwsClient, cluster_arn: str, secret_arn: str, database: str) -> None:
        self._client = client
        self._target = {"resourceArn": cluster_arn, "secretArn": secret_arn, "database": database}
        self._tag = f"/* console {secrets.token_hex(8)} */ "
        """A comment that identifies the statement in pg_stat_activity, since the Data API has no
        call that cancels.
        """

    def execute(self, text: str, outcome: Outcome) -> None:
        """Run the text with one ExecuteStatement call, and add its result to `outcome`."""
        try:
            answer = self._call(self._tag + text, includeResultMetadata=True)
        except AwsRefusal as refusal:
            if _may_have_committed(refusal):
                message = f"the statement may have committed: {refusal.message}"
                raise UnknownOutcome(message) from None
            raise
        result = outcome.begin(each["label"] for each in answer.get("columnMetadata", ()))
        for record in answer.get("records", ()):
            outcome.add_row(map(_text, record))
        if not result.columns:
            result.status = f"OK, {counted(answer['numberOfRecordsUpdated'], 'row')} affected"

    def cancel(self) -> None:
        """Cancel the running statement by calling pg_cancel_backend as the same user."""
        self._call(
            "select pg_cancel_backend(pid) from pg_stat_activity "
            "where state = 'active' and starts_with(query, :tag)",
            parameters=[{"name": "tag", "value": {"stringValue": self._tag}}],
        )

    def _call(self, sql: str, **more: Any) -> dict[str, Any]:
        return self._client.call("rds-data", "execute_statement", **self._target, sql=sql, **more)


def _may_have_committed(refusal: AwsRefusal) -> bool:
    """Whether ExecuteStatement can fail in this way although its statement commits."""
    if refusal.aws_code == "DatabaseErrorException":
        is_refused = refusal.message.startswith(("ERROR:", "FATAL:"))
        return not is_refused or "SQLState: 57P" in refusal.message  # its session was ended
    return refusal.aws_code in {"StatementTimeoutException", "UnsupportedResultException"}


def _text(field: Mapping[str, Any]) -> str | None:
    value = _value(field)
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    return value if value is None or isinstance(value, str) else json.dumps(value)


def _value(field: Mapping[str, Any] | None) -> Any:
    """Unwrap a Field or ArrayValue of the Data API, whose only member is named for its type."""
    if field is None or field.get("isNull"):
        return None
    ((kind, value),) = field.items()
    if kind == "arrayValues":
        return [_value(each) for each in value]
    return _value(value) if kind == "arrayValue" else value
