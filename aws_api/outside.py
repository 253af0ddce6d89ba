"""A cluster that runs in containers: this service reaches its control plane and its endpoints.

It starts and ends no container, so what takes one is refused, and the message says who does it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import ClassVar, Final

from psycopg.conninfo import make_conninfo

from aws_api.fleet import Fleet, Refusal
from boreal.client import control as remote
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.names import DATABASE, FIRST, MASTER_USER
from boreal.rpc.identity import AUTHORITY_FILE, Identity

_HERE: Final = "This cluster runs in containers, which this service does not start or end. "
_CLUSTER: Final = (
    "Make another cluster there: on Kubernetes apply a BorealCluster, with Docker Compose run "
    "`make compose-clone`."
)
_INSTANCE: Final = (
    "Add or remove an instance there: on Kubernetes by `kubectl scale statefulset/db`, with Docker "
    "Compose as a service."
)
_START: Final = (
    "Do it there: on Kubernetes by `kubectl scale` or `kubectl rollout restart` of statefulset/db, "
    "with Docker Compose by `docker stop`, `start` or `restart`."
)
_RESTORE: Final = (
    "On Kubernetes apply a BorealCluster: its `from` names a cluster and a time, or the snapshot "
    "NAME as snapshot-NAME. With Docker Compose `make compose-clone` begins as the cluster is now. "
    "BacktrackDBCluster brings back an earlier state here."
)
_ENDPOINT: Final = "It has no further addresses. On Kubernetes make a Service for those pods."
_LOG: Final = "Its log is the container's: see `kubectl logs` or `docker logs`."


@dataclass(frozen=True, slots=True, kw_only=True)
class Doors:
    """Where the cluster is reached."""

    control: str
    """The control plane, HOST:PORT."""
    writer: str
    """Where clients find the writer."""
    readers: str
    """... and the readers, at the same port."""
    port: int
    endpoint: tuple[str, int]
    """Where this service itself finds the writer."""


class Outside(Fleet):
    """The first cluster of the storage nodes there. Others are not AWS's users' to see."""

    makes_instances: ClassVar[bool] = False
    refusals: ClassVar[Mapping[str, Refusal]] = MappingProxyType(
        {
            call: Refusal(code=code, message=_HERE + remedy)
            for call, code, remedy in (
                ("CreateDBCluster", "InvalidDBClusterStateFault", _CLUSTER),
                ("DeleteDBCluster", "InvalidDBClusterStateFault", "Remove them, and it is gone."),
                ("StopDBCluster", "InvalidDBClusterStateFault", _START),
                ("StartDBCluster", "InvalidDBClusterStateFault", _START),
                ("RestoreDBClusterFromSnapshot", "InvalidRestoreFault", _RESTORE),
                ("RestoreDBClusterToPointInTime", "InvalidRestoreFault", _RESTORE),
                ("CreateDBClusterEndpoint", "InvalidDBClusterStateFault", _ENDPOINT),
                ("CreateDBInstance", "InvalidDBClusterStateFault", _INSTANCE),
                ("DeleteDBInstance", "InvalidDBInstanceStateFault", _INSTANCE),
                ("RebootDBInstance", "InvalidDBInstanceStateFault", _START),
                ("DescribeDBLogFiles", "DBInstanceNotReadyFault", _LOG),
                ("DownloadDBLogFilePortion", "DBInstanceNotReadyFault", _LOG),
            )
        }
    )

    def __init__(
        self, doors: Doors, identity: Identity | None, master_password: str, engine_dir: Path
    ) -> None:
        """`engine_dir` takes the PostgreSQL that is asked for its settings."""
        self.master_password = master_password
        self._doors = doors
        self._identity = identity
        self._engine_dir = engine_dir

    def place(self, home: str) -> remote.RemoteCluster:
        """The control plane's address."""
        return remote.RemoteCluster(
            control_address=self._doors.control,
            name="" if home == FIRST else home,
            identity=self._identity,
        )

    def port(self, home: str) -> int:
        """As it was told."""
        return self._doors.port

    def addresses(self, home: str) -> tuple[str, str]:
        """As they were told."""
        return self._doors.writer, self._doors.readers

    def address_of(self, home: str, member: str) -> str:
        """Clients reach the endpoints only."""
        return ""

    def dsn(self, home: str) -> str:
        """Whoever answers there must have a certificate of the cluster's authority, if it has one.
        It need not name the host: the endpoints have other names for clients.
        """
        trust = {}
        if self._identity is not None:
            authority = str(self._identity.directory / AUTHORITY_FILE)
            trust = {"sslmode": "verify-ca", "sslrootcert": authority}
        host, port = self._doors.endpoint
        return make_conninfo(host=host, port=port, user=MASTER_USER, dbname=DATABASE, **trust)

    def engine(self) -> PostgresBinaries:
        """The PostgreSQL of this image, which is the instances' too."""
        return find_binaries(self._engine_dir)
