"""Loads a dump or a script into the new cluster, as its master user."""

from __future__ import annotations

from collections.abc import Iterable

from pymysql.constants import CLIENT, ER

from boreal.engines.mysql.parameters import MYSQL_SQL_MODE
from boreal.engines.mysql.privileges import RDS_ADMIN
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.errors import BadUsage
from boreal.mysql_inspection.session import Session, SqlFailed
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from data_import.mysql.dump import Dump
from data_import.mysql.script import Script
from data_import.mysql.target import target_session
from data_import.source import Target

DEFAULT_DATABASE = "boreal"
_INCORRECT_STRING = "Incorrect string value"
_ENCODING_HINT = "If the file is not UTF-8, name its encoding in it, as in SET NAMES latin1;"
_DEPRECATED = (1287, 1681, 3719, 3720, 4095, 4096)
"""The numbers of warnings about deprecated syntax, such as N'text' or the date '1999/1/2'."""
_INVALID_CHARACTERS = 1300
"""The number of the warning about a binary string in a statement. The value is stored unchanged."""


def load_dump(
    chunks: Iterable[bytes],
    target: Target,
    reporter: Reporter,
    *,
    is_script: bool = False,
) -> None:
    """Run a dump, given as pieces of any size. Whatever is not loaded as it is gets a notice.

    A dump without USE goes into the database that its header names, else into `boreal`.
    A script starts in MySQL's default SQL mode, and a dump in none.
    BadUsage if it is truncated, SqlFailed at the first statement that the server refuses.
    """
    # After DELIMITER, the text between two delimiters may be several statements.
    with target_session(target, DEFAULT_DATABASE, client_flag=CLIENT.MULTI_STATEMENTS) as session:
        if is_script:
            # The cluster's own mode is empty, and would cut a value that does not fit.
            session.rows("SET sql_mode = %s, time_zone = DEFAULT", (MYSQL_SQL_MODE,))
        dump = Dump(possible_definers(session))
        # MySQL 8.0 allows such keys.
        session.rows(f"{TOOL_COMMENT} SET restrict_fk_on_non_standard_key = OFF")
        script = Script(chunks)
        warned: list[str] = []
        for statement in script:
            for sql in dump.translate(statement):
                try:
                    warning = _run(session, sql)
                except SqlFailed as error:
                    _check_labels(dump, error.message)
                    raise error.during(f"line {statement.line} of the dump") from None
                _check_labels(dump, warning)
                if warning and not warned:
                    warned = [f"values may have changed, first at line {statement.line}: {warning}"]
            script.backslash_escapes = session.backslash_escapes
        notices = dump.end()
        session.rows("COMMIT")  # a dump may turn autocommit off
    for notice in (*notices, *warned):
        reporter.notice(printable(notice))


def _run(session: Session, sql: bytes) -> str:
    """Run one statement, and return its first warning if it inserts rows."""
    try:
        _, warnings = session.run(sql)
    except SqlFailed as error:
        if _INCORRECT_STRING in error.message:
            raise SqlFailed(f"{error.message}. {_ENCODING_HINT}", error.number) from None
        if error.number != ER.BAD_DB_ERROR or not sql.startswith(b"USE "):
            raise
        # Nobody could create the database beforehand, as such a script expects.
        session.run(b"CREATE DATABASE " + sql.removeprefix(b"USE "))
        _, warnings = session.run(sql)
    is_rows = sql[:7].upper().startswith((b"INSERT", b"REPLACE"))
    warning = first_warning(session) if warnings and is_rows else ""
    if _INCORRECT_STRING in warning:  # outside the strict mode, the value ends at that character
        message = f"the new cluster: {warning}. {_ENCODING_HINT}"
        raise SqlFailed(message, ER.TRUNCATED_WRONG_VALUE_FOR_FIELD)
    return warning


def _check_labels(dump: Dump, problem: str) -> None:
    """Raise BadUsage if `problem` is about a value whose ENUM or SET label the dump has lost."""
    for column, table in dump.doubtful_columns.items() if problem else ():
        if f"truncated for column '{column}'" in problem or f"value for '{column}'" in problem:
            text = (
                f"a value of {table}.{column} is not among its labels, in which a dump has ? for "
                "characters such as emoji. Correct them in the dump, or import the running server"
            )
            raise BadUsage(printable(text))


def possible_definers(session: Session) -> set[tuple[str, str]]:
    """The accounts that an object can run as.

    Boreal's and MySQL's own accounts have SYSTEM_USER, and the master user cannot name them.
    That includes Aurora's management account, which in older volumes has no privileges instead.
    """
    protected = "SELECT user, host FROM mysql.global_grants WHERE priv = 'SYSTEM_USER'"
    accounts = session.rows(f"SELECT user, host FROM mysql.user EXCEPT {protected}")  # noqa: S608
    return set(accounts) - {(RDS_ADMIN, "localhost")}


def first_warning(session: Session) -> str:
    """The last statement's first warning that may mean a changed value; empty if there is none.

    Outside the strict mode, an INSERT changes an invalid value and only warns.
    """
    shown = session.rows("SHOW WARNINGS")
    harmless = (_INVALID_CHARACTERS, *_DEPRECATED)
    return next((text for _, number, text in shown if number not in harmless), "")
