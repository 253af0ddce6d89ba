"""Names and limits that all services and front ends share."""

from __future__ import annotations

import re
from typing import Final

from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BadUsage
from boreal.types import InstanceName

ENVIRONMENT_PREFIX: Final = "BOREAL"
"""The prefix of the environment variables that stand for a process's options: BOREAL_TLS_DIR for
--tls-dir.
"""
IN_IMAGE_VARIABLE: Final = f"{ENVIRONMENT_PREFIX}_IN_IMAGE"
"""The environment variable that Boreal's container image sets."""
SERVICE_ENDPOINTS: Final = tuple(
    f"AWS_ENDPOINT_URL_{each}"
    for each in (
        *("APPLICATION_AUTO_SCALING", "CLOUDWATCH", "CLOUDWATCH_LOGS", "IAM", "PI", "RDS"),
        *("RDS_DATA", "REDSHIFT", "REDSHIFT_DATA", "REDSHIFT_SERVERLESS", "SECRETS_MANAGER"),
        *("SNS", "STS"),
    )
)
"""The AWS SDKs' endpoint variables, one for each service that Boreal implements."""
HOST: Final = "127.0.0.1"
"""The address of every process of a local fleet."""

FIRST: Final = "main"
"""The name of the cluster that every fleet starts with."""
MASTER_USER: Final = "boreal"
DATABASE: Final = "postgres"
DATABASES: Final = {POSTGRES: DATABASE, MYSQL: "boreal"}
"""The database that a new cluster has, by engine."""
ENGINE_TITLES: Final = {POSTGRES: "PostgreSQL", MYSQL: "MySQL"}
"""Every engine that a cluster can have, with its name in messages."""

# Process names, which are also the names in their certificates.
CONTROL: Final = "control"
ENDPOINTS: Final = "endpoints"
REPLICATOR: Final = "replicator"
WAREHOUSE: Final = "warehouse"
IMPORT_NEEDS_SOURCE: Final = "waiting for the source's password"
"""The `RestoreState.step` of a physical import until Replicator.GrantSource gives it the source's
password.
"""
IMPORT_INTERRUPTED: Final = "the base backup was interrupted"
"""The text with which `RestoreState.error` begins if a failed physical import may succeed when
started over.
"""
COMMAND: Final = "boreal"
ZONES: Final = {"sn-1": "a", "sn-2": "a", "sn-3": "b", "sn-4": "b", "sn-5": "c", "sn-6": "c"}
"""The storage nodes that a fleet starts with, and their availability zones."""
ZONE_NAMES: Final = ("a", "b", "c")
MAX_LOCAL_STORAGE_NODES: Final = 60
"""The most storage nodes of a fleet on one machine: each takes two processes and six ports."""

CLUSTER_QUOTA: Final = 100
SNAPSHOT_QUOTA: Final = 300
"""The default quota of snapshots. They count apart from clusters, so that daily snapshots never
keep a cluster out.
"""
MAX_QUOTA: Final = 1000
"""The highest quota that can be set. The control plane keeps a store open for each cluster and
snapshot (docs/limits.md).
"""
MAX_INSTANCES: Final = 16
"""The most instances of a cluster: a writer and fifteen readers, as on Aurora."""
INSTANCE_NAMES: Final = tuple(InstanceName(f"db-{n}") for n in range(1, MAX_INSTANCES + 1))
DEFAULT_TIER: Final = 1
LAST_TIER: Final = 15
CUSTOM_ENDPOINTS: Final = 5
"""The most custom endpoints of one cluster, as on Aurora."""
MAX_INTEGRATIONS: Final = 100
MAX_INTEGRATIONS_OF_CLUSTER: Final = 5
"""The most zero-ETL integrations of one cluster. Like `MAX_INTEGRATIONS`, it is Aurora's quota."""
MAX_REPLICATED_DATABASES: Final = 5
"""The most databases that all integrations of a PostgreSQL cluster replicate together. Each takes a
replication slot and a WAL sender.
"""
INTEGRATION_SLOT_PREFIX: Final = "zero_etl_"
"""How the names of the integrations' replication slots begin."""
DEFAULT_RETENTION_DAYS: Final = 7
"""The default backup retention period in a fleet with an archive URL."""
MAX_RETENTION_DAYS: Final = 35
MAX_BACKTRACK_WINDOW_S: Final = 72 * 3600
AWS_RECORDS_FILE: Final = "records.sqlite"
ALLOW_UNENCRYPTED_TAG: Final = "boreal:allow-unencrypted"
"""The tag whose value `true` lets an integration copy an encrypted cluster to an unencrypted
target.
"""
CACHE_RECORD: Final = "cache-record"
"""The file in an instance's directory that lets it reuse its cached pages. Without it, the instance
starts with an empty cache.
"""

_STORAGE_NODE: Final = re.compile(r"sn-[1-9][0-9]{0,8}")
_CLUSTER_NAME: Final = re.compile(r"[a-z][a-z0-9-]{0,30}")


def is_storage_node(name: str) -> bool:
    """Whether a process of a local fleet with this name is a storage node."""
    return bool(_STORAGE_NODE.fullmatch(name))


def is_proxy(name: str) -> bool:
    """Whether a process of a local fleet with this name is an RDS proxy."""
    return name.startswith("prx-")


def by_number(name: str) -> tuple[int, str]:
    """A sort key that puts sn-9 before sn-10."""
    return len(name), name


def check_engine(engine: str) -> None:
    """Raise BadUsage unless a cluster can have this engine."""
    if engine not in ENGINE_TITLES:
        raise BadUsage(f"{engine[:80]!r} is not an engine; use {' or '.join(ENGINE_TITLES)}")


def check_name(name: str) -> None:
    """Raise BadUsage unless `name` is a valid cluster or snapshot name."""
    if not _CLUSTER_NAME.fullmatch(name):
        raise BadUsage(
            f"{name[:80]!r} is no name for a cluster: small letters, digits and '-', at most 31"
        )


PUBLISHED_PORT: Final = "published-port"
"""The key in `ClusterSpec.attributes` for a `--port` that was given without a runtime, at which the
user publishes the instance.

If it were stored as `ClusterSpec.port`, a later runtime would try to listen there.
"""


FORMER_BLUE: Final = "former-blue"
"""The name under which private endpoints route to the former blue cluster of a switchover."""


def switchover_socket(endpoints_pid: int) -> str:
    """The abstract Unix socket at which private endpoints take requests for a switchover."""
    return f"\0boreal-switchover-{endpoints_pid}"


EXEC_CLUSTER_VARIABLE: Final = "BOREAL_EXEC_CLUSTER"
"""The variable by which `boreal exec` makes its cluster the default of its program's verbs."""
