"""Writes PostgreSQL's configuration files and prepares its directories."""

from __future__ import annotations

import resource
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from types import MappingProxyType

import psutil

from boreal.engines.differences.postgres_refusals import OFFERED_EXTENSIONS
from boreal.engines.formulas import is_formula
from boreal.engines.majors import Major
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.defaults import PREWARM, defaults_of
from boreal.engines.postgres.settings import (
    CONNECTION_LIMIT,
    CRON_SETTINGS,
    FORCE_SSL,
    LEAST,
    PRELOADED,
    SURPLUS_CONNECTIONS,
    preloaded,
    refusal,
    render,
)
from boreal.errors import CorruptData
from boreal.rpc.identity import AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE
from boreal.system.files import make_public_directory
from boreal.system.socket_paths import ShortPaths
from compute_node import server_logs
from compute_node.config import ADMIN, BLUE_GREEN, INTEGRATION, ComputeConfig
from compute_node.engines.postgres import extension
from compute_node.engines.postgres.names import SHIPPER_NAME
from compute_node.engines.postgres.server import control_file, imported, prewarm, refusals
from compute_node.engines.postgres.server.admin_session import RESERVED
from compute_node.engines.postgres.server.catalog import IAM_USERS
from compute_node.engines.postgres.server.sizing import provisioned_buffers_mib
from compute_node.engines.postgres.server.unlogged import PLACE_COMMAND
from compute_node.removal import remove_tree

_STACK_MARGIN_BYTES = 512 * 1024
"""The margin by which PostgreSQL needs the stack to exceed max_stack_depth (STACK_DEPTH_SLOP)."""


def _socket_dirs(config: ComputeConfig) -> tuple[Path, ...]:
    return tuple(path for path in (config.run_dir, config.handover_dir) if path)


@cache
def extension_library(engine_dir: Path, major: Major) -> Path:
    """Install Boreal's extension once per process, and return its path."""
    return extension.install(engine_dir, major)


def _preloaded(config: ComputeConfig, binaries: PostgresBinaries, asked: str) -> str:
    """Return the value of shared_preload_libraries: Boreal's extension, then those in `asked`.

    The extension comes first so that its hooks are innermost, next to PostgreSQL's own code.
    """
    return ", ".join(
        (f'"{extension_library(config.engine_dir, binaries.major)}"', *preloaded(binaries, asked))
    )


def _extensions(binaries: PostgresBinaries) -> list[str]:
    """Return the build's extensions that Aurora offers."""
    return [name for name in sorted(binaries.extensions) if name in OFFERED_EXTENSIONS]


def _fixed_defaults(
    config: ComputeConfig, major: Major, asked: Mapping[str, str]
) -> dict[str, str]:
    """Return the constant default settings, without those that cannot work on this instance."""
    defaults = defaults_of(major, asked)
    fixed = {name: value for name, value in defaults.items() if not is_formula(value)}
    if config.tls_dir is None:
        fixed[FORCE_SSL] = "0"
    stack_bytes, _ = resource.getrlimit(resource.RLIMIT_STACK)
    if 0 < stack_bytes < int(fixed.get("max_stack_depth", 0)) * 1024 + _STACK_MARGIN_BYTES:
        fixed.pop("max_stack_depth", None)
    return fixed


def settings_of(config: ComputeConfig, binaries: PostgresBinaries) -> dict[str, str]:
    """The contents of postgresql.conf. User settings cannot override those Boreal depends on.

    `config.settings` has the users' settings, and the defaults that follow the instance's size.
    """
    asked = {name.lower(): value for name, value in config.settings if refusal(name) is None}
    return {
        **{name: str(least) for name, least in LEAST.items()},
        **_fixed_defaults(config, binaries.major, asked),
        "listen_addresses": config.host,
        "port": str(config.postgres_port),
        # PostgreSQL refuses to decode a segment that it once removed, even if the file is restored.
        # So a reader's leaves that to the agent (`local_wal.py`).
        "wal_keep_size": "1000TB",
        "shared_buffers": f"{provisioned_buffers_mib(config)}MB",
        # The agent is the only synchronous standby, so PostgreSQL's SyncRep queue holds commits
        # until their WAL is on a write quorum.
        "synchronous_standby_names": SHIPPER_NAME,
        "superuser_reserved_connections": str(RESERVED),
        "recovery_end_command": PLACE_COMMAND,
        "boreal.skip_redo": "on",
        **refusals.settings(asked, config.advice),
        "cluster_name": config.identifier or config.name,
        # AWS's drivers recognize Aurora by the first entry.
        "rds.extensions": ", ".join(("aurora_stat_utils", *_extensions(binaries))),
        **(PREWARM if prewarm.EXTENSION in binaries.extensions else {}),
        **(CRON_SETTINGS if "pg_cron" in asked.get(PRELOADED, "") else {}),
        **asked,
        PRELOADED: _preloaded(config, binaries, asked.get(PRELOADED, "")),
    }


def socket_settings(config: ComputeConfig, short: ShortPaths) -> dict[str, str]:
    """The settings that name Unix sockets. They are for the command line of one postmaster, which
    must inherit the descriptors of `short`.
    """
    directories = (short.of_directory(each) for each in _socket_dirs(config))
    return {
        # The second directory is for connections handed over by the endpoints.
        "unix_socket_directories": ", ".join(map(str, directories)),
        "primary_conninfo": (
            f"host={short.of_directory(config.walsender_dir)} port={config.postgres_port} "
            f"user={ADMIN} application_name=boreal_reader"
        ),
    }


