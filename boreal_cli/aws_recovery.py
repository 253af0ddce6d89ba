"""The part of `boreal recover` that restores secrets, IAM records and parameter groups.

They come from an archive, whose copies the AWS API merges when it starts (aws_api.records_backup).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from boreal.client.control import Place, RemoteCluster, connect
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BorealError, NotNow
from boreal.local import aws, cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.master_key import ensure_key_for_records
from boreal.local.processes import LocalProcesses
from boreal.names import AWS_RECORDS_FILE
from boreal.operations.aws import serve
from boreal.operations.printable import printable
from boreal.rpc.generated.replicator_pb2 import ArchiveAccess

_MERGE_S: Final = 60.0
_POLL_S: Final = 0.2
_WHAT: Final = "the secrets, IAM records and parameter groups"
_DONE: Final = f"recovered {_WHAT}; `boreal aws-env` prints the endpoint and the root keys"


def has_records(fleet: Path) -> bool:
    """Whether a local fleet has the file with its AWS API's records, such as secrets and IAM users.

    The AWS API creates an empty one when it starts.
    """
    return (fleet / aws.NAME / AWS_RECORDS_FILE).exists()


def recover_own(config: ClusterConfig, echo: Callable[[str], None]) -> None:
    """Restart a local fleet's AWS API to load its records from the archive, if that has any."""
    if not config.fleet.replicator_port:
        return
    try:
        revision = asyncio.run(_revision(config))
    except BorealError as error:
        echo(f"warning: the archive was not checked for {_WHAT}: {error.message}")
        return
    if revision:
        _restart(config, revision, echo)


def adopt(place: Place, archive: ArchiveAccess, fleet: str, echo: Callable[[str], None]) -> None:
    """Add another fleet's secrets, IAM records and parameter groups from its archive to this
    fleet's.
    """

    async def store() -> None:
        async with connect(place) as control:
            await control.backups.adopt_aws_records(archive, fleet)

    if isinstance(place, RemoteCluster):
        asyncio.run(store())
        echo(f"{_WHAT} are in this fleet's archive; restart its AWS API, which then adds them")
        return
    ensure_key_for_records(place.fleet.directory)
    asyncio.run(store())
    _restart(cluster.load(place.fleet.directory), 0, echo)


async def _revision(place: Place) -> int:
    async with connect(place) as control:
        return (await control.backups.aws_records()).own.revision


def _restart(config: ClusterConfig, former_revision: int, echo: Callable[[str], None]) -> None:
    """Restart the AWS API, and wait until it has merged the archive's copies of its records.

    It shows that by uploading a revision above `former_revision`.
    """

    async def merged() -> Sequence[str]:
        timeout = LoadAwareTimeout(_MERGE_S)
        async with connect(config) as control:
            while not timeout.is_over():
                copies = await control.backups.aws_records()
                if copies.own.revision > former_revision and not copies.HasField("adopted"):
                    return copies.own.left_out
                await asyncio.sleep(_POLL_S)
        raise NotNow(f"the AWS API has not loaded {_WHAT} yet; `boreal logs aws` says why")

    LocalProcesses(config.fleet.directory).stop(aws.NAME)
    serve(config)
    for warning in asyncio.run(merged()):
        echo(f"warning: {printable(warning)}")
    echo(_DONE)
