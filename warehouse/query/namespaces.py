"""The namespaces: for each, a DuckDB instance and a directory.

ID/databases.json    which databases it has
ID/ALIAS.data        a database, with its WAL beside it
ID/temporary/        what does not fit into memory
"""

from __future__ import annotations

import re
import secrets
import shutil
import threading
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import duckdb
from duckdb import DuckDBPyConnection

from boreal.engines.quoting import standard_literal
from boreal.errors import CorruptData, Failed, MalformedRequest, NotNow
from boreal.observability import logs
from boreal.system.files import sync_directory, write_atomic
from warehouse.interfaces import Target
from warehouse.query.databases import DEFAULT_DATABASE, DEFAULT_SCHEMA, Database, Databases
from warehouse.query.errors import StatementError
from warehouse.query.limits import Limits
from warehouse.replica import HIDDEN_SCHEMA, catalog
from warehouse.replica.target import DuckDbTarget

_ID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_LEAST_MEMORY_MIB: Final = 64
_MARKER: Final = f"{HIDDEN_SCHEMA}.marker"
"""The empty table that `begin` writes to, which confines a transaction to that table's database."""

_log = logs.Log()


class Namespace:
    """A namespace: one DuckDB instance with its databases. The methods block and are thread-safe.

    A database is listed before its file is made, and unlisted before the file is removed.
    """

    def __init__(self, directory: Path, limits: Limits) -> None:
        self.id = directory.name
        self._directory = directory
        self._limits = limits
        self._memory_mib = limits.memory_mib // 2
        self._lock = threading.RLock()
        self._instance: DuckDBPyConnection | None = None
        self._is_closed = False
        self.databases = self._load()
        """The list of databases. It is replaced, never mutated, so it is read without the lock."""

    def cursor(self) -> DuckDBPyConnection:
        """Open a connection, after reopening the DuckDB instance if a fatal error has invalidated
        it.
        """
        with self._lock:
            if self._is_closed:
                raise NotNow("the namespace was deleted, or the warehouse is stopping")
            if self._instance:
                try:
                    self._instance.execute("SELECT 1").fetchall()
                except duckdb.FatalException as error:
                    _log.warning("opening DuckDB again", why=str(error))
                    self._instance.close()
                    self._instance = None
            self._instance = self._instance or self._open()
            return self._instance.cursor()

    def statement_cursor(self) -> DuckDBPyConnection:
        """Open a connection whose sorts and joins leave memory for other statements and
        replication.
        """
        cursor = self.cursor()
        share_mib = self._memory_mib // min(self._limits.concurrent_statements + 1, 4)
        cursor.execute(f"SET operator_memory_limit = '{share_mib}MiB'")
        return cursor

    def repair(self) -> None:
        """Reattach the databases that a failed write has made unusable."""
        with self._lock, closing(self.cursor()) as cursor:
            self._attach_all(cursor)

    def create(self, name: str, *, exist_ok: bool) -> None:
        """Make a writable database. Raises StatementError."""
        with self._lock:
            if not (exist_ok and self.databases.named(name)):
                self._add(Database(alias=_new_alias(), name=name))

    def replica(self, integration: str, source_database: str, default_name: str) -> Database:
        """Return the attached database of a stream, and create it if necessary."""
        with self._lock:
            database = self.databases.of_stream(integration, source_database) or Database(
                alias=_new_alias(),
                name=self.databases.free_name(default_name),
                integration=integration,
                source_database=source_database,
            )
            self._add(database)
            return database

    def rename(self, database: Database, name: str) -> None:
        """Change the name by which users know a database. Raises StatementError."""
        with self._lock:
            if database not in self.databases.all:
                raise StatementError(f'database "{database.name}" was just dropped or renamed')
            self._store(self.databases.renamed(database, name))

    def drop(self, database: Database) -> None:
        """Delete a database. Statements that are reading it finish."""
        with self._lock, closing(self.cursor()) as cursor:
            self._store(self.databases.without(database))
            cursor.execute(f"DETACH DATABASE IF EXISTS {database.alias}")
            self._remove_unlisted()

    def limit_memory(self, memory_mib: int) -> None:
        """Set the size of the instance's buffer pool."""
        with self._lock:
            self._memory_mib = memory_mib
            if self._instance:
                try:
                    self._instance.execute(f"SET memory_limit = '{memory_mib}MiB'")
                except duckdb.Error as error:
                    _log.warning("a namespace keeps its former memory limit", why=str(error))

    def close(self) -> None:
        """Close the instance and its cursors permanently. Raises NotNow while a cursor is busy."""
        with self._lock:
            self._is_closed = True
            try:
                if self._instance:
                    self._instance.close()
            except duckdb.ResourceInUseException as error:
                raise NotNow(f"namespace {self.id} is still in use") from error
            self._instance = None

    def _load(self) -> Databases:
        path = self._directory / "databases.json"
        try:
            return Databases.decode(path.read_text())
        except FileNotFoundError:
            if any(self._directory.glob("db_*")):
                raise CorruptData(f"{path} is missing; restore it, or delete the rest") from None
            return Databases((Database(alias=_new_alias(), name=DEFAULT_DATABASE),))
        except (ValueError, TypeError) as error:
            raise CorruptData(f"{path} is damaged: {error}") from error

    def _store(self, databases: Databases) -> None:
        write_atomic(self._directory / "databases.json", databases.encode())
        self.databases = databases

    def _add(self, database: Database) -> None:
        with closing(self.cursor()) as cursor:
            if database not in self.databases.all:
                self._store(self.databases.plus(database))
            self._attach(cursor, database)

    def _open(self) -> DuckDBPyConnection:
        if not (self._directory / "databases.json").exists():
            self._directory.mkdir(parents=True, exist_ok=True)
            sync_directory(self._directory.parent)
            self._store(self.databases)
        self._remove_unlisted()
        shutil.rmtree(self._directory / "temporary", ignore_errors=True)
        instance = _confined_instance(self._directory, self._memory_mib, self._limits)
        self._attach_all(instance)
        return instance

    def _attach_all(self, cursor: DuckDBPyConnection) -> None:
        for database in self.databases.all:
            try:
                self._attach(cursor, database)
            except duckdb.Error as error:  # the other databases are still of use
                _log.error("a database cannot be opened", database=database.name, why=str(error))

    def _attach(self, cursor: DuckDBPyConnection, database: Database) -> None:
        """Attach a database, unless it is attached and usable.

        A failed checkpoint makes it unusable.
        """
        alias = database.alias
        with suppress(duckdb.IOException, duckdb.BinderException, duckdb.CatalogException):
            cursor.execute(f"SHOW TABLES FROM {alias}.main").fetchall()
            return
        cursor.execute(f"DETACH DATABASE IF EXISTS {alias}")
        path = standard_literal(str(self._directory / f"{alias}.data"))
        cursor.execute(f"ATTACH {path} AS {alias} (TYPE duckdb)")
        if database.integration:
            try:
                catalog.upgrade(cursor, alias)
            except duckdb.Error:  # queries would misread the old format
                cursor.execute(f"DETACH DATABASE {alias}")
                raise
        else:
            cursor.execute(f"CREATE SCHEMA IF NOT EXISTS {alias}.{DEFAULT_SCHEMA}")
            cursor.execute(f"CREATE SCHEMA IF NOT EXISTS {alias}.{HIDDEN_SCHEMA}")
            cursor.execute(f"CREATE TABLE IF NOT EXISTS {alias}.{_MARKER} (unused BOOLEAN)")
        sync_directory(self._directory)

    def _remove_unlisted(self) -> None:
        listed = {each.alias for each in self.databases.all}
        for path in self._directory.glob("db_*"):
            if path.name.partition(".")[0] not in listed:
                path.unlink()


