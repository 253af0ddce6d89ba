"""Sorts a psql script's statements into those to run, to do beforehand and to leave out. Pure.

Between pg_dump's header and its last line, statements can be reordered. Any others keep their order
and their effect under psql. The patterns guard nothing: a statement that none of them matches is
run with the master user's rights, and the server decides.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from boreal.errors import BadUsage, CorruptData
from boreal.names import DATABASE
from data_import.files.dump_roles import DumpRoles
from data_import.files.psql_commands import check_ignored, connection_of
from data_import.files.script import Command, Comment, Item, Statement
from data_import.files.syntax import loose, name_of, pattern, shown, string_of
from data_import.postgres.checks import NO_MAINTAIN
from data_import.postgres.databases import Locale
from data_import.postgres.roles import INTEGRATION, is_built_in
from data_import.truncation import ADMINER, Markers, Sections, missing_end

_TEMPLATE = "template1"
"""The template database, whose contents are not imported because it belongs to the superuser."""
_PG_DUMP = Markers(
    rb"-- PostgreSQL database (cluster )?dump\Z",
    # The second is a comment of pg_dump 7, which writes no last line.
    rb"-- PostgreSQL database (cluster )?dump complete\Z|-- (Data for )?TOC entry \d+ \(OID ",
    "-- PostgreSQL database dump complete",
)
_ENTRY = re.compile(rb"-- (Data for )?Name: ")
_HEADER = b"-- PostgreSQL database dump"
_BOUNDARY = re.compile(rb"-- PostgreSQL database (?:cluster )?dump( complete)?")
_TRANSACTION = loose(rb"(BEGIN|START TRANSACTION)\b|(?:COMMIT|END|ABORT|ROLLBACK)\b(?!.*\sTO )")
_SESSION = re.compile(rb"SET (?!SESSION )|SELECT pg_catalog\.set_config\('search_path'")
_ENCODING = re.compile(rb"SET client_encoding = '\w+';")
_CLEANUP = pattern(
    rb"DROP |ALTER [^\n]* DROP (CONSTRAINT|DEFAULT)|CREATE OR REPLACE VIEW "
    rb"|UPDATE pg_catalog\.pg_database |SELECT pg_catalog\.lo_unlink"
)
"""The statements that `pg_dump --clean` puts first. A new cluster has nothing to drop."""
_NEEDLESS = pattern(
    rb'(COMMENT ON EXTENSION|(CREATE|CREATE OR REPLACE|ALTER)( PROCEDURAL)? LANGUAGE) "?plpgsql\b'
    rb"|SET default_with_oids = "
    rb"|SET default_tablespace = '';|SET SESSION AUTHORIZATION DEFAULT;"
    rb"|SELECT \* FROM pg_catalog\.pg_restore_(relation|attribute|extended)_stats\("
    rb"|(ALTER|COMMENT ON|(GRANT|REVOKE) [A-Z, ]+ ON) (PUBLICATION|SUBSCRIPTION|TABLESPACE) "
)
"""A pattern for a dump's statements that are skipped: their object exists already, is recomputed by
ANALYZE, or is not imported.
"""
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
_CREATE_PUBLIC = loose(rb'\ACREATE SCHEMA "?public"?(?: AUTHORIZATION <name>)?\s*;')
_TO_POSTGRES = loose(rb'ALTER .*\sOWNER TO "?postgres"?\s*;\Z')
_ALL_TRIGGERS = loose(
    rb"(ALTER TABLE (?:ONLY )?(?:<name>\.)?(<name>) (?:(DISABLE)|ENABLE) TRIGGER )ALL\s*;"
)
_CREATE_DATABASE = loose(rb"CREATE DATABASE (?!IF NOT )(<name>)(\s.*)?;")
_DROP_DATABASE = loose(rb"DROP DATABASE (?:IF EXISTS )?(<name>)")
_DATABASE_OPTION = loose(rb"\s(?!WITH |CONNECTION )(\w+)(?:\s*=\s*| )(<string>|-?<name>)")
_OF_DATABASE = pattern(
    rb"(?:ALTER|COMMENT ON|(?:GRANT|REVOKE) [A-Z, ]+ ON) DATABASE (?P<database>(?:<name>)) "
    rb"(?:SET (?P<setting>(?:<name>)(?:\.<name>)*) )?"
)
_TO_INTEGRATION = re.compile(rb'GRANT .* TO "?%b"?;' % INTEGRATION.encode())
_OF_ROLE = pattern(
    rb"ALTER ROLE (?P<role>(?:<name>)) (?:IN DATABASE (?P<database>(?:<name>)) )?"
    rb"SET (?P<setting>(?:<name>)(?:\.<name>)*) "
)
_ROLE_STATEMENT = loose(rb"(?:CREATE|ALTER) (?:ROLE|USER|GROUP) (?!MAPPING )(<name>)")
_OWN_ROLE = ("current_user", "current_role", "session_user")
_FOREIGN_TABLE = loose(rb"CREATE FOREIGN TABLE (?:IF NOT EXISTS )?((?:<name>\.)?<name>)")
_ROWS = loose(rb"(?:COPY|INSERT INTO) ((?:<name>\.)?(<name>))")
_EXTENSION = loose(rb"CREATE EXTENSION (?:IF NOT EXISTS )?(<name>)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Property:
    """A statement about a database or a role's settings, postponed because it would disturb the
    restore.
    """

    text: bytes
    set_encoding: bytes
    setting: str
    """The setting that the statement changes, as "NAME of OWNER"; empty if it changes none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Step(Statement):
    """A statement of the script that is to be run, with the options for running it."""

    connection: int
    r"""The number of `\connect` commands before the statement."""
    is_dumped: bool
    """Whether the statement is part of pg_dump's output."""
    without_triggers: bool = False
    secret: str = ""
    """The name by which messages refer to the statement if it may hold a password; otherwise
    empty.
    """
    is_optional: bool = False
    """Whether the import goes on if the statement fails."""


