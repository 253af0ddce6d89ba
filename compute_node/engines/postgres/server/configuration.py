"""PostgreSQL's configuration, and the directories it lives in."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from types import MappingProxyType

import psutil

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.settings import PRELOADED, preloaded, refusal, render
from boreal.errors import BadUsage, CorruptData
from boreal.instance_size import read_size
from boreal.memory import memory_limit_bytes
from boreal.rpc.identity import AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE
from compute_node.config import ADMIN, ComputeConfig
from compute_node.engines.postgres.names import LOCALE, SHIPPER_NAME
from compute_node.engines.postgres.server import control_file, prewarm
from compute_node.engines.postgres.server.catalog import IAM_USERS
from compute_node.engines.postgres.server.own_session import RESERVED
from compute_node.engines.postgres.server.slots import KEPT_FOR_SLOTS_MIB
from compute_node.engines.postgres.server.unlogged import PLACE_COMMAND

_LEAST_BUFFERS_MIB, _MOST_BUFFERS_MIB = 128, 8192


def shared_buffers_mib(memory_bytes: int) -> int:
    """A sixteenth of the memory: several instances may share it, and the kernel caches the local
    files as well. At least 128 MiB, unless that is over a quarter of it."""
    memory_mib = memory_bytes // (1024 * 1024)
    return min(max(memory_mib // 16, _LEAST_BUFFERS_MIB), _MOST_BUFFERS_MIB, memory_mib // 4)


def _socket_dirs(config: ComputeConfig) -> tuple[Path, ...]:
    return tuple(path for path in (config.run_dir, config.handover_dir) if path)


def _preloaded(config: ComputeConfig, engine: PostgresBinaries, asked: str) -> str:
    """The libraries PostgreSQL loads when it starts: ours, then those asked for.

    Our module comes first: its hooks are then the innermost, right around PostgreSQL's own work.
    """
    ours = [f'"{config.module}"'] if config.module else []
    return ", ".join((*ours, *preloaded(engine, asked)))


def settings_of(config: ComputeConfig, engine: PostgresBinaries) -> dict[str, str]:
    """All that postgresql.conf says. What Boreal depends on is as here, whatever `config` asks."""
    asked = {name.lower(): value for name, value in config.settings if refusal(name) is None}
    buffers_mib = shared_buffers_mib(memory_limit_bytes())
    with suppress(BadUsage):  # `Capacity` says what is wrong with the file
        if size := read_size(config.data_dir):
            buffers_mib = min(buffers_mib, size.buffers_mib)
    return {
        "listen_addresses": config.host,
        "port": str(config.postgres_port),
        # By the second one the endpoints hand over connections they accepted (shim).
        "unix_socket_directories": ", ".join(str(path) for path in _socket_dirs(config)),
        "unix_socket_permissions": "0700",
        # The log leaves through the agent, the only synchronous standby: PostgreSQL's own queue of
        # commits waiting for it is the asynchronous group commit.
        "wal_level": "logical",
        "max_wal_senders": "10",
        "max_replication_slots": "10",
        # A reader may become the writer, whose slots need so much of the log. PostgreSQL decodes no
        # segment that it remembers to have removed, be it here again.
        "wal_keep_size": f"{KEPT_FOR_SLOTS_MIB}MB",
        "max_slot_wal_keep_size": f"{KEPT_FOR_SLOTS_MIB}MB",
        "max_worker_processes": "8",
        # Two-phase commit, for whoever coordinates transactions over several databases.
        "max_connections": "100",
        "max_prepared_transactions": "100",
        "max_locks_per_transaction": "64",
        "shared_buffers": f"{buffers_mib}MB",
        # As initdb settles them for this locale.
        **dict.fromkeys(("lc_messages", "lc_monetary", "lc_numeric", "lc_time"), LOCALE),
        "default_text_search_config": "pg_catalog.english",
        "timezone": "UTC",
        "log_timezone": "UTC",
        "synchronous_standby_names": SHIPPER_NAME,
        "wal_sender_timeout": "0",
        "superuser_reserved_connections": str(RESERVED),
        "hot_standby": "on",
        # What a reader's queries still need stays in the volume: the agent tells the writer.
        "hot_standby_feedback": "on",
        "wal_receiver_status_interval": "1s",
        # As Aurora's: a query that holds up replay for longer is cancelled.
        "max_standby_streaming_delay": "14s",
        "primary_conninfo": (
            f"host={config.feed_dir} port={config.postgres_port} user={ADMIN} "
            "application_name=boreal_reader"
        ),
        "wal_receiver_timeout": "0",
        # A client whose machine, or whose relaying endpoints, are gone must not keep its locks.
        "tcp_keepalives_idle": "60",
        "tcp_keepalives_interval": "10",
        "tcp_keepalives_count": "6",
        "wal_retrieve_retry_interval": "100ms",
        "recovery_target_timeline": "latest",
        "recovery_end_command": PLACE_COMMAND,
        # Hints of what will be read soon let the page service fetch it in time: those of bitmap
        # scans, and of redo, which looks ahead in the WAL it has received.
        "effective_io_concurrency": "32",
        "maintenance_io_concurrency": "64",
        "recovery_prefetch": "try",
        "wal_decode_buffer_size": "4MB",
        # Local files are a cache: durability and page checksums are the storage nodes' work.
        "fsync": "off",
        "full_page_writes": "off",
        # A backend that was killed may leave half a page in a local file, and nothing here would
        # mend it: after a crash everything is rebuilt from storage.
        "restart_after_crash": "off",
        "wal_log_hints": "off",
        # Bundles take the checkpoints that bound recovery; these would only repeat the work.
        "checkpoint_timeout": "30min",
        "max_wal_size": "4GB",
        # In PGDATA, which is made anew at every start: a PostgreSQL that was killed would leave
        # its segments in /dev/shm for ever.
        "dynamic_shared_memory_type": "mmap",
        "logging_collector": "off",
        "log_line_prefix": "%m [%p] %b ",
        "cluster_name": config.name,
        # By the first one Aurora's drivers recognise it.
        "rds.extensions": ", ".join(("aurora_stat_utils", *sorted(engine.extensions))),
        **(prewarm.SETTINGS if prewarm.EXTENSION in engine.extensions else {}),
        **asked,
        PRELOADED: _preloaded(config, engine, asked.get(PRELOADED, "")),
    }


def _hba(*, clients: bool, module: bool) -> str:
    """Who may connect. The agent by its OS account alone; clients only if they may.

    Where it says "trust" our module asks for a token, or a password (`module/logins.c`).
    """
    tokens = "trust" if clients and module else "reject"
    return "\n".join(
        [
            f"local all {ADMIN} peer map=agent",
            f"local replication {ADMIN} peer map=agent",
            f"host all {ADMIN} all reject",
            f"local all +{IAM_USERS} {tokens}",
            f"host all +{IAM_USERS} all {tokens}",
            "local all all scram-sha-256" if clients else "local all all reject",
            "host all all all scram-sha-256" if clients else "host all all all reject",
            "",
        ]
    )


def needed(pgdata: Path) -> dict[str, int]:
    """What a standby must allow for there (`control_file.needed`); nothing before it is one."""
    try:
        return control_file.needed((pgdata / control_file.PATH).read_bytes())
    except (FileNotFoundError, CorruptData):  # or what a killed PostgreSQL left of it
        return {}


def write_settings(
    config: ComputeConfig,
    engine: PostgresBinaries,
    former: Mapping[str, int] = MappingProxyType({}),
) -> None:
    """Write postgresql.conf. `former`: what PostgreSQL needed here in its former life.

    The log may have told it then of a writer that allowed for more than the bundle knows of.
    """
    settings = settings_of(config, engine)
    here = needed(config.pgdata)
    for name in {*here, *former}:
        least = max(here.get(name, 0), former.get(name, 0))
        if int(settings[name]) < least:  # `user_settings` has made these plain decimal numbers
            settings[name] = str(least)
    _write(config.pgdata / "postgresql.conf", render(settings), engine)


def write_as_writer(config: ComputeConfig, engine: PostgresBinaries) -> None:
    """Write what a writer has otherwise than a reader: its log is bounded by the agent.

    PostgreSQL would bound it for the slot as well by which it gets to storage (shim/slots.c).
    """
    text = "wal_keep_size = 0\nmax_slot_wal_keep_size = -1\n"
    _write(config.pgdata / "postgresql.auto.conf", text, engine)


def write_configuration(
    config: ComputeConfig,
    engine: PostgresBinaries,
    former: Mapping[str, int] = MappingProxyType({}),
) -> None:
    """Write PGDATA's configuration files, clients kept out. `former` as for `write_settings`."""
    write_settings(config, engine, former)
    agent = psutil.Process().username()
    _write(config.pgdata / "postgresql.auto.conf", "", engine)
    write_access(config, engine, clients=False)
    _write(config.pgdata / "pg_ident.conf", f"agent {agent} {ADMIN}\n", engine)


