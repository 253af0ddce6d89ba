"""Inspects a running MySQL before an import. It changes nothing."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from boreal.engines.mysql.parameters import PARAMETERS
from boreal.model import name_case
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.inventory import USERS_SCHEMAS
from boreal.mysql_inspection.session import Session, SqlFailed
from data_import.mysql import definitions, full_text, grants, label_checks
from data_import.mysql.accounts import read_accounts
from data_import.mysql.address import Address
from data_import.mysql.rows import EXPRESSION_SETTINGS
from data_import.mysql.time_zone import check_time_zones
from data_import.source import OTHER_SETTINGS, Finding, left_behind, note, refused

_OLDEST, _TOO_NEW = (8, 0, 22), (8, 5)
_MAX_PASSWORD_BYTES = 32
"""The longest password that MySQL's replication accepts."""
_DAY_S = 24 * 3600
_NO_SUCH_PROCEDURE = 1305
_PRIVILEGES = (
    "SELECT",
    "SHOW VIEW",
    "TRIGGER",
    "EVENT",
    "PROCESS",
    "REPLICATION SLAVE",
    "REPLICATION CLIENT",
)
_REQUIRED = {
    "log_bin": "ON",
    "binlog_format": "ROW",
    "binlog_row_image": "FULL",
    "show_gipk_in_create_table_and_information_schema": "ON",
}
_SETTINGS_OF_NOTE = (
    "sql_mode",
    "character_set_server",
    "collation_server",
    *EXPRESSION_SETTINGS,
    *full_text.TOKEN_SETTINGS,
    "transaction_isolation",
    "auto_increment_increment",
    "auto_increment_offset",
    "autocommit",
    "explicit_defaults_for_timestamp",
    "group_concat_max_len",
    "max_sort_length",
    "init_connect",
    "activate_all_roles_on_login",
    "default_password_lifetime",
    "require_secure_transport",
)
"""The settings that change the result of a statement, or who can log in."""
_REFUSED_OPTION = re.compile(
    r"""row_format=compressed|key_block_size=|compression=["'](?!none|["'])|encryption=["']y""",
    re.IGNORECASE,
)
_OWN_TABLESPACE = f"""
    SELECT t.name FROM information_schema.innodb_tables t
    JOIN information_schema.innodb_datafiles f USING (space)
    WHERE substring_index(t.name, '/', 1) {USERS_SCHEMAS}
        AND (t.space_type = 'General' OR t.space_type = 'Single' AND f.path NOT LIKE './%'
             AND locate(@@datadir, f.path) != 1)"""  # noqa: S608
_WITHOUT_KEY = f"""
    SELECT concat(table_schema, '.', table_name) FROM information_schema.columns
    JOIN information_schema.tables USING (table_schema, table_name)
    WHERE table_type = 'BASE TABLE' AND table_schema {USERS_SCHEMAS}
    GROUP BY table_schema, table_name HAVING NOT max(column_key = 'PRI')"""  # noqa: S608
_TRIGGERS = f"""SELECT concat(trigger_schema, '.', trigger_name) FROM information_schema.triggers
    WHERE trigger_schema {USERS_SCHEMAS}"""  # noqa: S608
_MIXED_CASE = f"""SELECT name FROM (
        SELECT schema_name AS name FROM information_schema.schemata
        WHERE schema_name {USERS_SCHEMAS}
        UNION ALL SELECT concat(table_schema, '.', table_name) FROM information_schema.tables
        WHERE table_schema {USERS_SCHEMAS}
    ) AS names WHERE CAST(name AS BINARY) <> CAST(lower(name) AS BINARY)"""  # noqa: S608
_EVENTS = """SELECT concat(event_schema, '.', event_name) FROM information_schema.events
    WHERE status = 'ENABLED'"""


def check(address: Address) -> list[Finding]:
    """Inspect the source and return all findings. Raises SqlFailed if it cannot be read."""
    with address.connect() as source:
        # Without these, the other checks would see only a part of the source.
        if findings := [*_version(source)] or [*_access(source, address)]:
            return findings
        settings = inventory.variables(source)
        findings = [*_binlog(source, settings), *_retention(source, settings)]
        findings += check_time_zones(source)
        findings += _name_case(source, settings[name_case.SETTING])
        return findings + [each for each in _contents(source) if each.objects]


def check_settings(settings: Mapping[str, str], defaults: Mapping[str, str]) -> list[Finding]:
    """Compare a source's global variables with a new cluster's, whose `defaults` replace those of
    `PARAMETERS`.
    """
    differing = []
    for name in _SETTINGS_OF_NOTE:
        ours = defaults.get(name, PARAMETERS[name].default)
        if PARAMETERS[name].kind == "boolean":
            ours = "ON" if ours == "1" else "OFF"
        elif name == "sql_mode" and ours == "0":  # RDS writes the empty list as 0
            ours = ""
        if settings[name] != ours:
            differing.append(f"{name}={settings[name]} (here {ours or 'empty'})")
    return [left_behind(OTHER_SETTINGS, differing)] if differing else []


