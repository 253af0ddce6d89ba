"""The settings of a PostgreSQL instance whose user has chosen none. Pure.

Instances write these values to postgresql.conf, and the AWS API reports them as the defaults of a
parameter group. Numbers are in the setting's base unit, as RDS shows them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from boreal.engines import locales
from boreal.engines.differences.postgres_defaults import DEFAULTS
from boreal.engines.majors import Major
from boreal.engines.postgres.settings import FORCE_SSL, LOGICAL_REPLICATION, is_on

_OF_BOREAL: Final = {
    "max_connections": "LEAST({DBInstanceClassMemory/9531392},5000)",
    "max_wal_senders": "10",
    "max_locks_per_transaction": "64",
    FORCE_SSL: "0",
    "unix_socket_permissions": "0700",
    # As on Aurora, the databases' locale only sorts and classifies text.
    **dict.fromkeys(("lc_messages", "lc_monetary", "lc_numeric", "lc_time"), locales.DEFAULT),
    "default_text_search_config": "pg_catalog.english",
    "timezone": "UTC",
    "log_timezone": "UTC",
    "wal_sender_timeout": "0",
    "hot_standby": "on",
    # The agent forwards the feedback to the writer.
    "hot_standby_feedback": "on",
    "wal_receiver_status_interval": "1",
    # As in Aurora: a query that blocks replay for longer is cancelled.
    "max_standby_streaming_delay": "14000",
    "wal_receiver_timeout": "0",
    # Release the locks of a client whose machine or proxying endpoint has failed.
    "tcp_keepalives_idle": "60",
    "tcp_keepalives_interval": "10",
    "tcp_keepalives_count": "6",
    "wal_retrieve_retry_interval": "100",
    "recovery_target_timeline": "latest",
    # Prefetch: scans announce their reads. Recovery would announce the pages that it skips.
    "effective_io_concurrency": "32",
    "maintenance_io_concurrency": "64",
    "recovery_prefetch": "off",
    # Local files are a cache. The storage nodes provide durability and page checksums.
    "fsync": "off",
    "full_page_writes": "off",
    # A killed backend may leave a torn page in a local file, and there are no full page writes to
    # repair it. So after a crash, PGDATA is rebuilt from storage.
    "restart_after_crash": "off",
    "wal_log_hints": "off",
    # Bundles take the checkpoints that bound recovery.
    "checkpoint_timeout": "1800",
    "max_wal_size": "4096",
    # Both only make fsync faster, and take space for WAL that is not written yet.
    "wal_recycle": "off",
    "wal_init_zero": "off",
    # Segments go into PGDATA, which is rebuilt at every start. In /dev/shm they would leak after a
    # kill.
    "dynamic_shared_memory_type": "mmap",
    "logging_collector": "off",
    "log_file_mode": "0600",
}
PREWARM: Final = {"pg_prewarm.autoprewarm": "on", "pg_prewarm.autoprewarm_interval": "60"}
"""The default settings for a build that has pg_prewarm."""
WAL_LEVEL: Final = "wal_level"


def defaults_of(major: Major, chosen: Mapping[str, str]) -> dict[str, str]:
    """The default settings of a cluster, given those that its user has `chosen`. Some are
    formulas.
    """
    auroras = {each.name: each.value for each in DEFAULTS if each.from_major <= major.number}
    return {**_OF_BOREAL, **major.settings, **auroras, WAL_LEVEL: wal_level(chosen)}


def wal_level(chosen: Mapping[str, str]) -> str:
    """The wal_level of a server that starts with these settings."""
    return "logical" if is_on(chosen.get(LOGICAL_REPLICATION, "0")) else "replica"
