"""A client of zero-ETL integrations, through the AWS API.

RDS knows which integrations exist. Their lag and their tables come from the warehouse's system
views, and are missing while the warehouse is down.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from boreal.archive.iceberg_url import is_iceberg_url, parse_iceberg_url
from boreal.client.aws import AwsClient
from boreal.client.warehouse import Warehouse, Workgroup
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.engines.quoting import identifier
from boreal.errors import BadUsage, BorealError
from boreal.names import ALLOW_UNENCRYPTED_TAG

SYNCED: Final = "Synced"
FAILED: Final = "Failed"
_DELETED: Final = "Deleted"
_VIEW_S: Final = 10.0
_SHORTEST_TARGET: Final = 20
"""The shortest TargetArn that botocore accepts, in characters."""

_Record = Mapping[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """The replication state of one table of an integration: a row of
    svv_integration_table_state.
    """

    schema: str
    name: str
    state: str
    reason: str
    copied_rows: int
    estimated_rows: int

    @property
    def is_copying(self) -> bool:
        """Whether the table is being copied, or waits for that."""
        return self.state not in (SYNCED, FAILED)


@dataclass(frozen=True, slots=True, kw_only=True)
class Database:
    """One replicated PostgreSQL database, or all of a MySQL cluster."""

    name: str
    """The database's name in the warehouse; empty for an Iceberg target."""
    source: str
    """The name of the PostgreSQL database at the source; empty for MySQL."""
    lag_ms: int | None
    tables: tuple[Table, ...]
    """The replicated tables, except those that were dropped at the source."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Integration:
    """A zero-ETL integration's configuration and state at one moment."""

    id: str
    name: str
    arn: str
    cluster: str
    """The source cluster's DBClusterIdentifier."""
    target: str
    """Where the data goes: a warehouse namespace's ARN, or an iceberg:// URL."""
    data_filter: str
    status: str
    """The status as RDS names it: creating, active, modifying, syncing, needs_attention, failed or
    deleting.
    """
    errors: tuple[str, ...]
    """The errors that hold up the whole integration. Single tables have their own reasons."""
    workgroup: Workgroup | None = None
    """A workgroup whose system views show this integration."""
    databases: tuple[Database, ...] = ()
    unavailable: str = ""
    """The reason why the integration's `databases` are not known; empty if they are."""

    @property
    def is_iceberg(self) -> bool:
        """Whether the integration's target is a set of Iceberg tables."""
        return is_iceberg_url(self.target)

    @property
    def tables(self) -> list[Table]:
        """The tables of all the integration's databases."""
        return [table for database in self.databases for table in database.tables]

    @property
    def lag_ms(self) -> int | None:
        """The replication lag of the integration's slowest database; None unless all lags are
        known.
        """
        lags = [each.lag_ms for each in self.databases if each.lag_ms is not None]
        return max(lags) if lags and len(lags) == len(self.databases) else None


