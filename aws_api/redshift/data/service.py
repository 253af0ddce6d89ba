"""The operations of the Redshift Data API."""

from __future__ import annotations

import asyncio
import re
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final

from aws_api import paging
from aws_api.iam import principals
from aws_api.rds.context import RdsContext
from aws_api.redshift.data import views
from aws_api.redshift.data.running import Runner
from aws_api.redshift.data.statements import NOT_FOUND, Part, Statement, Statements, Status
from aws_api.redshift.model import DEFAULT_DATABASE, get_namespace, get_workgroup
from aws_api.wire.errors import AwsError
from aws_api.wire.signature import Caller
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BadUsage, BorealError
from boreal.rpc.generated import warehouse_query_pb2 as pb
from boreal.rpc.generated.warehouse_query_pb2_grpc import QueriesStub

_Parameters = Mapping[str, Any]
_INVALID: Final = "ValidationException"
_MAX_SQL_BYTES: Final = 100 * 1024
_ALL_OBJECTS: Final = 2**32 - 1
_LIST_S: Final = 30.0
_CANCEL_WAIT_S: Final = 10.0
_NO_SESSIONS: Final = "Boreal has no sessions. Use BatchExecuteStatement for a transaction."
_NO_CLUSTERS: Final = "Boreal has no provisioned Redshift clusters. Give a WorkgroupName."
_REFUSED: Final = {
    "SessionId": _NO_SESSIONS,
    "SessionKeepAliveSeconds": _NO_SESSIONS,
    "ClusterIdentifier": _NO_CLUSTERS,
    "DbUser": "The warehouse has no database users: IAM controls access. Leave out DbUser.",
    "WithEvent": "Boreal has no EventBridge. Poll DescribeStatement, or give WaitTimeSeconds.",
}


