"""Validation of the PostgreSQL settings that users choose.

The control plane stores them (`boreal.model.settings_store`) and sends them to every instance with
its heartbeat answers. Settings that Boreal depends on are reserved: `refusal` gives the reason.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType

from boreal.engines import formulas
from boreal.engines.postgres import tls_settings
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.postgres.relations import REPLICATE_UNLOGGED
from boreal.engines.postgres.trial_start import Setting, trial_start
from boreal.errors import BadUsage
from boreal.model import like_aurora
from boreal.model.capacity import SCALE_DOWN_SETTING, parse_scale_down
from boreal.model.eviction import EVICTION_SETTING, parse_eviction_limit
from boreal.model.instance_size import Size
from boreal.model.regions import RPO_SETTING, parse_rpo
from boreal.system.memory import memory_limit_bytes

PRELOADED = "shared_preload_libraries"
"""The setting that lists the preloaded libraries. Users' libraries are loaded after Boreal's."""
_MAX_CHARACTERS = 8192
"""The length limit of one setting's value."""
BUFFERS = "shared_buffers"
FORCE_SSL = "rds.force_ssl"
LOGICAL_REPLICATION = "rds.logical_replication"
RESTRICT_PASSWORDS = "rds.restrict_password_commands"
IAM_FOR_REPLICATION = "rds.iam_auth_for_replication"
LOGIN_METHODS = "rds.accepted_password_auth_method"
CONNECTION_LIMIT = "boreal.connection_limit"
"""The setting in which the agent stores a max_connections that is enforced even if the server needs
more slots.
"""
SURPLUS_CONNECTIONS = "boreal.surplus_connections"
"""The setting for the number of the server's connection slots beyond `boreal.connection_limit`
(extension/connection_limit.c).
"""
LEAST: Mapping[str, int] = MappingProxyType(
    {
        "max_connections": 100,
        "max_worker_processes": 8,
        "max_wal_senders": 10,
        "max_locks_per_transaction": 64,
        "max_replication_slots": 10,
    }
)
"""The minimum values of some settings. Every volume starts with these, and a standby needs at least
its writer's. With fewer slots none might be left for shipping WAL to storage. A server
keeps these if a user asks for less.
"""
_LEAST_CONNECTIONS = 20
"""The lowest max_connections that a user may choose. Half of them are reserved for Boreal."""

_IDENTIFIER = r"[a-z_\x80-\U0010ffff][a-z0-9_\x80-\U0010ffff]{0,62}"
_NAME = re.compile(rf"{_IDENTIFIER}(\.{_IDENTIFIER})?")
"""The setting names that postgresql.conf can hold (guc-file.l). SET and `postgres -c` accept
more.
"""
_LOG_DESTINATIONS = re.compile(r"(stderr|csvlog)( *, *(stderr|csvlog))?", re.IGNORECASE)
_PARSERS: Mapping[str, Callable[[str], object]] = MappingProxyType(
    {
        RPO_SETTING: parse_rpo,
        SCALE_DOWN_SETTING: parse_scale_down,
        EVICTION_SETTING: parse_eviction_limit,
    }
)
_ON, _OFF = ("1", "on", "true", "yes"), ("0", "off", "false", "no")
_FLAGS = (
    FORCE_SSL,
    LOGICAL_REPLICATION,
    REPLICATE_UNLOGGED,
    RESTRICT_PASSWORDS,
    IAM_FOR_REPLICATION,
    like_aurora.SETTING,
)
PLANNER_FEATURES = (
    *("apg_enable_batch_mode_function_execution", "apg_enable_correlated_any_transform"),
    *("apg_enable_function_migration", "apg_enable_not_in_transform"),
    *("apg_enable_remove_redundant_inner_joins", "apg_enable_semijoin_push_down"),
)
_ALIASES = MappingProxyType(
    {x: f"boreal.{x}" for x in ("apg_ccm_enabled", "aurora_compute_plan_id", *PLANNER_FEATURES)}
)
"""Aurora's parameters that postgresql.conf holds under another name (aurora_parameters.c)."""
_ESCAPES = str.maketrans({"\\": "\\\\", "'": "''", "\n": "\\n", "\r": "\\r"})
_ALWAYS_PRELOADED = ("pg_stat_statements", "pg_prewarm")
_MIB, _PAGE_BYTES = 1024 * 1024, 8192
_TYPICAL_SIZE = Size(cpus=2, memory_mib=16_384)
"""The instance size (db.r6g.large) with which formulas are checked when there is no instance."""

