"""Sorts the script of pg_dump or pg_dumpall into what is run, made beforehand and left behind.

Pure. The patterns follow pg_dump's own spelling. They guard nothing: a statement that none of them
matches is run with the master user's rights, and the server decides.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from boreal.errors import BadUsage, CorruptData
from boreal.names import DATABASE
from boreal_cli.imports.files.dump_roles import DumpRoles
from boreal_cli.imports.files.script import Command, Comment, Item, Statement
from boreal_cli.imports.files.syntax import decoded, name_of, pattern, shown, string_of
from boreal_cli.imports.postgres.databases import Locale
from boreal_cli.imports.postgres.roles import INTEGRATION, is_built_in

_TEMPLATE = "template1"
"""It belongs to the superuser."""
_MARK = re.compile(rb"-- PostgreSQL database (?:cluster )?dump( complete)?")
_CONNECT = pattern(rb"""\\connect (?:(<name>)|-reuse-previous=on "dbname=(?:([\w.]+)|'(.*)')")""")
_IGNORED_COMMAND = re.compile(rb"\\(restrict|unrestrict|encoding) \w+")
_SESSION = re.compile(rb"SET (?!SESSION )|SELECT pg_catalog\.set_config\('search_path'")
_ENCODING = re.compile(rb"SET client_encoding = '\w+';")
_CLEANUP = pattern(
    rb"DROP |ALTER [^\n]* DROP (CONSTRAINT|DEFAULT)|CREATE OR REPLACE VIEW "
    rb"|UPDATE pg_catalog\.pg_database |SELECT pg_catalog\.lo_unlink"
)
"""What --clean puts first. A new cluster has nothing to drop."""
_NEEDLESS = pattern(
    rb'CREATE SCHEMA "?public"?;|COMMENT ON EXTENSION "?plpgsql"? '
    rb"|SET default_tablespace = '';|SET SESSION AUTHORIZATION DEFAULT;"
    rb"|SELECT \* FROM pg_catalog\.pg_restore_(relation|attribute|extended)_stats\("
    rb"|(ALTER|COMMENT ON|(GRANT|REVOKE) [A-Z, ]+ ON) (PUBLICATION|SUBSCRIPTION|TABLESPACE) "
)
"""There already, computed again by ANALYZE, or about an object that is left behind."""
_LEFT_BEHIND = {
    "tablespaces; their tables and indexes are restored into the volume": pattern(
        rb"(?:CREATE TABLESPACE|SET default_tablespace =) (<name>)"
    ),
    "publications and subscriptions": pattern(rb"CREATE ((?:PUBLICATION|SUBSCRIPTION) <name>)"),
    "security labels": pattern(rb"SECURITY LABEL FOR <name> ON (.*?) IS "),
    "privileges on objects of the system": pattern(
        rb'(?:GRANT|REVOKE) [^;]*? ON (PARAMETER <name>|LANGUAGE "?(?:plpgsql|sql)\b"?'
        rb'|[A-Z ]+ "?(?:pg_catalog|information_schema)\b"?(?:\.<name>)?)'
    ),
    "owners that --use-set-session-authorization names; the master user owns their objects": (
        pattern(rb"SET SESSION AUTHORIZATION (<string>);")
    ),
}
_MAINTAIN = pattern(rb"GRANT [A-Z,]*MAINTAIN ON TABLE (<name>\.<name>)")
_CREATE_DATABASE = pattern(rb"CREATE DATABASE (<name>)( .*)?;")
_DATABASE_OPTION = pattern(rb" (\w+) = +(<string>|<name>)")
_OF_DATABASE = pattern(
    rb"(?:ALTER|COMMENT ON|(?:GRANT|REVOKE) [A-Z, ]+ ON) DATABASE (?P<database>(?:<name>)) "
    rb"(?:SET (?P<setting>(?:<name>)(?:\.<name>)*) )?"
)
_TO_INTEGRATION = re.compile(rb'GRANT .* TO "?%b"?;' % INTEGRATION.encode())
_OF_ROLE = pattern(
    rb"ALTER ROLE (?P<role>(?:<name>)) (?:IN DATABASE (?P<database>(?:<name>)) )?"
    rb"SET (?P<setting>(?:<name>)(?:\.<name>)*) "
)
_OTHER_ROLE_STATEMENT = re.compile(rb"(?i)(CREATE|ALTER)\s+(ROLE|USER)\s+(?!MAPPING\s)")
_FOREIGN_TABLE = pattern(rb"CREATE FOREIGN TABLE (<name>\.<name>)")
_ROWS = pattern(rb"(?:COPY|INSERT INTO) (<name>\.<name>)")
_EXTENSION = pattern(rb"CREATE EXTENSION (?:IF NOT EXISTS )?(<name>)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Property:
    """A statement about a database or a role's settings. It would disturb the restore."""

    text: bytes
    set_encoding: bytes
    setting: str
    """Which setting of whom it changes; empty if it changes none."""


