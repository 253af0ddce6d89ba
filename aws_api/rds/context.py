"""What every call of the RDS API works with."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar

import psycopg

from aws_api import names
from aws_api.fleet import Fleet
from aws_api.records import Cluster, Endpoint, Instance, Records, Snapshot
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.observability import logs

AVAILABLE: Final = "available"
FAILED: Final = "failed"

_T = TypeVar("_T")
_Record = TypeVar("_Record", Cluster, Instance, Snapshot)
_log = logs.Log()


@dataclass(slots=True, kw_only=True)
class RdsContext:
    """The records, the clusters, and the work that goes on after an answer."""

    records: Records
    fleet: Fleet
    region: str
    clock: Callable[[], float]
    """Unix time."""
    encrypted: Callable[[], bool]
    """Whether the disk of the clusters is."""
    strict: Callable[[], bool] = lambda: False
    """Whether AWS's defaults hold. It can change between two calls."""
    password_locks: defaultdict[str, asyncio.Lock] = field(
        default_factory=lambda: defaultdict(asyncio.Lock)
    )
    """By cluster: held while its master user's password is set."""
    password_checked_at: dict[str, float] = field(default_factory=dict)
    """By cluster, in monotonic time: see `master.sync_password`."""
    _turns: defaultdict[str, asyncio.Lock] = field(
        default_factory=lambda: defaultdict(asyncio.Lock)
    )
    _work: set[asyncio.Task[None]] = field(default_factory=set)

    def cluster(self, given: str) -> Cluster:
        """The DB cluster of that identifier or ARN."""
        found = self.records.get(Cluster, names.plain(given))
        if found is None:
            raise self.no_cluster(given)
        return found

    @staticmethod
    def no_cluster(given: str) -> AwsError:
        """For a DB cluster that is not there."""
        return AwsError("DBClusterNotFoundFault", f"DBCluster {names.plain(given)} not found.")

    def instance(self, given: str) -> Instance:
        """The DB instance of that identifier or ARN."""
        found = self.records.get(Instance, names.plain(given))
        if found is None:
            raise self.no_instance(given)
        return found

    @staticmethod
    def no_instance(given: str) -> AwsError:
        """For a DB instance that is not there."""
        return AwsError("DBInstanceNotFoundFault", f"DBInstance {names.plain(given)} not found.")

    def snapshot(self, given: str) -> Snapshot:
        """The DB cluster snapshot of that identifier or ARN."""
        found = self.records.get(Snapshot, names.plain(given))
        if found is None:
            raise AwsError(
                "DBClusterSnapshotNotFoundFault",
                f"DBClusterSnapshot {names.plain(given)} not found.",
            )
        return found

    def endpoint(self, given: str) -> Endpoint:
        """The custom endpoint of that identifier or ARN."""
        found = self.records.get(Endpoint, names.plain(given))
        if found is None:
            raise AwsError(
                "DBClusterEndpointNotFoundFault", f"Endpoint {names.plain(given)} not found."
            )
        return found

    def endpoints_of(self, cluster: str) -> list[Endpoint]:
        """The custom ones of a DB cluster."""
        return [each for each in self.records.every(Endpoint) if each.cluster == cluster]

    def instances_of(self, cluster: str) -> list[Instance]:
        """Of a DB cluster, by name."""
        return [each for each in self.records.every(Instance) if each.cluster == cluster]

    def has_data_api(self, record: Cluster) -> bool:
        """Whether the Data API is enabled: as the user chose, else unless in strict mode."""
        return bool(record.flags.get("HttpEndpointEnabled", not self.strict()))

    def backups_of(self, resource_id: str) -> list[Snapshot]:
        """The automated snapshots of a DB cluster, which may have been deleted."""
        found = self.records.every(Snapshot)
        return [
            each for each in found if each.automated and each.cluster_resource_id == resource_id
        ]

    def arn(self, kind: str, name: str) -> str:
        """Of something of ours."""
        return names.arn(self.region, kind, name)

    async def do(self, work: Callable[[], _T]) -> _T:
        """Let the fleet do something that the caller waits for. Its refusal is the caller's."""
        try:
            return await asyncio.to_thread(work)
        except BorealError as error:
            raise AwsError("InvalidParameterValue", error.message) from error

    def begin(
        self, cluster: str, work: Callable[[], Awaitable[None]], failed: Callable[[], None]
    ) -> asyncio.Task[None]:
        """Go on after the answer: one piece of work at a time for each cluster, in order.

        `failed` notes in the records that nothing came of it; why is in the log.
        """

        async def run() -> None:
            async with self._turns[cluster]:
                try:
                    await work()
                except (BorealError, AwsError, OSError, psycopg.Error) as error:
                    _log.error("work on a cluster failed", cluster=cluster, why=str(error))
                    failed()

        task = asyncio.create_task(run())
        self._work.add(task)
        task.add_done_callback(self._work.discard)
        return task

    async def finish(self) -> None:
        """Let what is under way come to its end."""
        await asyncio.gather(*self._work)

    def note(self, record: _Record, status: str) -> None:
        """Change the status of what may have been changed, or deleted, since it was read."""
        now = self.records.get(type(record), record.name)
        if now is not None:
            self.records.put(replace(now, status=status))
