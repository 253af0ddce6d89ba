"""The service `pi`: dispatch, pagination, and the calls that describe what can be asked."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from sqlite3 import Connection
from typing import Any, Final

from aws_api import paging
from aws_api.cloudwatch.os_counters import COUNTERS
from aws_api.cloudwatch.store import MetricStore
from aws_api.insights import answers, counters, queries, statistics
from aws_api.insights.answers import Result
from aws_api.insights.dimensions import GROUPS
from aws_api.insights.queries import StoredSource
from aws_api.insights.requests import INVALID, LOADS, Parameters, invalid
from aws_api.insights.schema import TIERS
from aws_api.insights.store import InsightsStore
from aws_api.rds.inventory import Inventory
from aws_api.rds.resources import Instance
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError

_NO_SAMPLES: Final = -1
"""The source id for an instance without samples, which the store never has."""
_STATEMENT_GROUPS: Final = ("db.sql", "db.sql_tokenized")
_METRIC_TYPES: Final = ("os", "db", "db.sql.stats", statistics.PREFIX)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Call:
    parameters: Parameters
    source: StoredSource
    status: str = "UNKNOWN"
    """The feature status of the instance's statement statistics, such as ENABLED."""


_Answer = Callable[[Connection, _Call], Result]


class PerformanceInsights:
    """The handler of the calls of Performance Insights (`pi`)."""

    def __init__(
        self,
        store: InsightsStore,
        metrics: MetricStore,
        inventory: Callable[[], Awaitable[Inventory]],
        limitations: Mapping[str, str],
    ) -> None:
        """Create the handler. `limitations` say what an agent cannot measure, by resource id."""
        self._store = store
        self._metrics = metrics
        self._inventory = inventory
        self._limitations = limitations

    async def __call__(
        self, operation: str, parameters: dict[str, Any], caller: object
    ) -> Mapping[str, Any]:
        """Handle a call. Raises AwsError."""
        if operation not in _OPERATIONS:
            raise invalid(f"Boreal has no {operation}: it makes no analysis reports.")
        if parameters["ServiceType"] != "RDS":
            raise invalid("Boreal has only the ServiceType RDS.")
        answer, paged = _OPERATIONS[operation]
        try:
            result = await self._answer(answer, parameters)
            if answer is _resource_metrics:
                await counters.fill(self._metrics, result)
        except BorealError as error:
            raise AwsError("InternalServiceError", error.message, status=503) from error
        return _page(result, paged, parameters) if paged else result

    async def _answer(self, answer: _Answer, parameters: Parameters) -> Result:
        """Find the instance that a call names, and run `answer` on the store.

        Stored samples are served without the catalog, which may be down or no longer have it.
        """
        identifier = parameters["Identifier"]

        def from_samples(db: Connection) -> Result | None:
            source = queries.find_source(db, identifier)
            return answer(db, _Call(parameters=parameters, source=source)) if source else None

        if answer is not _metadata and (result := await self._store.read(from_samples)):
            return result
        instances = (await self._inventory()).instances.values()
        instance = next((each for each in instances if each.resource_id == identifier), None)
        enabled = bool(instance and instance.monitoring.insights)
        limitation = self._limitations.get(identifier, "")

        def from_catalog(db: Connection) -> Result:
            source = queries.find_source(db, identifier) or _without_samples(
                identifier, instance, needed=answer in _NEED_SAMPLES and not enabled
            )
            status = "DISABLED" if not enabled else "UNKNOWN" if limitation else "ENABLED"
            return answer(db, _Call(parameters=parameters, source=source, status=status))

        return await self._store.read(from_catalog)


def _without_samples(identifier: str, instance: Instance | None, *, needed: bool) -> StoredSource:
    if instance is None:
        raise invalid(
            f"No DB instance has the DbiResourceId {identifier}, and no samples are kept for it. "
            "DescribeDBInstances shows the ids."
        )
    if needed:
        raise invalid(
            f"Performance Insights is off for {instance.name}. Switch it on with: aws rds "
            f"modify-db-cluster --db-cluster-identifier {instance.cluster.name} "
            "--enable-performance-insights --apply-immediately"
        )
    engine = instance.cluster.engine.name
    return StoredSource(id=_NO_SAMPLES, engine=engine, since_s=dict.fromkeys(TIERS, 0))


