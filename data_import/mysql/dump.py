"""Decides what to run for each statement of a MySQL script, and whether it is complete. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection

from boreal.engines.mysql.tokens import quote_name
from boreal.errors import BadUsage
from boreal.mysql_inspection.syntax import LABELS, NAME, SYSTEM_SCHEMAS, unquote
from data_import.mysql.script import Statement
from data_import.truncation import ADMINER, Markers, Sections, missing_end

_HEAD_BYTES = 4096
"""How many bytes at the start of a dump's statement are examined to recognize its kind."""
_VERSION_MARK = re.compile(rb"/\*!\d*|\*/")
_USE = re.compile(rb"(?i)USE\b\s*%s" % NAME)
_DATABASE = re.compile(
    rb"(?i)(?:CREATE|DROP|ALTER)\s+(?:DATABASE|SCHEMA)\s+(?:IF\s+(?:NOT\s+)?EXISTS\s+)?%s" % NAME
)
_FOR_THE_SERVER = re.compile(
    rb"(?i)SET\s+(?:@@GLOBAL\.GTID_PURGED|GLOBAL\s+INNODB_STATS_AUTO_RECALC)"
    rb"|SET\s+(?:@@SESSION\.|@@|SESSION\s+)?SQL_LOG_BIN\b[^,]*\Z"
    rb"|CHANGE\s+(?:MASTER|REPLICATION\s+SOURCE)\s|(?:START|STOP)\s+(?:SLAVE|REPLICA)\b"
)
_GLOBAL = re.compile(rb"(?i)SET\s+(?:@@)?(?:GLOBAL|PERSIST)[\s.]+(\w+)(?:[^,']|'[^']*')*\Z")
_DEFINER = re.compile(
    rb"(?i)(?:(?:DROP|USE)\s[^;]*;\s*)*"  # after DELIMITER, these are a part of the same text
    rb"(?:/\*!\d+ )?(?:CREATE|ALTER)(?:\s+OR\s+REPLACE)?(?:\s+ALGORITHM\s*=\s*\w+)?\s*"
    rb"(?:\*/\s*/\*!\d+ )?(?P<clause>DEFINER\s*=\s*%s\s*@\s*%s)" % (NAME, NAME)
)
_REMOVED_MODE = re.compile(rb",NO_AUTO_CREATE_USER|NO_AUTO_CREATE_USER,?")
_SQL_MODE = re.compile(rb"(?i)\bsql_mode\s*=")
_TABLE = re.compile(rb"(?i)(?:CREATE|ALTER)\s+(?:TEMPORARY\s+)?TABLE\b")
_TABLE_OPTION = re.compile(
    rb"(?is)'(?:[^'\\]|\\.)*'|\"(?:[^\"\\]|\\.)*\"|`[^`]*`|(?:--\s|\#)[^\n]*|/\*(?!!).*?\*/"
    rb"|\bSELECT\b.*|\(\s*engine\b"
    rb"|\b(?P<option>(?:default_storage_)?ENGINE)\b\s*=?\s*['`\"]?"
    rb"(?P<engine>MyISAM|Aria|MEMORY|HEAP|ARCHIVE|CSV)\b['`\"]?(?=[^)]*(?:\(|\Z|COMMENT))"
    rb"|\b(?P<format>ROW_FORMAT\s*=?\s*(?:FIXED|PAGE|COMPRESSED)\b)"
)
"""A pattern for the storage engines and row formats that have to be replaced.

The alternatives without a group skip text that only resembles a table's option.
"""
_CREATED = re.compile(rb"CREATE TABLE (?:IF NOT EXISTS )?%s" % NAME)
_TABLE_ENGINE = re.compile(rb"\n\) ENGINE=(\w+)")
_BECOME_INNODB = "tables of these engines have become InnoDB"
_BEGIN = re.compile(rb"(?i)START\s+TRANSACTION\b|BEGIN(\s+WORK)?\Z")
_ENDS_TRANSACTION = re.compile(
    rb"(?i)(COMMIT|ROLLBACK|CREATE|ALTER|DROP|TRUNCATE|RENAME|GRANT|(UN)?LOCK)\b"
    rb"|SET\s+autocommit\s*=\s*1"
)
_HEADER = re.compile(rb"-- (?:(?:MySQL|MariaDB) dump |phpMyAdmin SQL Dump)")
_HEADER_DATABASE = re.compile(
    rb"-- Host: .*    Database: (.+)|-- [^:`]{1,40}(?::|\xef\xbc\x9a) *`(.+)`"
)
"""A pattern for the database's name in a header of mysqldump, or of phpMyAdmin in any language."""
_OLD_PHPMYADMIN = re.compile(rb"-- version (2\.|3\.[0-3]\.)")
"""A pattern for the versions of phpMyAdmin that save session settings and do not restore them."""
_COMPLETED = b"-- Dump completed"
_MARKERS = (
    Markers(rb"-- (MySQL|MariaDB) dump ", _COMPLETED, _COMPLETED.decode()),
    # Export programs save settings in their first lines, and restore them in their last.
    *(
        Markers(
            rb"SET @OLD_%b\s*=" % name.encode(),
            rb"(?is)SET\s.*=\s*(IF\w*\()?@OLD_(%b|SQL_NOTES)" % name.encode(),
            f"SET {name}=@OLD_{name};",
        )
        for name in ("CHARACTER_SET_CLIENT", "UNIQUE_CHECKS")
    ),
    ADMINER,
)