class Namespaces:
    """All namespaces of the warehouse. One is created when it is first used.

    Half of the process's memory is for their buffer pools, in equal parts.
    """

    def __init__(self, directory: Path, limits: Limits) -> None:
        self.directory = directory.resolve()
        self.limits = limits
        self._lock = threading.Lock()
        self._open: dict[str, Namespace] = {}
        self.directory.mkdir(parents=True, exist_ok=True)
        for path in self.directory.glob("*.deleted"):
            shutil.rmtree(path)

    def get(self, namespace: str) -> Namespace:
        """Return the namespace with this UUID, and create it on first use. It blocks."""
        with self._lock:
            if namespace not in self._open:
                self._open[namespace] = Namespace(self._path(namespace), self.limits)
                self._share_memory()
            return self._open[namespace]

    def target(
        self, namespace: str, integration: str, source_database: str, default_name: str
    ) -> Target:
        """Open the target of a stream. It blocks. Call it again after an error of the target."""
        try:
            found = self.get(namespace)
            database = found.replica(integration, source_database, default_name)
        except (duckdb.Error, OSError) as error:
            raise Failed(f"the database {default_name} cannot be opened: {error}") from error
        return DuckDbTarget(found.cursor, database.alias)

    def database_name(self, namespace: str, integration: str, source_database: str) -> str:
        """The name of a stream's database; empty before its first `target`. It does not block."""
        found = self._open.get(namespace)
        database = found and found.databases.of_stream(integration, source_database)
        return database.name if database else ""

    def drop(self, namespace: str) -> None:
        """Delete a namespace's data, if it has any. It blocks. Raises NotNow."""
        path = self._path(namespace)
        deleted = path.with_name(f"{namespace}.{secrets.token_hex(4)}.deleted")
        with self._lock:
            if found := self._open.get(namespace):
                found.close()
                del self._open[namespace]
                self._share_memory()
            with suppress(FileNotFoundError):
                path.rename(deleted)
        sync_directory(self.directory)
        if deleted.exists():
            shutil.rmtree(deleted)

    def close(self) -> None:
        """Close all instances."""
        with self._lock:
            for each in self._open.values():
                each.close()

    def _path(self, namespace: str) -> Path:
        if not _ID.fullmatch(namespace):
            raise MalformedRequest(f"{namespace!r} is not the UUID of a namespace")
        return self.directory / namespace

    def _share_memory(self) -> None:
        for each in self._open.values():
            share_mib = self.limits.memory_mib // 2 // len(self._open)
            each.limit_memory(max(share_mib, _LEAST_MEMORY_MIB))


