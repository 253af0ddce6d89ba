"""What Aurora MySQL refuses that concerns the binlog, dumps and accounts."""

from __future__ import annotations

from typing import Final

from boreal.engines.differences.model import GITHUB, GUIDE, Refusal

_REPLICATION: Final = f"{GUIDE}AuroraMySQL.Replication.MySQL.html"
_STORED_PROGRAMS: Final = "https://dev.mysql.com/doc/refman/8.0/en/stored-programs-logging.html"
_WITH_BINLOG: Final = (("binlog_format", "ROW"),)
_LESS_SAFE: Final = (
    "(you *might* want to use the less safe log_bin_trust_function_creators variable)"
)
_ENABLE_BINLOG: Final = "Only the writer allows it, after you set binlog_format and restart."
_TRUST_CREATORS: Final = "To allow it, set the parameter log_bin_trust_function_creators."

REFUSALS: Final[tuple[Refusal, ...]] = (
    Refusal(
        rule="binary_logs",
        what="`SHOW BINARY LOGS` on a reader, or until you set `binlog_format`",
        code="1381",
        message="You are not using binary logging",
        remedy=_ENABLE_BINLOG,
        source=_REPLICATION,
        example="SHOW BINARY LOGS",
    ),
    Refusal(
        rule="binlog_dump",
        what="A binlog client on a reader, or until you set `binlog_format`",
        code="1236",
        message="Binary log is not open",
        remedy=_ENABLE_BINLOG,
        source=_REPLICATION,
        example="",
    ),
    Refusal(
        rule="auto_position",
        what="A binlog client that starts from a GTID set, until you set `gtid-mode` to `ON`",
        code="1236",
        message="The replication sender thread cannot start in AUTO_POSITION mode: this server has "
        "GTID_MODE = %s instead of ON.",
        remedy="To allow it, set the parameters gtid-mode and enforce_gtid_consistency to ON, and "
        "restart.",
        source=f"{GUIDE}mysql-replication-gtid.html",
        example="",
        only_with=_WITH_BINLOG,
    ),
    Refusal(
        rule="stored_program",
        what="With `binlog_format`: `CREATE TRIGGER`, `DROP TRIGGER` and `CREATE FUNCTION`, until "
        "you set `log_bin_trust_function_creators`",
        code="1419",
        message=f"You do not have the SUPER privilege and binary logging is enabled {_LESS_SAFE}",
        remedy=_TRUST_CREATORS,
        source=_STORED_PROGRAMS,
        example="DROP FUNCTION IF EXISTS app.one; "
        "CREATE FUNCTION app.one() RETURNS INT DETERMINISTIC RETURN 1",
        only_with=_WITH_BINLOG,
    ),
    Refusal(
        rule="unsafe_function",
        what="Likewise, a function that is not `DETERMINISTIC`, `NO SQL` or `READS SQL DATA`",
        code="1418",
        message="This function has none of DETERMINISTIC, NO SQL, or READS SQL DATA in its "
        f"declaration and binary logging is enabled {_LESS_SAFE}",
        remedy=_TRUST_CREATORS,
        source=_STORED_PROGRAMS,
        example="DROP FUNCTION IF EXISTS app.two; CREATE FUNCTION app.two() RETURNS INT RETURN 2",
        only_with=_WITH_BINLOG,
    ),
    Refusal(
        rule="dump_settings",
        what="A dump's `SET` of `SQL_LOG_BIN` or `GTID_PURGED`",
        code="1227",
        message="Access denied; you need (at least one of) the SUPER, SYSTEM_VARIABLES_ADMIN or "
        "SESSION_VARIABLES_ADMIN privilege(s) for this operation",
        source=f"{GITHUB}hanjo8813/PleaseGraduate/issues/71",
        example="SET @@SESSION.SQL_LOG_BIN= 0",
    ),
    Refusal(
        rule="global_read_lock",
        what="`FLUSH TABLES WITH READ LOCK` without a list of tables",
        code="1045",
        message="Access denied for user %s (using password: YES)",
        source=f"{GITHUB}ClickHouse/ClickHouse/issues/57604",
        example="FLUSH TABLES WITH READ LOCK",
    ),
    Refusal(
        rule="rdsadmin",
        what="Dropping or changing the account `rdsadmin@localhost`",
        code="1396",
        message="Operation failed for 'rdsadmin'@'localhost'",
        source=f"{GUIDE}AuroraMySQL.Security.html",
        example="",  # without the rule, the server refuses it with another error
    ),
    Refusal(
        rule="rds_set_read_only",
        what="`CALL mysql.rds_set_read_only`, before version 3.06",
        code="1305",
        message="PROCEDURE mysql.rds_set_read_only does not exist",
        source=f"{GUIDE}mysql-stored-proc-replicating.html",
        example="",
    ),
)