def _version(source: Session) -> Iterator[Finding]:
    if not _OLDEST <= inventory.version(source) < _TOO_NEW:
        found = source.value("SELECT version()")
        yield refused(f"the source has version {found}, not MySQL 8.0.22 to 8.4; import a dump")


def _access(source: Session, address: Address) -> Iterator[Finding]:
    held = grants.global_privileges(source.column("SHOW GRANTS"))
    missing = [each for each in _PRIVILEGES if each not in held]
    missing += [] if held & {"RELOAD", "LOCK TABLES"} else ["RELOAD or LOCK TABLES"]
    if missing:
        yield refused(f"{address.user} needs these privileges ON *.*", missing)
    if len(address.password.encode()) > _MAX_PASSWORD_BYTES:
        yield refused(f"MySQL replicates only with a password of up to {_MAX_PASSWORD_BYTES} bytes")


def _binlog(source: Session, settings: Mapping[str, str]) -> Iterator[Finding]:
    for name, needed in _REQUIRED.items():
        if settings.get(name, needed) != needed:
            yield refused(f"{name} is {settings[name]} and must be {needed}; else import a dump")
    if settings["log_bin"] != "ON":
        return
    if any(inventory.binlog_status(source)[2:4]):
        yield refused("binlog-do-db or binlog-ignore-db keeps changes out of the binlog")
    logs_updates = settings.get("log_replica_updates", settings.get("log_slave_updates")) == "ON"
    if source.rows("SHOW REPLICA STATUS") and not logs_updates:
        yield refused("the source is a replica, so it needs log_replica_updates")
    if inventory.has_prepared_transactions(source):
        yield note("there are prepared XA transactions; the copy begins at a moment without any")
    if settings["gtid_mode"] != "ON":
        yield note("gtid_mode is not ON, so changes are applied by one thread, which may lag")
    if settings["sync_binlog"] != "1":
        yield note("sync_binlog is not 1: if the source's machine crashes, begin the import again")


def _retention(source: Session, settings: Mapping[str, str]) -> Iterator[Finding]:
    if 0 < int(settings["binlog_expire_logs_seconds"]) < _DAY_S:
        yield note("binlogs expire within a day; the import fails if the copy takes longer")
    try:
        configured = source.rows("CALL mysql.rds_show_configuration")
    except SqlFailed as error:
        if error.number != _NO_SUCH_PROCEDURE and not error.is_denial:
            raise
        return
    if any(row[0] == "binlog retention hours" and row[1] is None for row in configured):
        yield refused(
            "the source purges binlogs at once; "
            "CALL mysql.rds_set_configuration('binlog retention hours', 72) there"
        )


def _name_case(source: Session, value: str) -> Iterator[Finding]:
    """Yield findings about the source's `lower_case_table_names`, given as `value`.

    With 2 the source keeps the case of names, and the new cluster would rename those objects.
    """
    if value == "2" and (renamed := source.column(_MIXED_CASE)):
        yield refused(
            f"{name_case.SETTING} is 2, and the new cluster, with 1, would store these names in "
            f"lower case; rename them, or load a dump into a cluster created with "
            f"--setting {name_case.SETTING}=1",
            renamed,
        )
    elif value != "0":
        yield note(f"table names ignore case, so the new cluster gets {name_case.SETTING}=1")


def _contents(source: Session) -> Iterator[Finding]:
    """Yield findings about the source's tables and accounts. The caller must ignore a
    finding whose list of objects is empty.
    """
    tables = inventory.tables(source)
    yield refused(
        "only InnoDB tables are consistent in a snapshot; ALTER TABLE ... ENGINE=InnoDB",
        [f"{name} ({table.engine})" for name, table in tables.items() if table.engine != "InnoDB"],
    )
    yield refused(
        "Boreal has no compressed or encrypted tables; remove the option with ALTER TABLE",
        [str(name) for name, table in tables.items() if _REFUSED_OPTION.search(table.options)],
    )
    yield refused(
        "Boreal has no general tablespaces and no DATA DIRECTORY; move these tables",
        source.column(_OWN_TABLESPACE),
    )
    yield from label_checks.check_labels(source)
    yield refused(
        "the source prints ? for a character of these defaults; make each an expression, with "
        "ALTER TABLE ... ALTER ... SET DEFAULT ('...')",
        list(label_checks.lost_defaults(source)),
    )
    accounts = read_accounts(source)
    yield from accounts.findings()
    yield left_behind(
        "definers that are not imported; the master user takes their place",
        sorted({definer for _, definer in inventory.definers(source)} - {*accounts.imported}),
    )
    yield left_behind("loadable functions", source.column("SELECT name FROM mysql.func"))
    yield note(
        "each replicated change scans a table without a primary key", source.column(_WITHOUT_KEY)
    )
    yield note(
        "these indexes may depend on a session's time zone or other settings; the cut-over "
        "compares them, and refuses one that sessions have filled under their own",
        [f"{table}.{index}" for table, index, _ in definitions.dependent_indexes(source)],
    )
    yield note(
        "these triggers fire in the new cluster only after --finish; until then their changes "
        "are replicated",
        source.column(_TRIGGERS),
    )
    yield note("these events do not run in the new cluster before --finish", source.column(_EVENTS))
