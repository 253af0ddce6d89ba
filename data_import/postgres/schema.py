"""The schema: read by pg_dump, and restored with the rights of the master user.

The master user owns every object until the rows and indexes are in. Only then do owners,
privileges and event triggers follow, so none of them can get in the way of the copy. An extension's
owner cannot be changed, so that role creates it.
"""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import IO

import psycopg
from psycopg.errors import Diagnostic
from psycopg.pq import TransactionStatus

from boreal.engines import majors
from boreal.engines.postgres.relations import USER_SCHEMA
from boreal.engines.quoting import identifier
from boreal.errors import EngineError, ProcessFailed
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from boreal.system.environment import for_client
from data_import.files.script import Statement, items
from data_import.postgres.programs import client_for
from data_import.postgres.roles import ADMIN, is_built_in
from data_import.postgres.search_path import searching
from data_import.postgres.server import Server, Session, column, explained, needs_search_path, run

_OPTIONS = (
    *("--no-password", "--encoding=UTF8", "--lock-wait-timeout=30s", "--no-tablespaces"),
    *("--no-publications", "--no-subscriptions", "--no-security-labels"),
)
_NAME = rb'(?:"(?:[^"]|"")+"|[\w$]+)'
_SKIPPED = re.compile(
    rb"SET transaction_timeout |ALTER .* OWNER TO %b;\Z" % ADMIN.encode(),
    re.DOTALL,
)
"""A pattern for pg_dump's statements that are skipped: a setting that PostgreSQL 16 lacks, and
ownership by Boreal's own role.
"""
_EVENT_TRIGGER = re.compile(rb"(CREATE|ALTER|COMMENT ON) EVENT TRIGGER ")
_CREATE_EXTENSION = re.compile(rb"CREATE EXTENSION IF NOT EXISTS (%b) " % _NAME)
_OWNER = re.compile(rb"(?i)ALTER\s.*\sOWNER\s+TO\s+%b\s*;\Z" % _NAME, re.DOTALL)
_PRIVILEGE = re.compile(
    rb"GRANT |REVOKE |ALTER DEFAULT PRIVILEGES |(RE)?SET SESSION AUTHORIZATION"
    rb"|ALTER TABLE ONLY %b\.%b FORCE ROW LEVEL SECURITY;" % (_NAME, _NAME)
)
_TABLE_PRIVILEGES = re.compile(
    rb"((?:ALTER DEFAULT PRIVILEGES FOR ROLE %b (?:IN SCHEMA %b )?)?(?:GRANT|REVOKE) )"
    rb"([A-Z,]+)( ON TABLE.*)" % (_NAME, _NAME),
    re.DOTALL,
)
_INCIDENTAL = re.compile(
    rb"ALTER (TABLE|MATERIALIZED VIEW) %b\.%b CLUSTER ON " % (_NAME, _NAME)
    + rb"|(CREATE|COMMENT ON) CAST \(.*\bpg_temp_\d+\."
)
"""The dumped statements that ordinary work can change, and that the schema's digest leaves out.

CLUSTER ... USING marks the index, and pg_dump includes the casts of temporary types.
"""
_EVALUATES = re.compile(rb"CREATE |ALTER |INSERT ")
"""The statements that may run users' functions."""
_NOT_OURS_TO_GRANT = ("42501", "42883", "42P01")
"""SQLSTATEs for a system object that belongs to the superuser, or that this version lacks."""
_NOT_GRANTED = ("01006", "01007")
"""The SQLSTATEs of the warnings that a privilege was not granted or revoked.

They replace the error if the master user has some privilege on the object.
"""
_OWNERS_NEED = f"""
select format('create on schema %I', nspname) from pg_namespace n
where {USER_SCHEMA} and pg_has_role(nspowner, 'usage')
  and not has_schema_privilege('public', n.oid, 'create')
union all
select format('usage on foreign data wrapper %I', fdwname) from pg_foreign_data_wrapper
where has_foreign_data_wrapper_privilege(oid, 'usage with grant option')
  and not has_foreign_data_wrapper_privilege('public', oid, 'usage')
"""  # noqa: S608
_SHOWN_CHARACTERS = 100


@contextmanager
def dump(server: Server, major: int, *options: str) -> Iterator[Iterator[bytes]]:
    """Run pg_dump to its end, into a temporary file, and yield its statements.

    Raises ProcessFailed.
    """
    environment = for_client({"PGOPTIONS": ""}) if server.is_target else dict(os.environ)
    if password := server.parameters.get("password"):
        environment["PGPASSWORD"] = password
    program = client_for("pg_dump", major)
    with tempfile.TemporaryFile() as script:
        done = subprocess.run(
            [program, *_OPTIONS, *options, f"--dbname={server.public_conninfo}"],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=script,
            stderr=subprocess.PIPE,
            check=False,
        )
        if done.returncode != 0:
            said = printable(done.stderr.decode(errors="replace").strip()[:2000])
            raise ProcessFailed(f"pg_dump failed on {server.address}: {said}")
        script.seek(0)
        yield _statements(script)


def _statements(script: IO[bytes]) -> Iterator[bytes]:
    return (item.text for item in items(script) if isinstance(item, Statement))