CRON_SETTINGS: Mapping[str, str] = MappingProxyType(
    {"cron.use_background_workers": "on", "cron.enable_superuser_jobs": "off"}
)
"""The settings that instances add if they load pg_cron."""
_OWN_BUILD = "Choose a build with it by `boreal engines default`: see `boreal docs extensions`"
OPTIONAL_LIBRARIES = (
    *("rdsutils", "rds_casts", "rds_activity_stream", "aurora_compat", "apg_plan_mgmt"),
    *("aws_s3_native", "babelfishpg_tds", "pg_ad_mapping", "pg_columnmask", "writeforward"),
    *("orafce", "pg_bigm", "pg_overexplain", "pg_similarity", "pg_stat_monitor", "pg_tle"),
    *("pg_transport", "pgactive", "pglogical", "plprofiler", "plrust"),
)
"""The libraries that Aurora can preload, and that are left out if the build lacks them."""

_ADDRESSES = "clients reach every instance at the endpoints, which must find it"
_LOCAL_FILES = "the local files are a cache; durability is the storage nodes' work"
_REPLAY = "an instance needs it to replay the volume's WAL"
_WAL = "the volume stores the WAL"
_TLS = "instances use Boreal's certificates: see `boreal docs connecting`"
_PATHS = "an instance's files are where Boreal lays them out"
_COMMITS = "it makes commits wait for four of six storage nodes"
_CORRUPTION = "it would hide or cause corruption"
_AGENT_SESSIONS = "Boreal keeps connections for its own sessions"
_LOGINS = "Boreal's own sessions could not log in, or not in time"
_READS = "every read of a table must pass Boreal, one page at a time"
_DIRECTIVE = "it is a directive to read other files, not a setting"

_RESERVED: Mapping[str, str] = MappingProxyType(
    {
        **dict.fromkeys(("listen_addresses", "port", "cluster_name"), _ADDRESSES),
        **dict.fromkeys(("unix_socket_directories", "unix_socket_group"), _ADDRESSES),
        "unix_socket_permissions": _ADDRESSES,
        **dict.fromkeys(("fsync", "full_page_writes", "wal_log_hints"), _LOCAL_FILES),
        **dict.fromkeys(("data_sync_retry", "restart_after_crash"), _LOCAL_FILES),
        **dict.fromkeys(("checkpoint_timeout", "max_wal_size", "wal_recycle"), _LOCAL_FILES),
        **dict.fromkeys(("wal_sync_method", "recovery_init_sync_method"), _LOCAL_FILES),
        **dict.fromkeys(("hot_standby", "hot_standby_feedback", "primary_conninfo"), _REPLAY),
        **dict.fromkeys(("primary_slot_name", "wal_receiver_status_interval"), _REPLAY),
        **dict.fromkeys(("wal_receiver_timeout", "wal_retrieve_retry_interval"), _REPLAY),
        **dict.fromkeys(("restore_command", "recovery_end_command"), _REPLAY),
        **dict.fromkeys(("recovery_min_apply_delay", "wal_receiver_create_temp_slot"), _REPLAY),
        **dict.fromkeys(("archive_mode", "archive_command", "archive_library"), _WAL),
        **dict.fromkeys(("archive_cleanup_command", "archive_timeout"), _WAL),
        **dict.fromkeys(("wal_keep_size", "wal_compression"), _WAL),
        "wal_level": f"it follows {LOGICAL_REPLICATION}",
        "wal_consistency_checking": _WAL,
        "synchronous_standby_names": _COMMITS,
        **dict.fromkeys(("config_file", "data_directory", "hba_file", "ident_file"), _PATHS),
        **dict.fromkeys(("external_pid_file", "dynamic_shared_memory_type"), _PATHS),
        **dict.fromkeys(("logging_collector", "log_directory"), _PATHS),
        **dict.fromkeys(("ignore_checksum_failure", "ignore_invalid_pages"), _CORRUPTION),
        **dict.fromkeys(("zero_damaged_pages", "ignore_system_indexes"), _CORRUPTION),
        **dict.fromkeys(("allow_system_table_mods", "allow_in_place_tablespaces"), _CORRUPTION),
        # From PostgreSQL 17 or 18:
        **dict.fromkeys(("io_method", "io_combine_limit", "file_copy_method"), _READS),
        "extension_control_path": _PATHS,
        **dict.fromkeys(("summarize_wal", "idle_replication_slot_timeout"), _WAL),
        "sync_replication_slots": "the volume stores logical slots, so they survive a failover",
        "synchronized_standby_slots": _COMMITS,
        "superuser_reserved_connections": _AGENT_SESSIONS,
        **dict.fromkeys((CONNECTION_LIMIT, SURPLUS_CONNECTIONS), "set max_connections instead"),
        **dict.fromkeys(("db_user_namespace", "pre_auth_delay", "post_auth_delay"), _LOGINS),
        **dict.fromkeys(("include", "include_dir", "include_if_exists"), _DIRECTIVE),
        "boreal.aurora_refusals": "it lists what Aurora refuses",
        "rds.extensions": "drivers use it to detect Aurora",
        **dict.fromkeys((*CRON_SETTINGS, "cron.host"), "a job runs in the server, as its user"),
    }
)
_RESERVED_PREFIXES = MappingProxyType(
    {"recovery_target": _REPLAY, "ssl": _TLS, "debug_": _CORRUPTION}
)
_NOT_RESERVED = (
    *tls_settings.NAMES,
    *("debug_print_parse", "debug_print_plan", "debug_print_rewritten", "debug_pretty_print"),
    "debug_parallel_query",
)
"""The settings that users may change although they have a reserved prefix."""