class DumpPlan:
    """Reads a script, yields the statements to run, and collects what must be prepared or left out.

    Its attributes are complete once `statements` has ended.
    """

    def __init__(self, *, had_crlf: bool = False) -> None:
        self.roles = DumpRoles()
        self.databases: dict[str, Locale] = {}
        """The locale of each database that the dump creates or puts something into."""
        self.properties: list[Property] = []
        self.search_paths: dict[str, bytes] = {}
        """The argument of ALTER DATABASE ... SET search_path TO, by database."""
        self.extensions: set[str] = set()
        self.left_behind: dict[str, dict[str, None]] = {}
        """The names of the objects that are not imported, in order, by kind."""
        self.had_crlf = had_crlf
        self._database = DATABASE
        self._set_encoding = b"SET client_encoding = 'UTF8';"
        self._foreign_tables: set[tuple[str, bytes]] = set()
        self.sections = Sections(_PG_DUMP, ADMINER)
        self._may_clean = self._is_data = False
        self._connection = self._transaction_line = self._empty_dump_line = 0
        self._filled: set[str] = set()
        self._triggers_disabled: set[bytes] = set()

    def statements(self, script: Iterable[Item]) -> Iterator[tuple[str, Step]]:
        """Yield each statement to run, with its database.

        Raises CorruptData if the dump is truncated.
        """
        for item in script:
            if isinstance(item, Comment):
                self._read_comment(item)
            elif isinstance(item, Command):
                self._follow(item)
            elif step := self._step(item):
                yield self._database, step
        if problem := self.sections.problem():
            raise CorruptData(problem)
        self._check_committed()

    def _read_comment(self, comment: Comment) -> None:
        text = comment.text
        if text == _HEADER and self._empty_dump_line:  # as in a file that was put together by hand
            kind = "the rest of dumps that have neither tables nor an end, if they are truncated"
            self._leave(kind, f"line {self._empty_dump_line}")
        else:
            self.sections.read(text, comment.line)
        if entry := _ENTRY.match(text):
            self._is_data = bool(entry[1])
        if found := _BOUNDARY.fullmatch(text):
            self._may_clean, self._is_data = not found[1], False
            self._empty_dump_line = comment.line if text == _HEADER else 0

    def _follow(self, command: Command) -> None:
        if not (connection := connection_of(command)):
            check_ignored(command)
            return
        self._check_committed()
        database, user = connection
        self._database = database or self._database
        self._connection += 1
        if user not in {"", "postgres"}:
            self._leave("users that \\connect names; the master user owns their objects", user)

    def _check_committed(self) -> None:
        if self._transaction_line:
            raise CorruptData(missing_end(self._transaction_line, "COMMIT;"))

    def _step(self, statement: Statement) -> Step | None:
        text = statement.text
        given = Step(
            text=text,
            line=statement.line,
            data=statement.data,
            connection=self._connection,
            is_dumped=self.sections.is_open(_PG_DUMP),
        )
        if _SESSION.match(text):
            self._set_encoding = text if _ENCODING.fullmatch(text) else self._set_encoding
            self.roles.notice(text)
            return None if self._is_skipped(text) or self._database == _TEMPLATE else given
        step = self._rows(given, rows) if (rows := _ROWS.match(text)) else self._definition(given)
        if step is None:
            return None
        self._may_clean = False
        if self._database == _TEMPLATE:
            self._leave("the contents of databases that belong to the superuser", _TEMPLATE)
            return None
        if found := _TRANSACTION.match(text):
            self._transaction_line = step.line if found[1] else 0
        self._record(text)
        return step

    def _rows(self, step: Step, table: re.Match[bytes]) -> Step | None:
        if (self._database, table[1]) in self._foreign_tables:  # they would go to its server
            self._leave("the rows of foreign tables", shown(table[1]))
            return None
        self._check_line_ends(step)
        if self._is_data or table[2].strip(b'"').lower() in self._triggers_disabled:
            return replace(step, without_triggers=True)
        return step

    def _definition(self, step: Step) -> Step | None:
        text = step.text
        defines_roles = step.is_dumped or b" GRANTED BY " in text
        if (
            self._is_skipped(text)
            or (defines_roles and self.roles.define(text))
            or self._is_about_database(step)
            # The master user stands for the superuser that a script expects to run it.
            or (not step.is_dumped and _TO_POSTGRES.match(text))
        ):
            return None
        if found := _OF_DATABASE.match(text) or _OF_ROLE.match(text):
            return self._property(step, found)
        if found := _ROLE_STATEMENT.match(text):
            if is_built_in(role := name_of(found[1])) or role in _OWN_ROLE:
                raise BadUsage(
                    f"line {step.line} creates or changes a role that every cluster has, {role}. "
                    "Remove it, and run it after the import"
                )
            return replace(step, secret=f"the role {role}")
        if found := _ALL_TRIGGERS.fullmatch(text):  # those of foreign keys need a superuser
            change = self._triggers_disabled.add if found[3] else self._triggers_disabled.discard
            change(found[2].strip(b'"').lower())
            return replace(step, text=found[1] + b"USER;")
        return replace(step, text=_CREATE_PUBLIC.sub(b"CREATE SCHEMA IF NOT EXISTS public;", text))

    def _record(self, text: bytes) -> None:
        """Record the database, roles and extensions that a statement to be run needs or creates."""
        self.databases.setdefault(self._database, Locale())
        self._filled.add(self._database)
        if not text.startswith((b"SELECT", b"ALTER")):
            self._empty_dump_line = 0
        self.roles.notice(text)
        if found := _EXTENSION.match(text):
            self.extensions.add(name_of(found[1]))
        elif found := _FOREIGN_TABLE.match(text):
            self._foreign_tables.add((self._database, found[1]))
        elif found := _MAINTAIN.match(text):
            self._leave(NO_MAINTAIN, shown(found[1]))

    def _is_skipped(self, text: bytes) -> bool:
        if (self._may_clean and _CLEANUP.match(text)) or _NEEDLESS.match(text):
            return True
        for kind, form in _LEFT_BEHIND.items():
            if found := form.match(text):
                self._leave(kind, shown(found[1]))
                return True
        return False

    def _is_about_database(self, step: Step) -> bool:
        """Record a CREATE or DROP DATABASE, and return whether it was one.

        Databases are made beforehand.
        """
        if found := _DROP_DATABASE.match(step.text):
            self._check_empty(name_of(found[1]), step)
            self.databases.pop(name_of(found[1]), None)
        elif (found := _CREATE_DATABASE.fullmatch(step.text)) and name_of(found[1]) != _TEMPLATE:
            options = {key.upper(): text for key, text in _DATABASE_OPTION.findall(found[2] or b"")}
            self._check_empty(name_of(options.get(b"TEMPLATE", b"").strip(b"'")), step)
            self.databases[name_of(found[1])] = _locale(options)
            for key, words in ((b"OWNER", b"OWNER TO"), (b"LIMIT", b"CONNECTION LIMIT")):
                value = options.get(key, b"default").replace(b"'", b'"')
                if value.lower() not in {b"default", b"postgres"}:
                    self._postpone(b"ALTER DATABASE %b %b %b;" % (found[1], words, value), "")
        return bool(found)

    def _check_empty(self, database: str, step: Step) -> None:
        if database in self._filled:
            raise BadUsage(
                f"line {step.line} drops or copies the database {database} after filling it, and "
                "an import creates all databases first. Remove it, and run it after the import"
            )

    def _property(self, step: Step, found: re.Match[bytes]) -> Step | None:
        """Handle a statement about a database or a role's settings; return it if it must run now.

        Those from pg_dump are postponed, while any other script may depend on the effect at once.
        """
        role, database = (
            name_of(found.groupdict().get(key) or b"") for key in ("role", "database")
        )
        setting = f"{shown(found['setting'])} of {role or database}" if found["setting"] else ""
        if database == _TEMPLATE or is_built_in(role):
            if setting:
                self._leave("settings of roles and databases that every cluster has", setting)
        elif not step.is_dumped:
            secret = f"the setting {setting}" if setting else ""
            return replace(step, secret=secret, is_optional=True)
        elif not _TO_INTEGRATION.fullmatch(step.text):
            self._postpone(step.text, setting)
            if not role and (found["setting"] or b"").strip(b'"') == b"search_path":
                self.search_paths[database] = step.text[found.end() :].partition(b" ")[2]
        return None

    def _postpone(self, text: bytes, setting: str) -> None:
        self.roles.notice(text)
        self.properties.append(
            Property(text=text, set_encoding=self._set_encoding, setting=setting)
        )

    def _check_line_ends(self, statement: Statement) -> None:
        """Raise BadUsage if a value spans lines in a dump with CRLF, so its own line ends are
        unknown.

        COPY escapes the line ends in a value, and INSERT does not.
        """
        if self.had_crlf and any(b"\n" in text for text in statement.text.split(b"'")[1::2]):
            raise BadUsage(
                f"the dump has CRLF line ends, and a value at line {statement.line} spans lines, "
                "so its own line ends are unknown. Dump without --inserts, or with --format=custom"
            )

    def _leave(self, kind: str, name: str) -> None:
        self.left_behind.setdefault(kind, {})[name] = None


def _locale(options: dict[bytes, bytes]) -> Locale:
    """Build a database's locale from the options of CREATE DATABASE."""
    given = {
        key.decode(): string_of(value) if value.endswith(b"'") else shown(value.strip(b'"'))
        for key, value in options.items()
    }
    encoding = given.get("ENCODING", Locale().encoding).upper()
    encoding = "UTF8" if encoding in {"UTF-8", "UNICODE", "DEFAULT"} else encoding
    both = given.get("LOCALE", Locale.default_for(encoding).collate)
    return Locale(
        encoding=encoding,
        collate=given.get("LC_COLLATE", both),
        ctype=given.get("LC_CTYPE", both),
        provider={"icu": "i", "builtin": "b"}.get(given.get("LOCALE_PROVIDER", ""), "c"),
        provider_locale=given.get("ICU_LOCALE") or given.get("BUILTIN_LOCALE", ""),
        icu_rules=given.get("ICU_RULES", ""),
    )
