"""A PostgreSQL as create_volume leaves it, run without anything else of Boreal.

Its unix socket is open to every role, without a password.
"""

from __future__ import annotations

import atexit
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import psycopg

from boreal.engines.majors import ORIGINAL, Major
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.types import InstanceName
from compute_node.config import ADMIN, ComputeConfig
from compute_node.engines.postgres import extension
from compute_node.engines.postgres.bundles.create_volume import make_cluster
from tests.support.stock_postgres import StockPostgres, laid_out
from tests.support.waiting import TIMEOUT_S


@cache
def _template(engine: PostgresBinaries) -> Path:
    """A data directory from create_volume. That takes seconds, so it runs once."""
    home = Path(tempfile.mkdtemp(prefix="boreal-prepared-"))
    atexit.register(shutil.rmtree, home, ignore_errors=True)
    home.chmod(0o755)
    engine.account.own(home)
    config = ComputeConfig(
        name=InstanceName("db-1"),
        data_dir=home,
        engine_dir=home / "engine",
        host="",
        control="",
        port=0,
        postgres_port=0,
        master_password="secret",
    )
    return make_cluster(config, engine).path


class PreparedPostgres(StockPostgres):
    """Made by `prepared_postgres`."""

    def create(self) -> None:
        template = _template(self.engine)
        subprocess.run(("cp", "--archive", template, self.data), check=True, timeout=TIMEOUT_S)
        self._admit("")

    def let_in(self, rule: str) -> None:
        """Put a line before the others of pg_hba.conf."""
        self._admit(f"{rule}\n")
        with self.connect() as session:
            session.execute("select pg_reload_conf()")

    def _admit(self, first: str) -> None:
        (self.data / "pg_hba.conf").write_text(
            f"{first}local all all trust\nlocal replication all trust\n"
        )

    def connect(
        self, database: str = "postgres", user: str = ADMIN, **options: Any
    ) -> psycopg.Connection[tuple[Any, ...]]:
        """Open a session in autocommit mode."""
        return psycopg.connect(
            host=str(self.socket_directory),
            port=self._settings.get("port", 5432),
            user=user,
            dbname=database,
            autocommit=True,
            connect_timeout=10,
            **options,
        )

    def _accepts_writes(self) -> bool:
        """Or, where it is a standby, connections: nothing that a test did may be in the way."""
        try:
            with self.connect("template1") as connection:
                row = connection.execute("select pg_is_in_recovery()").fetchone()
        except psycopg.OperationalError:
            return False
        return row == ((self.data / "standby.signal").exists(),)


@contextmanager
def prepared_postgres(
    settings: Mapping[str, str] | None = None, major: Major = ORIGINAL
) -> Iterator[PreparedPostgres]:
    """Run one with these settings on top of the defaults; stop and remove it after."""
    home = Path(tempfile.mkdtemp(prefix="boreal-pg-"))
    try:
        home.chmod(0o755)
        engine = laid_out() if major == ORIGINAL else laid_out(major.bundled)
        engine.account.own(home)
        library = extension.install(home / "engine", major)
        preloaded = {"shared_preload_libraries": f'"{library}"', **major.settings}
        server = PreparedPostgres(engine, home, {**preloaded, **(settings or {})})
        try:
            server.create()
            server.start()
            yield server
        finally:
            server.stop()
    finally:
        shutil.rmtree(home, ignore_errors=True)