def begin(cursor: DuckDBPyConnection, writable: Database | None) -> None:
    """Start a transaction in which DuckDB refuses to write to any other database."""
    if writable is None:
        cursor.execute("BEGIN TRANSACTION READ ONLY")
    else:  # a transaction can write to one database only, and this decides which
        cursor.execute("BEGIN TRANSACTION")
        cursor.execute(f"DELETE FROM {writable.alias}.{_MARKER}")  # noqa: S608


def _confined_instance(directory: Path, memory_mib: int, limits: Limits) -> DuckDBPyConnection:
    instance = duckdb.connect(
        ":memory:",
        config={
            "autoinstall_known_extensions": False,
            "autoload_known_extensions": False,
            "allow_community_extensions": False,
            "allow_persistent_secrets": False,
            "python_enable_replacements": False,
            "temp_directory": str(directory / "temporary"),
        },
    )
    settings = {
        "memory_limit": f"'{memory_mib}MiB'",
        "max_temp_directory_size": f"'{limits.temporary_mib}MiB'",
        "allocator_background_threads": "true",  # else freed memory stays resident
        "TimeZone": "'UTC'",
        "integer_division": "true",
        "ieee_floating_point_ops": "false",  # so ln(0) is an error, as in Redshift
        "catalog_error_max_schemas": "0",
        "allowed_directories": f"[{standard_literal(f'{directory}/')}]",  # for ATTACH
        "allowed_configs": "['memory_limit', 'operator_memory_limit']",
        "enable_external_access": "false",
        "lock_configuration": "true",
    }
    for name, value in settings.items():
        instance.execute(f"SET GLOBAL {name} = {value}")
    return instance


def _new_alias() -> str:
    return f"db_{secrets.token_hex(8)}"