def refusal(name: str) -> str | None:
    """The reason why users may not change the setting `name`; None if they may."""
    name = name.lower()  # PostgreSQL ignores the case of names
    if not (_NAME.fullmatch(name) and name.isprintable()):
        return (
            "postgresql.conf takes only names of letters, digits and underscores with at most one "
            "dot, such as app.jwt_secret"
        )
    if reason := _RESERVED.get(name):
        return reason
    if name in _NOT_RESERVED:
        return None
    return next((why for start, why in _RESERVED_PREFIXES.items() if name.startswith(start)), None)


def parse(items: Iterable[str]) -> dict[str, str]:
    """Split NAME=VALUE items. Names become lower case, as PostgreSQL shows them."""
    chosen: dict[str, str] = {}
    for item in items:
        name, equals, value = item.partition("=")
        if not (name.strip() and equals):
            raise BadUsage(f"a setting is given as NAME=VALUE, not {item!r}")
        chosen[name.strip().lower()] = value.strip()
    return chosen


def admit(chosen: Mapping[str, str]) -> None:
    """Raise BadUsage for a reserved setting, or a value out of bounds."""
    for name, value in chosen.items():
        if why := refusal(name):
            raise BadUsage(f"{name} cannot be changed: {why}")
        if len(value) > _MAX_CHARACTERS or not value.isprintable():
            raise BadUsage(
                f"the value of {name} must be one line of at most {_MAX_CHARACTERS} characters"
            )
        if name.lower() in _FLAGS and value.lower() not in (*_ON, *_OFF):
            raise BadUsage(f'parameter "{name}" requires a Boolean value: 0 or 1, not {value!r}')
        if name.lower() == "pg_partman_bgw.role" and value.startswith("boreal_"):
            raise BadUsage(f"{name} cannot be a role of Boreal itself; name the master user")
        if name.lower() == LOGIN_METHODS and value.lower() not in {"md5+scram", "scram"}:
            raise BadUsage(f"{name} is md5+scram or scram, not {value!r}")
        if name.lower() == "log_destination" and not _LOG_DESTINATIONS.fullmatch(value):
            raise BadUsage(f"{name} takes stderr and csvlog, as on Aurora, not {value[:100]!r}")
        if parse_value := _PARSERS.get(name.lower()):
            parse_value(value)
    tls_settings.check({name.lower(): value for name, value in chosen.items()})


def is_on(value: str) -> bool:
    """Whether the value of one of Aurora's Boolean parameters, which `admit` accepts, is true."""
    return value.lower() in _ON


def render(settings: Mapping[str, str]) -> str:
    """The text of a postgresql.conf from which PostgreSQL reads exactly these values."""
    return "".join(
        f"{_ALIASES.get(name, name)} = '{value.translate(_ESCAPES)}'\n"
        for name, value in settings.items()
    )


