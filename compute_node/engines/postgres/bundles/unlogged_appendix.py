"""Restores the rows of unlogged tables that a writer of release 1.2 or earlier saved at its stop.

Those releases did not log such tables. At a clean stop they stored the newest bundle again, with
the pieces of a tar archive appended and its end set to the end of the WAL. The archive is valid
only for the next writer, and only if the WAL still ends there. That writer then moves the rows
into the WAL (`server.unlogged`).

At a promotion PostgreSQL resets each unlogged relation to its init fork (ResetUnloggedRelations,
reinit.c). It then runs `recovery_end_command` (PLACE_COMMAND), while such relations have no buffers
and no session can open them (CleanupAfterArchiveRecovery, xlog.c). So the command can replace their
files.
"""

from __future__ import annotations

import asyncio
import io
import shutil
import tarfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from boreal.errors import BorealError, CorruptData
from boreal.observability import logs
from boreal.quorum import RecoveryPlan
from boreal.system.accounts import Account
from compute_node.engines.postgres.server.pgdata import AGENT_DIRECTORY, parse_relation_path
from compute_node.engines.postgres.server.unlogged import STAGE
from compute_node.removal import remove_tree
from compute_node.storage.client import BundleFile, BundleManifest
from compute_node.storage.volume_client import VolumeClient

_PIECE = f"{AGENT_DIRECTORY}/unlogged.piece."
_LOCAL_COPY = "unlogged"
"""The directory beside PGDATA in which those releases kept hard links to the same files."""

_log = logs.Log()


def without_appendix(bundle: BundleManifest) -> BundleManifest:
    """Return the manifest without the saved unlogged relations."""
    files = tuple(file for file in bundle.files if not file.path.startswith(_PIECE))
    return replace(bundle, files=files)


def appendix(bundle: BundleManifest, plan: RecoveryPlan) -> Sequence[BundleFile]:
    """Return the chunks of the archive of unlogged relations that `bundle` holds, in order.

    The result is empty unless they were saved for the writer that begins with the recovery `plan`.
    A writer in between would appear in the lineage even if none of its WAL survived.
    """
    former = plan.lineage.entries[-2:-1]
    if bundle.end != plan.end or [entry.epoch for entry in former] != [bundle.epoch]:
        return ()
    return [file for file in bundle.files if file.path.startswith(_PIECE)]


async def restore_unlogged(
    storage: VolumeClient, pgdata: Path, plan: RecoveryPlan, account: Account
) -> None:
    """Stage the unlogged relations that were saved for this writer, if there are any.

    A failure is only logged, because no later writer could use them.
    """
    try:
        await asyncio.to_thread(remove_tree, pgdata.with_name(_LOCAL_COPY))
        if pieces := appendix(await storage.latest_bundle(), plan):
            archive = b"".join([await storage.get_content(piece.sha256) for piece in pieces])
            await asyncio.to_thread(stage, pgdata, archive, account)
            _log.info("unlogged tables of an earlier release restored")
    except (BorealError, OSError) as error:
        _log.error("unlogged tables of an earlier release may be empty", why=str(error))


def stage(pgdata: Path, archive: bytes, account: Account) -> None:
    """Unpack an archive of unlogged relations, of at most 128 MiB, atomically."""
    unpacked = pgdata / f"{STAGE}.part"
    unpacked.mkdir(mode=0o700, parents=True)
    with tarfile.open(fileobj=io.BytesIO(archive)) as packed:
        for member in packed:
            _unpack(packed, member, unpacked)
    for path in (unpacked.parent, unpacked, *unpacked.rglob("*")):
        account.own(path)
    unpacked.rename(pgdata / STAGE)


def _unpack(packed: tarfile.TarFile, member: tarfile.TarInfo, directory: Path) -> None:
    content = packed.extractfile(member)
    if content is None or parse_relation_path(f"base/{member.name}") is None:
        raise CorruptData(f"{member.name!r} in the archive is not a relation file")
    target = directory / member.name
    target.parent.mkdir(mode=0o700, exist_ok=True)
    with target.open("wb") as file:
        shutil.copyfileobj(content, file)
    target.chmod(0o600)