def digest(server: Server, major: int, *options: str) -> str:
    """A hash of the schema's definition, which ordinary work does not change."""
    total = hashlib.sha256()
    with dump(server, major, "--schema-only", *options) as statements:
        for statement in statements:
            if not _INCIDENTAL.match(statement):
                total.update(statement)
    return total.hexdigest()


def without_maintain(statement: bytes) -> list[bytes]:
    """Remove PostgreSQL 17's MAINTAIN from a GRANT or REVOKE; no statement is left if that was
    all.
    """
    if not (found := _TABLE_PRIVILEGES.fullmatch(statement)):
        return [statement]
    others = [each for each in found[2].split(b",") if each != b"MAINTAIN"]
    return [found[1] + b",".join(others) + found[3]] if others else []


def extension_owners(source: Session) -> dict[str, str]:
    """The imported role that owns each extension, by its quoted name. No dump has them."""
    owners = run(source, "select quote_ident(extname), pg_get_userbyid(extowner) from pg_extension")
    return {name: owner for name, owner in owners if not is_built_in(owner)}


class Restore:
    """Runs pg_dump's statements in one database of the new cluster."""

    def __init__(self, target: Session, reporter: Reporter, path: str | bytes) -> None:
        """Restore through `target`. `path` is the database's search path, for users' functions."""
        self._path = path
        self._target, self._reporter = target, reporter
        self._has_maintain = majors.numbered(target.info.server_version // 10_000).has_maintain
        self._owners: list[bytes] = []
        self._privileges: list[bytes] = []
        self._event_triggers: list[bytes] = []

    def run(self, statements: Iterator[bytes], owners: Mapping[str, str] | None = None) -> None:
        """Run statements, but postpone owners, privileges and event triggers until `finish`.

        `owners` is the result of `extension_owners`.
        """
        for statement in statements:
            if _SKIPPED.match(statement):
                continue
            if _EVENT_TRIGGER.match(statement):
                self._event_triggers.append(statement)
            elif _OWNER.match(statement):
                self._owners.append(statement)
            elif _PRIVILEGE.match(statement):
                self._privileges += (
                    [statement] if self._has_maintain else without_maintain(statement)
                )
            elif owners and (extension := _CREATE_EXTENSION.match(statement)):
                self._create_extension(statement, owners.get(extension[1].decode()))
            else:
                self._execute(statement)

    def _create_extension(self, statement: bytes, owner: str | None) -> None:
        if owner:
            role, database = identifier(owner), identifier(self._target.info.dbname)
            try:
                with self._target.transaction():
                    run(self._target, f"grant create on database {database} to {role}")
                    run(self._target, f"set local role {role}")
                    self._execute(statement)
                    run(self._target, "reset role")
                    run(self._target, f"revoke create on database {database} from {role}")
            except EngineError as error:
                self._execute(statement)
                text = f"the master user owns an extension in place of {owner}: {error.message}"
                self._reporter.notice(printable(text))
        else:
            self._execute(statement)

    def finish(self) -> None:
        """Assign owners and privileges, and create event triggers. More statements may follow."""
        # Unless a superuser assigns it, an object's new owner must have been able to create it.
        # As bytes, because a dump may have set any client_encoding.
        query = f"select convert_to(p, pg_client_encoding()) from ({_OWNERS_NEED}) n (p)"  # noqa: S608
        needed = column(self._target, query) if self._owners else []
        for privilege in needed:
            self._execute(b"grant %b to public" % privilege)
        for statement in self._owners:
            self._execute(statement)
        for privilege in needed:
            self._execute(b"revoke %b from public" % privilege)
        self._target.add_notice_handler(self._on_notice)
        for statement in self._privileges:
            self._grant(statement)
        self._target.remove_notice_handler(self._on_notice)
        for statement in self._event_triggers:
            self._execute(statement)
        self._owners, self._privileges, self._event_triggers = [], [], []

    def _on_notice(self, notice: Diagnostic) -> None:
        if notice.sqlstate in _NOT_GRANTED:
            self._reporter.notice(printable(f"left behind: {notice.message_primary}"))

    def _grant(self, statement: bytes) -> None:
        try:
            self._execute(re.sub(rb"\A((?:RE)?SET) SESSION AUTHORIZATION", rb"\1 ROLE", statement))
        except EngineError as error:
            is_grant = statement.startswith((b"GRANT", b"REVOKE"))
            if not is_grant or error.sqlstate not in _NOT_OURS_TO_GRANT:
                raise
            self._reporter.notice(f"left behind: {error.message}")

    def _execute(self, statement: bytes) -> None:
        # What follows OPTIONS may be a foreign server's password.
        start = statement.partition(b"\n")[0].partition(b" OPTIONS")[0].decode(errors="replace")
        with explained(f"cannot restore `{start[:_SHOWN_CHARACTERS]}`"):
            try:
                self._target.execute(statement)
            except psycopg.Error as error:
                # Only now, because a path can change which operators the statement itself means.
                is_undone = self._target.info.transaction_status is TransactionStatus.IDLE
                if not (needs_search_path(error) and is_undone and _EVALUATES.match(statement)):
                    raise
                with searching(self._target, self._path):
                    self._target.execute(statement)