def write_access(config: ComputeConfig, engine: PostgresBinaries, *, clients: bool) -> None:
    """Write who may connect; PostgreSQL minds it once told to reload its configuration."""
    _write(
        config.pgdata / "pg_hba.conf",
        _hba(clients=clients, module=config.module is not None),
        engine,
    )


def _write(path: Path, text: str, engine: PostgresBinaries) -> None:
    """Atomically: PostgreSQL's processes may be reading the file for an earlier reload."""
    draft = path.with_name(f"{path.name}.new")
    draft.touch(mode=0o600)
    draft.chmod(0o600)
    draft.write_text(text, encoding="utf-8", errors="surrogateescape")
    engine.account.own(draft)
    draft.replace(path)


def prepare_directories(config: ComputeConfig, engine: PostgresBinaries) -> None:
    """Make the directories PostgreSQL's account must get into, empty but for clients' certificate.

    It gets that one only: with the node's own, whoever breaks into PostgreSQL would be the node.
    """
    sockets = _socket_dirs(config)
    for path in (config.pgdata, *sockets):
        shutil.rmtree(path, ignore_errors=True)
    for path in (config.pgdata, *sockets, config.feed_dir):
        path.mkdir(parents=True, exist_ok=True)
        path.chmod(0o700)
        engine.account.own(path)
    if config.tls_dir is not None:
        for name in (AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE):
            _write(config.run_dir / name, (config.tls_dir / name).read_text(), engine)
