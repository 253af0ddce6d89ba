"""The option file of `mysqld`, and the paths of an instance."""

from __future__ import annotations

import re
import zlib
from collections.abc import Mapping
from pathlib import Path

from boreal.engines.mysql import binlog
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.engines.mysql.parameters import OF_THE_PLUGIN
from boreal.rpc.identity import AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE
from boreal.system.files import write_atomic
from boreal.system.socket_paths import ShortPaths
from compute_node.config import ComputeConfig
from compute_node.engines.mysql import plugin
from compute_node.engines.mysql.server import accounts, performance_schema
from compute_node.log_spool import written_path
from compute_node.server_logs import GENERAL, SLOW_QUERY, prepare_directory

SOURCE_SILENCE_S = 10
"""How long a binlog source may send nothing before its replica reconnects."""
_MIN_REDO_MIB, _MAX_REDO_MIB = 100, 1024
_RSA_KEYS = ("rsa_private.pem", "rsa_public.pem")
_PEM = re.compile(rb"-----BEGIN (\w+ KEY)-----\n[\w+/=\n]+-----END \1-----\n")

VOLUME_SETTINGS = {
    # Asynchronous I/O would bypass the shim.
    "innodb_use_native_aio": "OFF",
    "innodb_flush_method": "fsync",
    # Local files are a cache, and the WAL has no torn pages.
    "innodb_doublewrite": "OFF",
    "innodb_extend_and_initialize": "OFF",
    "innodb_change_buffering": "none",
    "innodb_buffer_pool_load_at_startup": "OFF",
    "innodb_buffer_pool_dump_at_shutdown": "OFF",
    # MEMORY's rows are in no page, so a reader would start without them.
    "disabled_storage_engines": "MyISAM,MEMORY,ARCHIVE,CSV,MRG_MYISAM,BLACKHOLE,FEDERATED",
    "persisted_globals_load": "OFF",
    "mysqlx": "OFF",
    "skip_name_resolve": "ON",
    "secure_file_priv": "NULL",
    "auto_generate_certs": "OFF",
    "caching_sha2_password_auto_generate_rsa_keys": "OFF",
    "sha256_password_auto_generate_rsa_keys": "OFF",
    **accounts.OPTIONS,
}
"""The settings of every `mysqld` on a volume, including the one that creates it."""

DEFAULTS = {
    # conda-forge's build has other defaults than Oracle's.
    "character_set_server": "utf8mb4",
    "collation_server": "utf8mb4_0900_ai_ci",
    "performance_schema": "OFF",
    # The threads only add context switches, since the shim takes a write at once.
    "innodb_log_writer_threads": "OFF",
    # In a full index every page splits at its first insert, and the halves then keep merging and
    # splitting. That multiplies the redo. PostgreSQL leaves the same room.
    "innodb_fill_factor": "90",
    # A start replays nothing, so flushing a page early gains nothing.
    "innodb_max_dirty_pages_pct_lwm": "0",
    "innodb_io_capacity": "4000",
    "innodb_io_capacity_max": "4000",
}

_BINLOG_SETTINGS = {
    "gtid_mode": "ON",
    "enforce_gtid_consistency": "ON",
    # A start reads the whole last binlog.
    "max_binlog_size": "8M",
    # A transaction is never split across binlogs, and a start has limited time to read one.
    "max_binlog_cache_size": "4G",
    # The agent purges binlogs, because it knows what the readers need.
    "binlog_expire_logs_auto_purge": "OFF",
    "skip_replica_start": "ON",
    "relay_log": "relay",
    # An import's channel is in the volume, and its relay logs are not.
    "relay_log_recovery": "ON",
    "relay_log_space_limit": "256M",
    "replica_net_timeout": str(SOURCE_SILENCE_S),
}

_WRITER_SETTINGS = {
    # A commit waits for the write quorum in the binlog's sync, after its redo was written.
    "sync_binlog": "1",
    "innodb_flush_log_at_trx_commit": "1",
}

_READER_SETTINGS = {
    "super_read_only": "ON",
    "log_replica_updates": "OFF",
    "event_scheduler": "OFF",
    "sync_binlog": "0",
    "innodb_flush_log_at_trx_commit": "0",
    "sync_relay_log": "0",
    # A worker waits for each page that it misses, so more of them fetch more pages at a time.
    "replica_parallel_workers": "16",
}


def data_directory(config: ComputeConfig) -> Path:
    """MySQL's data directory: a cache, rebuilt from storage at every start."""
    return config.data_dir / "mysql"


def sql_socket(config: ComputeConfig) -> Path:
    """The Unix socket of the agent's sessions."""
    return config.run_dir / "mysql"


def handover_socket(config: ComputeConfig) -> Path | None:
    """The socket on which the endpoints hand clients to the shim, or None if they proxy instead."""
    return config.handover_dir / "mysql" if config.handover_dir else None


def pid_file(config: ComputeConfig) -> Path:
    """The file that `mysqld` writes shortly before it accepts connections."""
    return config.run_dir / "mysqld.pid"


