"""The MySQL settings that users may change, modelled on Aurora MySQL's modifiable parameters.

Any other setting is refused (`settings.refusal`). A test compares this table with the server.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Final, Literal

from boreal.engines.mysql import system_time_zone, tuning
from boreal.engines.tls_ciphers import TLS_13_SUITES
from boreal.model import like_aurora
from boreal.model.capacity import DEFAULT_SCALE_DOWN_S, MAX_SCALE_DOWN_S, SCALE_DOWN_SETTING
from boreal.model.eviction import EVICTION_SETTING, MAX_EVICTION_MIB
from boreal.model.regions import MAX_RPO_S, RPO_SETTING

_KIB, _MIB, _GIB = 2**10, 2**20, 2**30
_U32, _I63 = 2**32 - 1, 2**63 - 1
_YEAR_S = 365 * 24 * 3600

_CHARACTER_SETS = """armscii8 ascii big5 binary cp1250 cp1251 cp1256 cp1257 cp850 cp852 cp866 cp932
    dec8 eucjpms euckr gb18030 gb2312 gbk geostd8 greek hebrew hp8 keybcs2 koi8r koi8u latin1 latin2
    latin5 latin7 macce macroman sjis swe7 tis620 ujis utf8 utf8mb3 utf8mb4"""
_SQL_MODES = """ALLOW_INVALID_DATES ANSI ANSI_QUOTES ERROR_FOR_DIVISION_BY_ZERO HIGH_NOT_PRECEDENCE
    IGNORE_SPACE NO_AUTO_VALUE_ON_ZERO NO_BACKSLASH_ESCAPES NO_DIR_IN_CREATE NO_ENGINE_SUBSTITUTION
    NO_UNSIGNED_SUBTRACTION NO_ZERO_DATE NO_ZERO_IN_DATE ONLY_FULL_GROUP_BY PAD_CHAR_TO_FULL_LENGTH
    PIPES_AS_CONCAT REAL_AS_FLOAT STRICT_ALL_TABLES STRICT_TRANS_TABLES TIME_TRUNCATE_FRACTIONAL
    TRADITIONAL"""
MYSQL_SQL_MODE: Final = (
    "ONLY_FULL_GROUP_BY,STRICT_TRANS_TABLES,NO_ZERO_IN_DATE,NO_ZERO_DATE,"
    "ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION"
)
"""MySQL's own default of `sql_mode`, which is strict. Aurora's is empty."""
_ISOLATION_LEVELS = "READ-UNCOMMITTED READ-COMMITTED REPEATABLE-READ SERIALIZABLE"


@dataclass(frozen=True, slots=True, kw_only=True)
class Parameter:
    """A setting that users may change."""

    name: str
    kind: Literal["boolean", "integer", "float", "string", "list"]
    """The type of the value, as RDS's DataType. A list is comma-separated."""
    default: str
    """The default value, which may be a formula (`boreal.engines.formulas`). It is empty for a
    number that the server computes.
    """
    description: str
    bounds: tuple[int, int] = (0, 0)
    """The minimum and the maximum of a numeric setting, both allowed."""
    wider_bounds: tuple[int, int] | None = None
    """The numbers that are accepted as on Aurora, and are then moved into `bounds`."""
    choices: tuple[str, ...] = ()
    """The allowed values of a string or a list. Without any, only the server can check a value."""
    is_static: bool = False
    """Whether a change takes effect with the next start only."""
    is_variable: bool = True
    """Whether the server shows the setting as a system variable. Otherwise it is only a startup
    option.
    """

    @property
    def allowed(self) -> str:
        """The allowed values, in the notation of RDS's AllowedValues."""
        if self.kind in {"integer", "float"}:
            return "-".join(map(str, self.wider_bounds or self.bounds))
        return "0,1" if self.kind == "boolean" else ",".join(self.choices)


def _flag(name: str, default: int, description: str) -> Parameter:
    return Parameter(name=name, kind="boolean", default=str(default), description=description)


def _number(name: str, default: int | str, low: int, high: int, description: str) -> Parameter:
    return Parameter(
        name=name, kind="integer", default=str(default), bounds=(low, high), description=description
    )