class Integrations:
    """A blocking, thread-safe client for zero-ETL integrations. Calls raise BorealError."""

    def __init__(self, aws: AwsClient) -> None:
        self._aws = aws
        self._warehouse = Warehouse(aws)

    def listed(self) -> list[Integration]:
        """List all integrations as RDS describes them, sorted by name, without `workgroup` and
        `databases`.
        """
        found = self._aws.every_page("rds", "describe_integrations")["Integrations"]
        return sorted(map(_integration, found), key=lambda each: each.name)

    def with_details(self, integrations: Sequence[Integration]) -> list[Integration]:
        """Return the integrations with their lag and tables, read from the warehouse's system
        views.

        Where the warehouse does not answer, `unavailable` says why.
        """
        workgroups = self._warehouse.workgroups() if integrations else []
        groups: defaultdict[Workgroup | None, list[Integration]] = defaultdict(list)
        for each in integrations:
            showing = (w for w in workgroups if each.is_iceberg or w.namespace_arn == each.target)
            workgroup = next(showing, None)
            groups[workgroup].append(replace(each, workgroup=workgroup))
        detailed = {each.id: each for item in groups.items() for each in self._detailed(*item)}
        return [detailed[each.id] for each in integrations]

    def create(
        self,
        name: str,
        *,
        source_arn: str,
        target: str,
        data_filter: str = "",
        allow_unencrypted: bool = False,
    ) -> Integration:
        """Create a zero-ETL integration, without waiting for the initial copy of its tables.

        `target` is a warehouse namespace's ARN or an iceberg:// URL.
        """
        if is_iceberg_url(target) and len(target) < _SHORTEST_TARGET:
            target += f"?interval={parse_iceberg_url(target).interval_s}"  # the default
        options: dict[str, Any] = {"DataFilter": data_filter} if data_filter else {}
        if allow_unencrypted:
            options["Tags"] = [{"Key": ALLOW_UNENCRYPTED_TAG, "Value": "true"}]
        options |= {"IntegrationName": name, "SourceArn": source_arn, "TargetArn": target}
        return _integration(self._aws.call("rds", "create_integration", **options))

    def set_filter(self, integration: Integration, data_filter: str) -> None:
        """Replace an integration's data filter."""
        self._aws.call(
            "rds",
            "modify_integration",
            IntegrationIdentifier=integration.arn,
            DataFilter=data_filter,
        )

    def refresh(
        self, integration: Integration, database: Database, tables: Sequence[Table]
    ) -> None:
        """Have the warehouse copy some tables again. `integration` must come from
        `with_details`.
        """
        if integration.is_iceberg or not (workgroup := integration.workgroup):
            raise BadUsage(
                "only tables in a workgroup can be refreshed. To copy a table to an Iceberg target "
                "again, exclude it from the filter and then include it"
            )
        names = ", ".join(f"{identifier(each.schema)}.{identifier(each.name)}" for each in tables)
        which = "ALL TABLES" if len(tables) == len(database.tables) else f"TABLE {names}"
        self._warehouse.execute(
            f"ALTER DATABASE {identifier(database.name)} INTEGRATION REFRESH {which}",
            database=workgroup.database,
            workgroup=workgroup.name,
        )

    def delete(self, integration: Integration) -> None:
        """Begin to delete an integration. The data that it has replicated stays."""
        self._aws.call("rds", "delete_integration", IntegrationIdentifier=integration.arn)

    def _detailed(
        self, workgroup: Workgroup | None, integrations: Sequence[Integration]
    ) -> list[Integration]:
        if workgroup is None:
            why = "its namespace has no workgroup; see `aws redshift-serverless create-workgroup`"
            return [replace(each, unavailable=why) for each in integrations]
        try:
            streams = self._view(workgroup, "svv_integration")
            tables = self._view(workgroup, "svv_integration_table_state")
        except BorealError as error:
            return [replace(each, unavailable=error.message) for each in integrations]
        return [
            replace(each, databases=_databases(streams[each.id], tables[each.id]))
            for each in integrations
        ]

    def _view(self, workgroup: Workgroup, name: str) -> Mapping[str, list[_Record]]:
        """A system view's rows, by integration."""
        result = self._warehouse.execute(
            f"SELECT * FROM {name}",  # noqa: S608 - a constant
            database=workgroup.database,
            workgroup=workgroup.name,
            timeout_s=stretched_s(_VIEW_S),
        )
        rows: defaultdict[str, list[_Record]] = defaultdict(list)
        for row in result.records():
            rows[row["integration_id"]].append(row)
        return rows


def _integration(described: _Record) -> Integration:
    errors = described.get("Errors", ())
    return Integration(
        id=described["IntegrationArn"].rpartition(":")[2],
        name=described["IntegrationName"],
        arn=described["IntegrationArn"],
        cluster=described["SourceArn"].rpartition(":")[2],
        target=described["TargetArn"],
        data_filter=described.get("DataFilter", ""),
        status=described["Status"],
        errors=tuple(
            each["ErrorMessage"] for each in errors if each["ErrorCode"] != "TablesFailed"
        ),
    )


def _databases(streams: Sequence[_Record], tables: Sequence[_Record]) -> tuple[Database, ...]:
    present = sorted(
        (each for each in tables if each["table_state"] != _DELETED),
        key=lambda each: (each["schema_name"], each["table_name"]),
    )
    return tuple(
        Database(
            name=stream["target_database"] or "",
            source=stream["source_database"] or "",
            lag_ms=stream["current_lag"],
            tables=tuple(
                _table(each)
                for each in present
                if each["source_database"] == stream["source_database"]
            ),
        )
        for stream in streams
    )


def _table(row: _Record) -> Table:
    return Table(
        schema=row["schema_name"],
        name=row["table_name"],
        state=row["table_state"],
        reason=row["reason"] or "",
        copied_rows=row["copied_rows"] or 0,
        estimated_rows=row["estimated_rows"] or 0,
    )