def settings_of(config: ComputeConfig, binaries: MysqlBinaries, *, writer: bool) -> dict[str, str]:
    """The server's settings. Users' settings cannot override those that Boreal depends on."""
    return {
        **DEFAULTS,
        "innodb_redo_log_capacity": f"{_redo_capacity_mib(config)}M",
        **performance_schema.options(dict(config.settings), writer=writer),
        **{
            name: value
            for name, value in config.settings
            if name not in OF_THE_PLUGIN and not name.startswith(performance_schema.PARAMETER)
        },
        **VOLUME_SETTINGS,
        "log_bin": binlog.base_name(file.name for file in data_directory(config).glob("*.*")),
        **_BINLOG_SETTINGS,
        **(_WRITER_SETTINGS if writer else _READER_SETTINGS),
        **binaries.path_settings(),
        **plugin.options(config, writer=writer),
        **_tls_settings(config),
        **{
            f"{method}_password_{half}_key_path": str(config.data_dir / name)
            for method in ("caching_sha2", "sha256")
            for half, name in zip(("private", "public"), _RSA_KEYS, strict=True)
        },
        "general_log_file": str(written_path(config, GENERAL)),
        "slow_query_log_file": str(written_path(config, SLOW_QUERY)),
        "datadir": str(data_directory(config)),
        "tmpdir": str(config.run_dir),
        "pid_file": str(pid_file(config)),
        "bind_address": config.host,
        "port": str(config.postgres_port),
        # A replica ignores changes that carry its own id, so a former writer needs another one.
        "server_id": "1" if writer else str(2 + zlib.crc32(config.name.encode()) // 2),
    }


def _redo_capacity_mib(config: ComputeConfig) -> int:
    """Return the redo log's capacity: half of the initial buffer pool, within fixed limits.

    The redo log takes no disk space, but its capacity bounds the shim's memory.
    """
    pool_mib = int(dict(config.settings).get("innodb_buffer_pool_size", 0)) // 2**20
    return min(max(pool_mib // 2, _MIN_REDO_MIB), _MAX_REDO_MIB)


def _tls_settings(config: ComputeConfig) -> dict[str, str]:
    if config.tls_dir is None:
        return {"tls_version": ""}
    return {
        "ssl_ca": str(config.run_dir / AUTHORITY_FILE),
        "ssl_cert": str(config.run_dir / PUBLIC_CERTIFICATE_FILE),
        "ssl_key": str(config.run_dir / PUBLIC_KEY_FILE),
    }


def option_file(settings: Mapping[str, str]) -> str:
    """The text of an option file. Each value is quoted, so it stays one value."""
    lines = (f'{name} = "{value.translate(_ESCAPES)}"\n' for name, value in settings.items())
    return "[mysqld]\n" + "".join(lines)


_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r", "\t": "\\t"})


def write_for(binaries: MysqlBinaries, path: Path, content: bytes) -> None:
    """Create a file that only the server's account can read."""
    path.touch(mode=0o600)
    path.write_bytes(content)
    binaries.account.own(path)


def _ensure_rsa_keys(config: ComputeConfig, binaries: MysqlBinaries) -> None:
    """Create the RSA key pair with which clients without TLS encrypt passwords, unless it exists.

    The keys are kept across restarts, because they are slow to generate.
    """
    private, public = (config.data_dir / name for name in _RSA_KEYS)
    if all(path.exists() and _PEM.fullmatch(path.read_bytes()) for path in (private, public)):
        return
    # Imported late: only an instance's first start needs it.
    from cryptography.hazmat.primitives import serialization as pem
    from cryptography.hazmat.primitives.asymmetric import rsa

    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    secret = key.private_bytes(pem.Encoding.PEM, pem.PrivateFormat.PKCS8, pem.NoEncryption())
    shown = key.public_key().public_bytes(pem.Encoding.PEM, pem.PublicFormat.SubjectPublicKeyInfo)
    public.unlink(missing_ok=True)  # or a crash could leave halves of two pairs
    for path, content in ((private, secret), (public, shown)):
        write_atomic(path, content.decode(), mode=0o600)
        binaries.account.own(path)


def write_configuration(
    config: ComputeConfig, binaries: MysqlBinaries, short: ShortPaths, *, writer: bool
) -> Path:
    """Write the option file and the client-facing certificate; return the option file.

    The server must inherit the descriptors of `short`, by which the file names its sockets.

    MySQL never gets the node's own key, with which an intruder could impersonate the node.
    """
    if config.tls_dir is not None:
        for name in (AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE):
            write_for(binaries, config.run_dir / name, (config.tls_dir / name).read_bytes())
    _ensure_rsa_keys(config, binaries)
    prepare_directory(config.log_dir, binaries.account, config.log_key)
    plugin.link_libraries(config, binaries)
    write_for(binaries, plugin.budget_file(config), bytes(plugin.BUDGET_BYTES))
    path = config.run_dir / "my.cnf"
    settings = settings_of(config, binaries, writer=writer)
    for option, socket in {"socket": sql_socket(config), **plugin.sockets(config)}.items():
        settings[option] = str(short.of(socket))
    write_for(binaries, path, option_file(settings).encode())
    return path