def _text(name: str, default: str, choices: str, description: str) -> Parameter:
    words = tuple(choices.split())
    return Parameter(
        name=name, kind="string", default=default, choices=words, description=description
    )


def _bound(text: str) -> int:
    if text == "max":
        return 2**64 - 1
    return int(text.rstrip("KMG")) * {"K": _KIB, "M": _MIB, "G": _GIB}.get(text[-1], 1)


def _of_row(row: str) -> Parameter:
    """The parameter that a row in `tuning.py` describes."""
    name, default, allowed, description = row.split(maxsplit=3)
    default = "" if default == "-" else default
    if allowed == "flag":
        return Parameter(name=name, kind="boolean", default=default, description=description)
    if ".." in allowed:
        low, high = map(_bound, allowed.split(".."))
        return _number(name, default, low, high, description)
    choices = {"text": "", "charset": _CHARACTER_SETS}.get(allowed, allowed.replace(",", " "))
    return _text(name, default, choices, description)


def _of_rows(rows: str, *, is_static: bool, is_variable: bool = True) -> dict[str, Parameter]:
    parameters = map(_of_row, rows.strip().splitlines())
    return {x.name: replace(x, is_static=is_static, is_variable=is_variable) for x in parameters}


_CONNECTIONS = (
    _number(
        "max_connections",
        151,
        20,
        16000,
        "Most connections. Ten are reserved for Boreal.",
    ),
    _number("max_user_connections", 0, 0, _U32, "Most connections per account; 0: no limit."),
    _number("max_connect_errors", 100, 1, _I63, "Interrupted connections that block a host."),
    _number("max_allowed_packet", 64 * _MIB, _MIB, _GIB, "Largest statement or row, in bytes."),
    _number("max_prepared_stmt_count", 16382, 0, 4 * _MIB, "Most prepared statements."),
    _number("connect_timeout", 10, 2, _YEAR_S, "Seconds that a login may take."),
    _number("interactive_timeout", 28800, 1, _YEAR_S, "wait_timeout of interactive clients."),
    _number("wait_timeout", 28800, 1, _YEAR_S, "Seconds until an idle connection is closed."),
    _number("net_read_timeout", 30, 1, _YEAR_S, "Seconds to wait for more of a request."),
    _number("net_write_timeout", 60, 1, _YEAR_S, "Seconds to wait for a client to read."),
    _flag("require_secure_transport", 0, "Refuses connections without TLS."),
    replace(
        _text("tls_version", "TLSv1.2,TLSv1.3", "TLSv1.2 TLSv1.3 TLSv1 TLSv1.1", "TLS versions."),
        kind="list",
    ),
    _text("ssl_cipher", "", "", "The ciphers of TLS 1.2."),
    replace(_text("tls_ciphersuites", "", " ".join(TLS_13_SUITES), "Those of 1.3."), kind="list"),
    _text("mandatory_roles", "", "", "Roles that every account has."),
    _flag("read_only", 0, "Refuses all users' writes, and runs no scheduled events."),
    _flag("local_infile", 1, "Allows LOAD DATA LOCAL."),
    _flag("activate_all_roles_on_login", 0, "Activates all of an account's roles at login."),
    _text("init_connect", "", "", "SQL run at the login of accounts without CONNECTION_ADMIN."),
    _text(
        "authentication_policy",
        "*:caching_sha2_password",
        "*:caching_sha2_password *:mysql_native_password",
        "The authentication plugin of new accounts that name none.",
    ),
    _number("default_password_lifetime", 0, 0, 65535, "Days until passwords expire; 0: never."),
    _number("password_history", 0, 0, _U32, "Password changes before one may be reused."),
    _number("password_reuse_interval", 0, 0, _U32, "Days before a password may be reused."),
)
_SQL = (
    replace(_text("sql_mode", MYSQL_SQL_MODE, _SQL_MODES, "The SQL modes."), kind="list"),
    _text("character_set_server", "utf8mb4", _CHARACTER_SETS, "Character set of new databases."),
    _text("collation_server", "utf8mb4_0900_ai_ci", "", "Collation of new databases."),
    _text("time_zone", "SYSTEM", "", "Time zone of new sessions: a name or an offset."),
    _text("lc_time_names", "en_US", "", "Locale of day and month names."),
    _text("transaction_isolation", "REPEATABLE-READ", _ISOLATION_LEVELS, "Isolation level."),
    _text("block_encryption_mode", "aes-128-ecb", "", "Mode of AES_ENCRYPT and AES_DECRYPT."),
    _text("event_scheduler", "ON", "ON OFF", "Whether the writer runs scheduled events."),
    _flag("autocommit", 1, "Commits each statement outside an explicit transaction."),
    _flag("automatic_sp_privileges", 1, "Lets the creator of a routine alter and execute it."),
    _flag("explicit_defaults_for_timestamp", 1, "Gives TIMESTAMP columns standard defaults."),
    _flag("sql_require_primary_key", 0, "Refuses new tables without a primary key."),
    _flag("sql_generate_invisible_primary_key", 0, "Adds a primary key to tables without one."),
    _flag("restrict_fk_on_non_standard_key", 1, "Foreign keys must reference a unique key."),
    _number("auto_increment_increment", 1, 1, 65535, "Step between AUTO_INCREMENT values."),
    _number("auto_increment_offset", 1, 1, 65535, "First AUTO_INCREMENT value."),
    _number("cte_max_recursion_depth", 1000, 0, _U32, "Most iterations of a recursive CTE."),
    _number("default_week_format", 0, 0, 7, "Default mode of WEEK()."),
    _number("div_precision_increment", 4, 0, 30, "Digits that a division adds to the scale."),
    _number("group_concat_max_len", 1024, 4, _I63, "Longest result of GROUP_CONCAT, in bytes."),
    _number("information_schema_stats_expiry", 86400, 0, _YEAR_S, "Seconds to cache statistics."),
    _number("lock_wait_timeout", _YEAR_S, 1, _YEAR_S, "Seconds to wait for a metadata lock."),
    _number("max_error_count", 1024, 0, 65535, "Most messages kept for SHOW WARNINGS."),
    _number("max_execution_time", 0, 0, _U32, "Timeout of a SELECT in milliseconds; 0: none."),
    _number("max_sort_length", 1024, 4, 8 * _MIB, "Bytes of a value that sorting compares."),
    _number("max_sp_recursion_depth", 0, 0, 255, "Deepest recursion of a stored procedure."),
    _number("regexp_time_limit", 32, 0, 2**31 - 1, "Most steps of a regular expression match."),
)
_OPTIMIZER_AND_MEMORY = (
    _text("optimizer_switch", "default", "", "Optimizer flags, such as index_merge=off."),
    _number("optimizer_prune_level", 1, 0, 1, "Whether join planning skips unlikely plans."),
    _number("optimizer_search_depth", 62, 0, 62, "Depth of join planning; 0: automatic."),
    _number("eq_range_index_dive_limit", 200, 0, _U32, "Ranges from which statistics are used."),
    _number("range_optimizer_max_mem_size", 8 * _MIB, 0, _I63, "Bytes for range planning."),
    _number("join_buffer_size", 256 * _KIB, 128, _GIB, "Bytes for a join without an index."),
    _number("sort_buffer_size", 256 * _KIB, 32 * _KIB, _GIB, "Bytes for a sort."),
    _number("read_buffer_size", 128 * _KIB, 8 * _KIB, _GIB, "Bytes for a sequential scan."),
    _number("read_rnd_buffer_size", 256 * _KIB, 1, _GIB, "Bytes for a multi-range read."),
    _number("max_heap_table_size", 16 * _MIB, 16 * _KIB, _I63, "Largest MEMORY table, in bytes."),
    _number("tmp_table_size", 16 * _MIB, _KIB, _I63, "Largest in-memory temporary table."),
    _number("temptable_max_ram", _GIB, 2 * _MIB, _I63, "Bytes for all temporary tables."),
    _number("temptable_max_mmap", 0, 0, _I63, "Bytes of mapped files for temporary tables."),
    _number("table_definition_cache", 2000, 400, 524288, "Cached table definitions."),
    _number("table_open_cache", 4000, 1, 524288, "Cached open tables."),
    _number("thread_cache_size", 32, 0, 16384, "Threads kept for new connections."),
)
_INNODB = (
    _flag("innodb_adaptive_hash_index", 0, "Builds hash indexes for frequently read pages."),
    _flag("innodb_deadlock_detect", 1, "Detects deadlocks instead of waiting for the timeout."),
    _flag("innodb_file_per_table", 1, "Gives each new table its own tablespace."),
    _flag("innodb_ft_enable_stopword", 1, "Leaves stopwords out of new full-text indexes."),
    _flag("innodb_print_all_deadlocks", 0, "Writes every deadlock to the error log."),
    _flag("innodb_stats_auto_recalc", 1, "Updates statistics after 10% of a table changed."),
    _flag("innodb_stats_on_metadata", 0, "Updates transient statistics when they are shown."),
    _flag("innodb_stats_persistent", 1, "Stores optimizer statistics."),
    _flag("innodb_strict_mode", 1, "Makes invalid table options errors."),
    _text("innodb_default_row_format", "dynamic", "redundant compact dynamic", "Of new tables."),
    _number("innodb_fill_factor", 90, 10, 100, "Percent of a page that an index build fills."),
    _number("innodb_lock_wait_timeout", 50, 1, _GIB, "Seconds to wait for a row lock."),
    _number("innodb_max_purge_lag", 0, 0, _U32, "Purge lag that delays writes; 0: no limit."),
    _number("innodb_old_blocks_pct", 37, 5, 95, "Share of the buffer pool for new pages."),
    _number("innodb_old_blocks_time", 1000, 0, _U32, "Milliseconds until a page counts as hot."),
    _number("innodb_online_alter_log_max_size", 128 * _MIB, 64 * _KIB, _I63, "Bytes per ALTER."),
    _number("innodb_parallel_read_threads", 4, 1, 256, "Threads of a clustered index scan."),
    _number("innodb_stats_persistent_sample_pages", 20, 1, _I63, "Pages that ANALYZE samples."),
    _number("innodb_thread_concurrency", 0, 0, 256, "Most threads in InnoDB; 0: no limit."),
)
_LOGS = (
    _text("log_output", "FILE", "FILE TABLE NONE", "Where the general and slow query logs go."),
    _flag("general_log", 0, "Logs every statement."),
    _flag("slow_query_log", 0, "Logs statements that exceed long_query_time."),
    replace(_number("long_query_time", 10, 0, _YEAR_S, "Seconds of a slow query."), kind="float"),
    _flag("log_queries_not_using_indexes", 0, "Counts a statement without an index as slow."),
    _flag("log_slow_admin_statements", 0, "Includes DDL in the slow query log."),
    _flag("log_slow_extra", 0, "Adds counters to the slow query log."),
    _number("min_examined_row_limit", 0, 0, _I63, "Fewest rows that a slow query examines."),
    _number("log_error_verbosity", 2, 1, 3, "1: errors, 2: also warnings, 3: also notes."),
    _text(
        "binlog_row_metadata", "MINIMAL", "MINIMAL FULL", "Binlog metadata. Zero-ETL needs FULL."
    ),
    _flag("binlog_rows_query_log_events", 0, "Writes statements' text to the binlog."),
)
_STATIC = (
    _number(
        "innodb_buffer_pool_size",
        "LEAST(GREATEST({DBInstanceClassMemory/32},134217728),{DBInstanceClassMemory/4})",
        16 * _MIB,
        _I63,
        "Bytes of the buffer pool.",
    ),
    _number("innodb_autoinc_lock_mode", 2, 0, 2, "Locking of AUTO_INCREMENT values."),
    _number("innodb_ft_max_token_size", 84, 10, 84, "Longest word in a full-text index."),
    _number("innodb_ft_min_token_size", 3, 0, 16, "Shortest word in a full-text index."),
    _number("innodb_purge_threads", 1, 1, 32, "Threads that remove old row versions."),
    _number("innodb_sort_buffer_size", _MIB, 64 * _KIB, 64 * _MIB, "Bytes for an online DDL log."),
    _flag("innodb_rollback_on_timeout", 0, "A lock timeout rolls back the whole transaction."),
    _number("ngram_token_size", 2, 1, 10, "Characters in a token of the ngram parser."),
    _number("max_digest_length", 1024, 0, 16 * _KIB, "Bytes of a statement's digest."),
    _number("thread_stack", _MIB, _MIB, 16 * _MIB, "Bytes of each thread's stack."),
    _flag("performance_schema", 0, "Fills the tables of performance_schema and sys."),
    _text(system_time_zone.SETTING, system_time_zone.DEFAULT, "", "Name of the time zone SYSTEM."),
    _flag("lower_case_table_names", 0, "Table names ignore case. Fixed at a cluster's creation."),
    _flag("skip_show_database", 0, "SHOW DATABASES needs the privilege of that name."),
)
_RPO = _number(RPO_SETTING, -1, -1, MAX_RPO_S, "Seconds of secondaries' lag that block commits.")
_SCALE_DOWN = _number(
    SCALE_DOWN_SETTING,
    DEFAULT_SCALE_DOWN_S,
    1,
    MAX_SCALE_DOWN_S,
    "Seconds of low load before a serverless instance shrinks.",
)
_EVICTION = _number(
    EVICTION_SETTING, 0, 0, MAX_EVICTION_MIB, "MiB of WAL kept for a storage node that lags."
)
_OF_ZERO_ETL = (
    _flag(name, 0, "As on Aurora, CreateIntegration checks it. The server lacks it.")
    for name in ("aurora_enhanced_binlog", "binlog_backup", "binlog_replication_globaldb")
)
OF_THE_AGENT: Final = {each.name: each for each in (_RPO, _SCALE_DOWN, _EVICTION)} | {
    each.name: replace(each, is_static=True) for each in _OF_ZERO_ETL
}
"""The settings that only Boreal's own processes read, by name. The server has no such variables."""
_BINLOG_AS_SHOWN = (
    _text("binlog_format", "OFF", "ROW MIXED STATEMENT OFF", "MIXED gives ROW; no STATEMENT."),
    _text("gtid_mode", "ON", "OFF OFF_PERMISSIVE ON_PERMISSIVE ON", "Every commit has a GTID."),
    _text("enforce_gtid_consistency", "ON", "OFF ON WARN", "Refuses statements unsafe for GTIDs."),
)
OF_THE_PLUGIN: Final = {
    each.name: each
    for each in (
        *(replace(each, is_static=True) for each in _BINLOG_AS_SHOWN),
        _flag("log_bin_trust_function_creators", 1, "Allows any function with a binlog."),
        _flag("aurora_read_replica_read_committed", 0, "Allows READ COMMITTED on readers."),
        _flag(like_aurora.SETTING, 1, "With 0, what Aurora refuses is only logged."),
    )
}
"""The settings that Boreal's plugin implements, by name. The server's own variables keep the values
that readers need.

A dynamic setting NAME is set in the plugin's variable `aurora_NAME`, where NAME is without its own
prefix `aurora_` or `boreal.`.
"""
PASSWORD_RULES: Final = _of_rows(tuning.VALIDATION, is_static=False, is_variable=False)
"""The settings of the component validate_password, which only a writer applies."""


def _widened(parameters: Mapping[str, Parameter]) -> Mapping[str, Parameter]:
    """The parameters, with the wider bounds that Aurora has for some."""
    widened = dict(parameters)
    for bounds, names in tuning.WIDER_ON_AURORA.items():
        low, high = map(_bound, bounds.split(".."))
        widened |= {x: replace(parameters[x], wider_bounds=(low, high)) for x in names.split()}
    return MappingProxyType(widened)


PARAMETERS: Final = _widened(
    {each.name: each for each in (*_CONNECTIONS, *_SQL, *_OPTIMIZER_AND_MEMORY, *_INNODB, *_LOGS)}
    | {each.name: replace(each, is_static=True) for each in _STATIC}
    | _of_rows(tuning.DYNAMIC, is_static=False)
    | _of_rows(tuning.STATIC + tuning.PERFORMANCE_SCHEMA, is_static=True)
    | _of_rows(
        tuning.STATIC_OPTIONS + tuning.PERFORMANCE_SCHEMA_OPTIONS, is_static=True, is_variable=False
    )
    | PASSWORD_RULES
    | OF_THE_AGENT
    | OF_THE_PLUGIN
)
