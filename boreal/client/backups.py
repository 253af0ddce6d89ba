"""The client of backups and restores (proto/replicator.proto): `ControlClient.backups`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from typing import Final

from grpc import aio

from boreal.client.catalog import CatalogClient
from boreal.client.recovery_target import RecoveryTarget
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.engines.versions import ask_for_build
from boreal.errors import Failed
from boreal.model.former_majors import last_build_of, major_at
from boreal.model.identifiers import ask_for_aurora_version, aurora_version_of
from boreal.model.password_salt import complete_salt
from boreal.names import CONTROL
from boreal.rpc.edge import calling
from boreal.rpc.generated import control_pb2, control_pb2_grpc, replicator_pb2, replicator_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import (
    ArchiveOrigin,
    CatalogEntry,
    ClusterSpec,
    Origin,
    RestoreState,
)
from boreal.rpc.generated.replicator_pb2 import ArchiveAccess, Backup, BackupListing, Verification

_CALL_S: Final = 60.0
"""The deadline of an ordinary call. It allows for the start of a local fleet's replicator."""
_LIST_S: Final = 300.0
_DELETE_S: Final = 3600.0
_VERIFY_S: Final = 24 * 3600.0


class BackupsClient:
    """A client for backups and restores, which reaches archives through the fleet's replicator.

    `archive` None means the fleet's own. All calls raise BorealError, as CatalogClient's do.
    """

    def __init__(self, channel: aio.Channel, catalog: CatalogClient) -> None:
        self.stub: replicator_pb2_grpc.ReplicatorAsyncStub = replicator_pb2_grpc.ReplicatorStub(
            channel
        )
        self._control: control_pb2_grpc.ControlAsyncStub = control_pb2_grpc.ControlStub(channel)
        self._catalog = catalog

    async def listing(
        self, archive: ArchiveAccess | None = None, *, cached: bool = False
    ) -> BackupListing:
        """List an archive's backups and what they can restore.

        With `cached`, answer at once and start no replicator for it.
        """
        request = replicator_pb2.ListBackupsRequest(archive=archive, cached=cached)
        with calling(CONTROL, "ListBackups"):
            return await self.stub.ListBackups(request, timeout=stretched_s(_LIST_S))

    async def verify(
        self, uid: str = "", archive: ArchiveAccess | None = None
    ) -> AsyncGenerator[Verification]:
        """Check every object of one backup, or of all. The last message has `done`."""
        request = replicator_pb2.VerifyBackupsRequest(archive=archive, backup=uid)
        call = self.stub.VerifyBackups(request, timeout=stretched_s(_VERIFY_S))
        try:
            with calling(CONTROL, "VerifyBackups"):
                async for verification in call:
                    yield verification
        finally:
            call.cancel()

    async def delete(self, uid: str, archive: ArchiveAccess | None = None) -> None:
        """Delete a backup. Raises BadUsage if there is none, or this fleet is still writing it."""
        request = replicator_pb2.DeleteBackupRequest(archive=archive, backup=uid)
        with calling(CONTROL, "DeleteBackup"):
            await self.stub.DeleteBackup(request, timeout=stretched_s(_DELETE_S))

    async def grant_access(self, cluster: str, archive: ArchiveAccess) -> None:
        """Give the replicator the archive's credentials and master key for the restore of a new
        cluster. A restart loses them.
        """
        request = replicator_pb2.GrantAccessRequest(cluster=cluster, archive=archive)
        with calling(CONTROL, "GrantAccess"):
            await self.stub.GrantAccess(request, timeout=stretched_s(_CALL_S))

    async def grant_source(self, source: replicator_pb2.SourceAccess) -> None:
        """Give a physical import its source's password. Raises NotNow until the replicator knows
        it.
        """
        with calling(CONTROL, "GrantSource"):
            await self.stub.GrantSource(source, timeout=stretched_s(_CALL_S))

    async def aws_records(self) -> replicator_pb2.AwsRecordCopies:
        """Fetch the archived copies of the AWS API's records."""
        request = replicator_pb2.GetAwsRecordsRequest()
        with calling(CONTROL, "GetAwsRecords"):
            return await self.stub.GetAwsRecords(request, timeout=stretched_s(_CALL_S))

    async def put_aws_records(self, copy: replicator_pb2.AwsRecords, *, has_adopted: bool) -> None:
        """Replace the fleet's archived copy of the AWS API's records."""
        request = replicator_pb2.PutAwsRecordsRequest(own=copy, has_adopted=has_adopted)
        with calling(CONTROL, "PutAwsRecords"):
            await self.stub.PutAwsRecords(request, timeout=stretched_s(_CALL_S))

    async def report_aws_records(self, problem: str) -> None:
        """Tell the control plane why the archived copy of the AWS API's records is out of date. An
        empty `problem` means that it is current.
        """
        request = control_pb2.AwsRecordsReport(problem=problem)
        with calling(CONTROL, "ReportAwsRecords"):
            await self._control.ReportAwsRecords(request, timeout=stretched_s(_CALL_S))

    async def adopt_aws_records(self, archive: ArchiveAccess, fleet: str) -> None:
        """Have the AWS API import another fleet's archived records (secrets, IAM and groups) at its
        next start.
        """
        request = replicator_pb2.AdoptAwsRecordsRequest(archive=archive, fleet=fleet)
        with calling(CONTROL, "AdoptAwsRecords"):
            await self.stub.AdoptAwsRecords(request, timeout=stretched_s(_CALL_S))

    async def promote(self, cluster: str, lsn: int = 0) -> None:
        """End a physical import and have a writer assigned. Raises NotNow until `lsn` is
        durable.
        """
        request = control_pb2.PromoteRequest(cluster=cluster, lsn=lsn)
        with calling(CONTROL, "Promote"):
            await self._control.Promote(request, timeout=stretched_s(_CALL_S))

    async def wait_restored(
        self, spec: ClusterSpec, on_progress: Callable[[RestoreState], object] = lambda _: None
    ) -> CatalogEntry:
        """Wait until the replicator has filled a restored cluster's volume, and return its catalog
        entry.

        Instances may still be starting. It waits as long as there is progress. Raises Failed if the
        restore has failed for good; the entry then stays until it is deleted.
        """

        def done(entry: CatalogEntry) -> bool:
            restore = entry.state.restore
            if restore.failed:
                raise Failed(f"the cluster {spec.name} cannot be created: {restore.error}")
            if entry.state.HasField("restore"):
                on_progress(restore)
            return bool(entry.state.volume_id)

        return await self._catalog.wait(
            spec,
            done,
            f"the data of {spec.name}",
            progress=lambda entry: (entry.state.restore.step, entry.state.restore.done_bytes),
        )


def restore_spec(
    backup: Backup, name: str, *, url: str = "", target: RecoveryTarget | None = None
) -> ClusterSpec:
    """The spec that restores `backup` from the archive at `url` (empty: the fleet's own).

    The caller adds instances, a port and a retention period. No `target`: the latest state.
    """
    origin = Origin(archive=ArchiveOrigin(url=url, backup=backup.spec.uid))
    if target is not None:
        origin.lsn, origin.unix_us = target.lsn or 0, target.unix_us
    latest_us = backup.windows[-1].to_unix_us if backup.windows else 0
    spec = ClusterSpec(
        name=name,
        origin=origin,
        engine=backup.spec.engine,
        major=major_at(backup.spec, origin.unix_us or (0 if origin.lsn else latest_us)),
        encrypted=bool(backup.master_key),
    )
    ask_for_build(spec, last_build_of(backup.spec, spec.major))
    ask_for_aurora_version(spec, aurora_version_of(backup.spec))
    complete_salt(spec, [backup.spec])
    return spec