def preloaded(engine: PostgresBinaries, asked: str) -> list[str]:
    """The entries of shared_preload_libraries: those of every instance, then those asked for."""
    always = [name for name in _ALWAYS_PRELOADED if name in engine.extensions]
    return [*always, *(x for x in _library_names(asked) if x not in left_out(engine, asked))]


def left_out(engine: PostgresBinaries, asked: str) -> list[str]:
    """The libraries of Aurora among those asked for that the build lacks, and does not load."""
    optional = (name for name in _library_names(asked) if name in OPTIONAL_LIBRARIES)
    return [name for name in optional if not engine.has_library(name)]


def _library_names(libraries: str) -> list[str]:
    names = (word.strip().strip('"') for word in libraries.split(","))
    return [name for name in names if name]


def _standalone_conf(engine: PostgresBinaries, chosen: Mapping[str, str]) -> str:
    return render({**chosen, PRELOADED: ", ".join(preloaded(engine, chosen.get(PRELOADED, "")))})


def catalog(engine: PostgresBinaries) -> Mapping[str, Setting]:
    """The settings that this PostgreSQL and its common extensions have, by name."""
    return trial_start(engine, _standalone_conf(engine, {}))


def evaluated(engine: PostgresBinaries, chosen: Mapping[str, str], size: Size) -> dict[str, str]:
    """The settings as an instance of that size writes them: formulas are replaced by their values,
    and lists for TLS are in OpenSSL's notation.
    """
    values = dict(chosen) | tls_settings.for_server(chosen)
    class_bytes, machine_bytes = size.memory_mib * _MIB, memory_limit_bytes()
    for name, value in chosen.items():
        known = catalog(engine).get(name) if formulas.is_formula(value) else None
        if known is not None and known.kind in {"integer", "real"}:
            # Buffers are allocated, and a class may exceed the machine.
            memory_bytes = min(class_bytes, machine_bytes) if name == BUFFERS else class_bytes
            cpus = max(round(size.cpus), 1)
            number = formulas.evaluate(value, memory_bytes=memory_bytes, cpus=cpus)
            values[name] = str(_within_bounds(known, max(number, LEAST.get(name, number))))
    buffers = chosen.get(BUFFERS, "")
    buffer_bytes = int(buffers) * _PAGE_BYTES if re.fullmatch(r"[1-9][0-9]{0,9}", buffers) else 0
    if class_bytes > machine_bytes and machine_bytes // 2 < buffer_bytes < class_bytes:
        values[BUFFERS] = str(machine_bytes // 2 // _PAGE_BYTES)
    return values


def _within_bounds(setting: Setting, number: int) -> int:
    """The number nearest to a formula's result that the setting allows."""
    low, high = map(float, re.split(r"(?<=\d)-", setting.allowed))
    return int(min(max(number, math.ceil(low)), high))


def check(
    engine: PostgresBinaries,
    chosen: Mapping[str, str],
    size: Size = _TYPICAL_SIZE,
    file_of: Callable[[Mapping[str, str]], str] | None = None,
) -> Mapping[str, Setting]:
    """Validate the `chosen` settings by a trial start of PostgreSQL, and return all of that
    server's settings. Raises BadUsage if it fails.

    An instance passes its size, and `file_of`, which makes the exact postgresql.conf that it will
    write.
    """
    admit(chosen)
    _check_preloaded(engine, chosen.get(PRELOADED, ""))
    values = evaluated(engine, chosen, size)
    found = trial_start(engine, file_of(values) if file_of else _standalone_conf(engine, values))
    if int(found["max_connections"].value) < _LEAST_CONNECTIONS:
        raise BadUsage(
            f"max_connections must be at least {_LEAST_CONNECTIONS}: ten are reserved for Boreal"
        )
    return found


def _check_preloaded(engine: PostgresBinaries, libraries: str) -> None:
    """Raise BadUsage if a library to preload is missing: PostgreSQL would not start."""
    for name in _library_names(libraries):
        if name not in OPTIONAL_LIBRARIES and not engine.has_library(name):
            raise BadUsage(f"{PRELOADED}: PostgreSQL has no library {name!r}. {_OWN_BUILD}")