def _hba(*, clients: bool, admins: Sequence[str] = (ADMIN,)) -> str:
    """Return pg_hba.conf: peer authentication for the agent, and client logins only if `clients`.

    For "trust", Boreal's extension requires a token or a password (`extension/iam_auth.c`).
    """
    tokens = "trust" if clients else "reject"
    passwords = "md5" if clients else "reject"  # which asks for SCRAM unless the hash is MD5
    return "\n".join(
        [
            f"local all {','.join(admins)} peer map=agent",
            f"local replication {','.join(admins)} peer map=agent",
            f"local all {BLUE_GREEN} peer map=agent",
            f"host all {ADMIN} all reject",
            # Before the next two, because a user can grant it rds_iam.
            f"local all {INTEGRATION} {passwords}",
            f"host all {INTEGRATION} all {passwords}",
            f"local all +{IAM_USERS} {tokens}",
            f"host all +{IAM_USERS} all {tokens}",
            f"local all all {passwords}",
            f"host all all all {passwords}",
            "",
        ]
    )


def needed(pgdata: Path) -> dict[str, int]:
    """Return the minimum settings for a standby from the control file in `pgdata`, if it is
    readable.
    """
    try:
        return control_file.needed((pgdata / control_file.PATH).read_bytes())
    except FileNotFoundError, CorruptData:  # missing, or torn by a kill
        return {}


def write_settings(
    config: ComputeConfig,
    binaries: PostgresBinaries,
    former: Mapping[str, int] = MappingProxyType({}),
) -> None:
    """Write postgresql.conf, with limits such as max_connections raised to what a standby needs.

    `former` has the previous incarnation's minimums. That incarnation may have replayed WAL from a
    writer with higher limits than the bundle records.
    """
    settings = settings_of(config, binaries)
    here = needed(config.pgdata)
    for name in {*here, *former, *LEAST}:
        least = max(here.get(name, 0), former.get(name, 0), LEAST.get(name, 0))
        if int(settings[name]) < least:  # `user_settings` made these plain integers
            settings[name] = str(least)
    if limit := dict(config.settings).get(CONNECTION_LIMIT):
        # Not reserved_connections: rds_superuser may use those.
        unused = int(settings["max_connections"]) - int(limit)
        settings["superuser_reserved_connections"] = str(RESERVED + unused)
        settings[SURPLUS_CONNECTIONS] = str(unused)
    _write(config.pgdata / "postgresql.conf", render(settings), binaries)


def write_as_writer(config: ComputeConfig, binaries: PostgresBinaries) -> None:
    """Override the WAL retention limits for the writer, where the agent enforces them.

    PostgreSQL would apply them to the slot that ships WAL to storage too (shim/slots.c).
    """
    text = "wal_keep_size = 0\nmax_slot_wal_keep_size = -1\n"
    _write(config.pgdata / "postgresql.auto.conf", text, binaries)


def write_configuration(
    config: ComputeConfig,
    binaries: PostgresBinaries,
    former: Mapping[str, int] = MappingProxyType({}),
) -> None:
    """Write all configuration files, with clients rejected. For `former` see `write_settings`."""
    write_settings(config, binaries, former)
    agent = psutil.Process().username()
    # ANALYZE runs index expressions as their table's owner, who may be a superuser of the source.
    # The writer's settings replace this when it admits clients.
    held = "autovacuum = off\n" if imported.superuser(config.pgdata) else ""
    _write(config.pgdata / "postgresql.auto.conf", held, binaries)
    write_access(config, binaries, clients=False)
    names = "".join(f"agent {agent} {name}\n" for name in (*_admins(config), BLUE_GREEN))
    _write(config.pgdata / "pg_ident.conf", names, binaries)


def write_access(config: ComputeConfig, binaries: PostgresBinaries, *, clients: bool) -> None:
    """Write pg_hba.conf. It takes effect at the next reload."""
    _write(config.pgdata / "pg_hba.conf", _hba(clients=clients, admins=_admins(config)), binaries)


def _admins(config: ComputeConfig) -> tuple[str, ...]:
    """The superusers that the agent may log in as."""
    name = imported.superuser(config.pgdata)
    return (ADMIN, f'"{name}"') if name else (ADMIN,)


def _write(path: Path, text: str, binaries: PostgresBinaries) -> None:
    """Write a file atomically, because a process may be reading it for an earlier reload."""
    draft = path.with_name(f"{path.name}.new")
    draft.touch(mode=0o600)
    draft.chmod(0o600)
    draft.write_text(text, encoding="utf-8", errors="surrogateescape")
    binaries.account.own(draft)
    draft.replace(path)


def prepare_directories(config: ComputeConfig, binaries: PostgresBinaries) -> None:
    """Recreate PGDATA and the socket directories, empty except for the client-facing certificate.

    PostgreSQL never gets the node's own key, with which an intruder could impersonate the node.
    """
    sockets = _socket_dirs(config)
    for path in (config.pgdata, *sockets):
        remove_tree(path)
    for path in (config.pgdata, *sockets, config.walsender_dir):
        make_public_directory(path.parent)
        path.mkdir(exist_ok=True)
        path.chmod(0o700)
        binaries.account.own(path)
    server_logs.prepare_directory(config.log_dir, binaries.account, config.log_key)
    if config.tls_dir is not None:
        for name in (AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE):
            _write(config.run_dir / name, (config.tls_dir / name).read_text(), binaries)