class DumpPlan:
    """Its attributes are complete once `statements` has ended."""

    def __init__(self, *, had_crlf: bool = False) -> None:
        self.roles = DumpRoles()
        self.databases: dict[str, Locale] = {}
        """Those that the dump creates or puts something into."""
        self.properties: list[Property] = []
        self.extensions: set[str] = set()
        self.left_behind: dict[str, dict[str, None]] = {}
        """The names of objects, in order, by kind."""
        self.had_crlf = had_crlf
        self._database = DATABASE
        self._set_encoding = b"SET client_encoding = 'UTF8';"
        self._foreign_tables: set[tuple[str, bytes]] = set()
        self._open_dumps = 0
        self._may_clean = True

    def statements(self, script: Iterable[Item]) -> Iterator[tuple[str, Statement]]:
        """Yield what is to be run, with its database. CorruptData if the dump is truncated."""
        for item in script:
            if isinstance(item, Comment):
                if mark := _MARK.fullmatch(item.text):
                    self._open_dumps += -1 if mark[1] else 1
                    self._may_clean = not mark[1]
            elif isinstance(item, Command):
                self._follow(item)
            elif self._is_run(item):
                yield self._database, item
        if self._open_dumps:
            raise CorruptData('the dump is truncated: it lacks the line "dump complete" at its end')

    def _follow(self, command: Command) -> None:
        if found := _CONNECT.fullmatch(command.text):
            quoted = re.sub(rb"\\(.)", rb"\1", (found[2] or found[3] or b"").replace(b'""', b'"'))
            self._database = name_of(found[1]) if found[1] else decoded(quoted)
        elif not _IGNORED_COMMAND.fullmatch(command.text):
            raise BadUsage(
                f"line {command.line} has the psql command {shown(command.text.split()[0])!r}, "
                "which pg_dump does not write and an import does not run. Remove it"
            )

    def _is_run(self, statement: Statement) -> bool:
        text = statement.text
        if rows := _ROWS.match(text):
            if (self._database, rows[1]) in self._foreign_tables:  # they would go to its server
                self._leave("the rows of foreign tables", shown(rows[1]))
                return False
            self._check_line_ends(statement)
        elif self._is_skipped(text) or self.roles.define(text) or self._is_global(text):
            return False
        elif _OTHER_ROLE_STATEMENT.match(text):
            raise BadUsage(
                f"line {statement.line} creates or changes a role in a form that pg_dumpall does "
                "not write. Remove it, and run it after the import"
            )
        elif _SESSION.match(text):
            self._set_encoding = text if _ENCODING.fullmatch(text) else self._set_encoding
            return self._database != _TEMPLATE
        self._may_clean = False
        if self._database == _TEMPLATE:
            self._leave("the contents of databases that belong to the superuser", _TEMPLATE)
            return False
        self._record(text)
        return True

    def _record(self, text: bytes) -> None:
        """Remember what a statement that is run needs and makes."""
        self.databases.setdefault(self._database, Locale())
        self.roles.notice(text)
        if found := _EXTENSION.match(text):
            self.extensions.add(name_of(found[1]))
        elif found := _FOREIGN_TABLE.match(text):
            self._foreign_tables.add((self._database, found[1]))
        elif found := _MAINTAIN.match(text):
            self._leave("the privilege MAINTAIN, which PostgreSQL 16 lacks", shown(found[1]))

    def _is_skipped(self, text: bytes) -> bool:
        if (self._may_clean and _CLEANUP.match(text)) or _NEEDLESS.match(text):
            return True
        for kind, form in _LEFT_BEHIND.items():
            if found := form.match(text):
                self._leave(kind, shown(found[1]))
                return True
        return False

    def _is_global(self, text: bytes) -> bool:
        """Take in a statement if it is about a database or a role's settings."""
        if found := _CREATE_DATABASE.fullmatch(text):
            if (name := name_of(found[1])) != _TEMPLATE:
                self.databases[name] = _locale(found[2] or b"")
            return True
        if not (found := _OF_DATABASE.match(text) or _OF_ROLE.match(text)):
            return False
        role, database = (
            name_of(found.groupdict().get(key) or b"") for key in ("role", "database")
        )
        setting = f"{shown(found['setting'])} of {role or database}" if found["setting"] else ""
        if database == _TEMPLATE or is_built_in(role):
            if setting:
                self._leave("settings of roles and databases that every cluster has", setting)
        elif not _TO_INTEGRATION.fullmatch(text):
            self.roles.notice(text)
            self.properties.append(
                Property(text=text, set_encoding=self._set_encoding, setting=setting)
            )
        return True

    def _check_line_ends(self, statement: Statement) -> None:
        """COPY escapes the line ends in a value, and INSERT does not."""
        if self.had_crlf and any(b"\n" in text for text in statement.text.split(b"'")[1::2]):
            raise BadUsage(
                f"the dump has CRLF line ends, and a value at line {statement.line} spans lines, "
                "so its own line ends are unknown. Dump without --inserts, or with --format=custom"
            )

    def _leave(self, kind: str, name: str) -> None:
        self.left_behind.setdefault(kind, {})[name] = None


def _locale(options: bytes) -> Locale:
    """From the options of CREATE DATABASE."""
    given = {
        key.decode(): string_of(value) if value.endswith(b"'") else shown(value)
        for key, value in _DATABASE_OPTION.findall(options)
    }
    both = given.get("LOCALE", Locale().collate)
    return Locale(
        encoding=given.get("ENCODING", Locale().encoding),
        collate=given.get("LC_COLLATE", both),
        ctype=given.get("LC_CTYPE", both),
        provider={"icu": "i", "builtin": "b"}.get(given.get("LOCALE_PROVIDER", ""), "c"),
        provider_locale=given.get("ICU_LOCALE") or given.get("BUILTIN_LOCALE", ""),
        icu_rules=given.get("ICU_RULES", ""),
    )