class RedshiftData:
    """Handler of the service `redshift-data`. Raises AwsError."""

    def __init__(self, context: RdsContext) -> None:
        self._context = context
        self._statements = Statements(context.clock)
        self._runner = Runner(context.warehouse, self._statements, context.clock)
        self._numbers = count(1)
        self._running: set[asyncio.Task[None]] = set()
        self._operations: dict[str, Callable[[_Parameters, Caller], Awaitable[_Parameters]]] = {
            "BatchExecuteStatement": self._execute,
            "CancelStatement": self._cancel,
            "DescribeStatement": self._describe,
            "DescribeTable": self._describe_table,
            "ExecuteStatement": self._execute,
            "GetStatementResult": partial(self._result, "JSON"),
            "GetStatementResultV2": partial(self._result, "CSV"),
            "ListDatabases": self._list_databases,
            "ListSchemas": self._list_schemas,
            "ListStatements": self._list_statements,
            "ListTables": self._list_tables,
        }

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: Caller
    ) -> Mapping[str, Any]:
        """Handle one request."""
        if operation not in self._operations:
            raise AwsError(_INVALID, f"Boreal has no {operation}.")
        for name, reason in _REFUSED.items():
            if parameters.get(name):
                raise AwsError(_INVALID, reason)
        self._statements.expire()
        return await self._operations[operation](parameters, caller)

    async def close(self) -> None:
        """End the running statements."""
        for task in self._running:
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)

    async def _execute(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        request = {name: value for name, value in parameters.items() if name != "WaitTimeSeconds"}
        owner = self._owner(caller)
        statement = self._statements.with_token(owner, request.get("ClientToken", ""))
        if statement and statement.request != request:
            raise AwsError(_INVALID, "The ClientToken was used before with other parameters.")
        statement = statement or self._submit(request, owner)
        await _wait(statement, parameters.get("WaitTimeSeconds", 0))
        return views.submitted(statement)

    def _submit(self, request: _Parameters, owner: str) -> Statement:
        sqls = request["Sqls"] if "Sqls" in request else [request["Sql"]]
        if any(len(sql.encode()) > _MAX_SQL_BYTES for sql in sqls):
            raise AwsError(_INVALID, f"A statement has at most {_MAX_SQL_BYTES // 1024} KB.")
        values = {each["name"]: each["value"] for each in request.get("Parameters", ())}
        if len(values) < len(request.get("Parameters", ())):
            raise AwsError(_INVALID, "Two parameters have the same name.")
        workgroup, target = self._target(request)
        now = self._context.clock()
        statement = Statement(
            id=str(uuid.uuid4()),
            number=next(self._numbers),
            owner=owner,
            request=request,
            workgroup=workgroup,
            database=target.database,
            created_at=now,
            updated_at=now,
            parts=[Part(sql=sql, updated_at=now) for sql in sqls],
        )
        self._statements.add(statement)
        task = asyncio.create_task(self._runner.run(statement, target, values))
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return statement

    async def _describe(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        statement, index = self._find(parameters, caller)
        await _wait(statement, parameters.get("WaitTimeSeconds", 0))
        return views.described(statement, index)

    async def _cancel(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        statement, _ = self._find(parameters, caller)
        if statement.status.is_final:
            raise AwsError(
                _INVALID, f"Could not cancel a query that is already in {statement.status} state."
            )
        statement.cancel.set()
        await _wait(statement, stretched_s(_CANCEL_WAIT_S))
        return {"Status": statement.status is Status.ABORTED or not statement.status.is_final}

    async def _result(self, form: str, parameters: _Parameters, caller: Caller) -> _Parameters:
        statement, index = self._find(parameters, caller)
        if statement.is_batch and index is None:
            raise AwsError(_INVALID, f"Name one statement of the batch, such as {statement.id}:1.")
        if form != views.result_format(statement):
            other = "GetStatementResultV2" if form == "JSON" else "GetStatementResult"
            raise AwsError(_INVALID, f"The statement's ResultFormat is not {form}. Use {other}.")
        await _wait(statement, parameters.get("WaitTimeSeconds", 0))
        part = statement.parts[index or 0]
        columns, pages = _result_of(part, parameters["Id"])
        numbers, token = paging.page(
            range(len(pages)), lambda number: (number,), parameters.get("NextToken"), 1, _INVALID
        )
        if not numbers:
            raise AwsError(_INVALID, "The pagination token is invalid.")
        (number,) = numbers
        answer = {
            "ColumnMetadata": [views.column_metadata(column) for column in columns],
            "TotalNumRows": part.rows,
            "NextToken": token,
        }
        if form == "JSON":
            return answer | {"Records": views.records(columns, pages[number])}
        text = views.csv(columns, pages[number], with_header=number == 0)
        return answer | {"Records": [{"CSVRecords": text}], "ResultFormat": form}

    async def _list_statements(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        """Handle ListStatements: list the caller's statements, newest first."""
        workgroup = self._target(parameters)[0] if "WorkgroupName" in parameters else None
        owner, status = self._owner(caller), parameters.get("Status", "FINISHED")
        found = [
            each
            for each in self._statements.newest_first()
            if each.owner == owner
            and status in ("ALL", each.status)
            and workgroup in (None, each.workgroup)
            and parameters.get("Database") in (None, each.database)
            and each.request.get("StatementName", "").startswith(
                parameters.get("StatementName", "")
            )
        ]
        most = parameters.get("MaxResults") or 100
        page, token = paging.page(
            found, lambda each: (-each.number,), parameters.get("NextToken"), most, _INVALID
        )
        return {"Statements": [views.listed(each) for each in page], "NextToken": token}

    async def _list_databases(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        request = pb.ListObjectsRequest(kind=pb.ListObjectsRequest.DATABASES)
        found, token = await self._list(request, parameters)
        return {"Databases": [each.database for each in found], "NextToken": token}

    async def _list_schemas(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        request = pb.ListObjectsRequest(
            kind=pb.ListObjectsRequest.SCHEMAS, schema_pattern=parameters.get("SchemaPattern", "")
        )
        found, token = await self._list(request, parameters)
        return {"Schemas": [each.schema for each in found], "NextToken": token}

    async def _list_tables(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        request = pb.ListObjectsRequest(
            kind=pb.ListObjectsRequest.TABLES,
            schema_pattern=parameters.get("SchemaPattern", ""),
            table_pattern=parameters.get("TablePattern", ""),
        )
        found, token = await self._list(request, parameters)
        tables = [
            {"name": each.table, "schema": each.schema, "type": "VIEW" if each.is_view else "TABLE"}
            for each in found
        ]
        return {"Tables": tables, "NextToken": token}

    async def _describe_table(self, parameters: _Parameters, caller: Caller) -> _Parameters:
        request = pb.ListObjectsRequest(
            kind=pb.ListObjectsRequest.COLUMNS,
            schema_pattern=_exact_pattern(parameters.get("Schema", "")),
            table_pattern=_exact_pattern(parameters.get("Table", "")),
        )
        found, token = await self._list(request, parameters)
        columns = [
            views.column_metadata(
                each.column, each.schema, each.table, is_nullable=each.is_nullable
            )
            for each in found
        ]
        return {"TableName": parameters.get("Table"), "ColumnList": columns, "NextToken": token}

    async def _list(
        self, request: pb.ListObjectsRequest, parameters: _Parameters
    ) -> tuple[Sequence[pb.ListObjectsResponse.Object], str | None]:
        """List one page of the warehouse's objects, such as tables, with the next page's token."""
        most = parameters.get("MaxResults") or 1000
        request.target.CopyFrom(self._target(parameters)[1])
        request.limit = _ALL_OBJECTS
        try:
            async with self._context.warehouse.channel("ListObjects") as channel:
                listed = await QueriesStub(channel).ListObjects(
                    request, timeout=stretched_s(_LIST_S)
                )
        except BorealError as error:
            code = _INVALID if isinstance(error, BadUsage) else "DatabaseConnectionException"
            raise AwsError(code, error.message) from error
        return paging.page(
            listed.objects,
            lambda each: (each.database, each.schema, each.table),
            parameters.get("NextToken"),
            most,
            _INVALID,
        )

    def _target(self, parameters: _Parameters) -> tuple[str, pb.QueryTarget]:
        """The workgroup's name, and the namespace and database that a call's queries go to."""
        if "WorkgroupName" not in parameters:
            raise AwsError(_INVALID, "Give a WorkgroupName.")
        records = self._context.records
        try:
            workgroup = get_workgroup(records, self._context.region, parameters["WorkgroupName"])
        except AwsError as error:  # as on AWS
            raise AwsError(_INVALID, error.message) from None
        namespace = get_namespace(records, workgroup.namespace)
        return workgroup.name, pb.QueryTarget(
            namespace=namespace.id,
            first_database=namespace.database,
            database=parameters.get("Database") or DEFAULT_DATABASE,
        )

    def _find(self, parameters: _Parameters, caller: Caller) -> tuple[Statement, int | None]:
        owner = None if caller.is_root else self._owner(caller)
        return self._statements.get(parameters["Id"], owner)

    def _owner(self, caller: Caller) -> str:
        """The id of the calling user or role, which owns statements. A role's sessions share
        them.
        """
        return principals.of_caller(self._context.identities(), caller).user_id.partition(":")[0]


def _result_of(part: Part, given: str) -> tuple[Sequence[pb.ResultColumn], Sequence[pb.ResultRows]]:
    """The columns and the pages (at least one) of an SQL statement's result.

    Raises AwsError if there is no result.
    """
    if part.status is not Status.FINISHED or part.columns is None:
        problem = "Query does not have result. Please check query status with DescribeStatement."
    elif part.pages is None:
        problem = "The result was dropped to make room for newer ones. Run the statement again."
    else:
        return part.columns, part.pages or [pb.ResultRows(json=b"[]")]
    raise AwsError(NOT_FOUND, problem, members={"ResourceId": given})


async def _wait(statement: Statement, seconds: float) -> None:
    if seconds:
        with suppress(TimeoutError):
            await asyncio.wait_for(statement.ended.wait(), seconds)


def _exact_pattern(name: str) -> str:
    return re.sub(r"[\\%_]", r"\\\g<0>", name)