def _page(result: Result, member: str, parameters: Parameters) -> Result:
    most = parameters.get("MaxResults") or len(result[member])
    entries, token = paging.page(
        result[member], paging.as_given, parameters.get("NextToken"), most, INVALID
    )
    return {**result, member: entries, "NextToken": token}


def _resource_metrics(db: Connection, call: _Call) -> Result:
    return answers.resource_metrics(db, call.source, call.parameters)


def _dimension_keys(db: Connection, call: _Call) -> Result:
    return answers.dimension_keys(db, call.source, call.parameters)


def _key_details(db: Connection, call: _Call) -> Result:
    group = call.parameters["Group"]
    if group not in _STATEMENT_GROUPS:
        raise invalid(f"Boreal has details of the groups {' and '.join(_STATEMENT_GROUPS)} only.")
    dimension = f"{group}.statement"
    if set(call.parameters.get("RequestedDimensions", ())) - {dimension, "statement"}:
        raise invalid(f"The only detail of {group} is {dimension}.")
    text = queries.statement_text(db, call.source.id, call.parameters["GroupIdentifier"])
    status = "UNAVAILABLE" if text is None else "AVAILABLE"
    return {"Dimensions": [{"Dimension": dimension, "Value": text, "Status": status}]}


def _metadata(db: Connection, call: _Call) -> Result:
    features = {"SQL_DIGEST_STATISTICS": {"Status": call.status}}
    return {"Identifier": call.parameters["Identifier"], "Features": features}


def _available_metrics(db: Connection, call: _Call) -> Result:
    kinds = set(call.parameters["MetricTypes"])
    if kinds - set(_METRIC_TYPES):
        raise invalid(f"The MetricTypes are {', '.join(_METRIC_TYPES)}.")
    loads = [
        {"Metric": name, "Description": "The number of active sessions", "Unit": "Sessions"}
        for name in LOADS
        if "db" in kinds
    ]
    per_statement = [
        {"Metric": name, "Description": each.description, "Unit": each.unit}
        for name, each in statistics.metrics_of(call.source.engine).items()
        if statistics.PREFIX in kinds
    ]
    of_os = [
        {"Metric": name, "Description": description, "Unit": unit}
        for name, (unit, description) in COUNTERS.items()
        if "os" in kinds
    ]
    return {"Metrics": loads + per_statement + of_os}


def _available_dimensions(db: Connection, call: _Call) -> Result:
    """Answer ListAvailableResourceDimensions.

    AuthorizedActions narrows nothing, because no policy can name a dimension.
    """
    metrics = list(dict.fromkeys(call.parameters["Metrics"]))
    if set(metrics) - set(LOADS):
        raise invalid(f"Only the metrics {' and '.join(LOADS)} have dimensions.")
    groups = [
        {"Group": name, "Dimensions": [{"Identifier": each} for each in group.dimensions]}
        for name, group in GROUPS.items()
    ]
    return {"MetricDimensions": [{"Metric": name, "Groups": groups} for name in metrics]}


_OPERATIONS: Final[Mapping[str, tuple[_Answer, str]]] = {
    "GetResourceMetrics": (_resource_metrics, "MetricList"),
    "DescribeDimensionKeys": (_dimension_keys, "Keys"),
    "GetDimensionKeyDetails": (_key_details, ""),
    "GetResourceMetadata": (_metadata, ""),
    "ListAvailableResourceMetrics": (_available_metrics, "Metrics"),
    "ListAvailableResourceDimensions": (_available_dimensions, "MetricDimensions"),
}
"""The function that answers each operation, and the member of its result that is paginated."""
_NEED_SAMPLES: Final = (_resource_metrics, _dimension_keys, _key_details)