def _head(text: bytes) -> bytes:
    return _VERSION_MARK.sub(b" ", text[:_HEAD_BYTES]).strip()


class Dump:
    """Adapts the statements of one dump to the new cluster, in order, and detects truncation."""

    def __init__(self, accounts: Collection[tuple[str, str]]) -> None:
        """Begin a dump. `accounts` are the (user, host) pairs that may remain definers."""
        self.doubtful_columns: dict[str, str] = {}
        """The table of each column whose ENUM or SET labels may have lost characters, by column."""
        self._accounts = accounts
        self._database: str | None = None
        self._named_database = ""
        self._has_header = self._is_old_phpmyadmin = self._has_restored_settings = False
        self._transaction_line = 0
        self.sections = Sections(*_MARKERS)
        self.databases: set[str] = set()
        """The databases that statements ran in. An empty name stands for the session's first."""
        self.backslash_escapes = True
        """Whether backslashes escape, judged by the statements, for a caller with no session."""
        self._statements = 0
        self._changes: dict[str, dict[str, None]] = {}

    def translate(self, statement: Statement) -> list[bytes]:
        """Return the statements to run in place of `statement`; none if it is skipped."""
        self._read_comments(statement)
        if not statement.text:
            return []
        head = _head(statement.text)
        self._statements += 1
        if _ENDS_TRANSACTION.match(head):
            self._transaction_line = 0
        if _FOR_THE_SERVER.match(head):
            return []
        if _BEGIN.match(head):
            self._transaction_line = statement.line
            return [statement.text]
        if head[:3].upper() == b"SET":
            return self._setting(statement, head)
        return self._in_database(statement.text, head)

    def end(self) -> list[str]:
        """Check at the end of a dump that it is complete, and return the notices for the user.
        Raises BadUsage if it is not.
        """
        if problem := self.sections.problem():
            raise BadUsage(problem)
        if self._transaction_line:
            raise BadUsage(missing_end(self._transaction_line, "COMMIT;"))
        if not self._statements:
            raise BadUsage("the dump has no statements; make it again")
        return self.notices()

    def notices(self) -> list[str]:
        """Return a message for each kind of thing that has been changed or left out so far."""
        return [f"{what}: {', '.join(names)}" for what, names in self._changes.items()]

    def _in_database(self, text: bytes, head: bytes) -> list[bytes]:
        if found := _USE.match(head):
            self._database = unquote(found[1])
            if found.end() == len(head):  # the client takes names that the server needs quoted
                text = b"USE " + quote_name(self._database).encode(errors="surrogateescape")
        if found := found or _DATABASE.match(head):
            return [] if self._skips(unquote(found[1])) else [self.adapt(text)]
        first = self._choose_database() if self._database is None else []
        if self._skips(self._database):
            return []
        self.databases.add(self._database or "")
        return [*first, self.adapt(text)]

    def _read_comments(self, statement: Statement) -> None:
        lines = [line.strip() for line in statement.comments.split(b"\n")]
        for number, line in enumerate(lines, statement.line - len(lines) + 1):
            if not (self._has_restored_settings and line.startswith(_COMPLETED)):
                self.sections.read(line, number)
            if _HEADER.match(line):
                # A USE before the first header was put there to choose the database.
                self._database = None if self._has_header else self._database
                self._has_header, self._has_restored_settings = True, False
                self._named_database = ""
            elif self._has_header and (named := _HEADER_DATABASE.fullmatch(line)):
                name = (named[1] or named[2]).decode(errors="surrogateescape")
                self._named_database = self._named_database or name
            elif self._has_header and _OLD_PHPMYADMIN.match(line):
                self._is_old_phpmyadmin = True

    def _setting(self, statement: Statement, head: bytes) -> list[bytes]:
        if not self._is_old_phpmyadmin:
            self.sections.read(head, statement.line)
        if head == b"SET SQL_NOTES=@OLD_SQL_NOTES":  # people remove the line after it for its date
            self.sections.read(_COMPLETED, statement.line)
            self._has_restored_settings = True
        if found := _GLOBAL.match(head):
            self._changed("global variables; set them with `boreal settings`", found[1].decode())
            return []
        if _SQL_MODE.search(head):
            self.backslash_escapes = b"NO_BACKSLASH_ESCAPES" not in head.upper()
            return [_REMOVED_MODE.sub(b"", statement.text)]
        if b"default_storage_engine" in head.lower():
            return [_TABLE_OPTION.sub(self._table_option, statement.text)]
        return [statement.text]

    def _table_option(self, found: re.Match[bytes]) -> bytes:
        """Replace a matched storage engine by InnoDB, or a matched row format by DYNAMIC.

        The server itself substitutes InnoDB only in some SQL modes, and keeps the row format.
        """
        if found["engine"]:
            self._changed(_BECOME_INNODB, found["engine"].decode())
            return found["option"] + b"=InnoDB"
        if found["format"]:
            self._changed("these have become ROW_FORMAT=DYNAMIC", found["format"].decode())
            return b"ROW_FORMAT=DYNAMIC"
        return found[0]

    def _choose_database(self) -> list[bytes]:
        """Return the statements that create and use the database that the dump's header names.

        A dump of one database names it nowhere else.
        """
        self._database = self._named_database
        if not self._database:
            return []
        name = quote_name(self._database).encode(errors="surrogateescape")
        return [b"CREATE DATABASE IF NOT EXISTS " + name, b"USE " + name]

    def _skips(self, database: str | None) -> bool:
        if database in SYSTEM_SCHEMAS:
            self._changed("system schemas are not loaded, and so are no accounts", str(database))
        return database in SYSTEM_SCHEMAS

    def adapt(self, text: bytes) -> bytes:
        """Return the statement with any definer or table option that the cluster lacks replaced."""
        if _TABLE.match(_head(text)):
            self._note_doubtful_labels(text)
            text = _TABLE_OPTION.sub(self._table_option, text)
            engine = _TABLE_ENGINE.search(text)
            if engine and engine[1].lower() != b"innodb":
                self._changed(_BECOME_INNODB, engine[1].decode())
        definer = _DEFINER.match(text)
        if definer is None:
            return text
        user, host = unquote(definer[2]), unquote(definer[3])
        if (user, host) in self._accounts:
            return text
        self._changed("the master user replaces these missing definers", f"{user}@{host}")
        return text[: definer.start("clause")] + b"DEFINER=CURRENT_USER" + text[definer.end() :]

    def _note_doubtful_labels(self, text: bytes) -> None:
        if created := _CREATED.match(text):
            for found in LABELS.finditer(text):
                if b"?" in found["labels"]:
                    self.doubtful_columns[unquote(found[2])] = unquote(created[1])

    def _changed(self, what: str, name: str) -> None:
        self._changes.setdefault(what, {})[name] = None
