"""A MySQL with an instance's accounts, options and plugin, on local files instead of a volume."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
import tempfile
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

from boreal.client.mysql_connection import MysqlConnection
from boreal.model import name_case
from boreal.security import certificates
from boreal.system.socket_paths import ShortPaths
from boreal.types import InstanceName
from compute_node.config import ADMIN, MASTER, ComputeConfig
from compute_node.engines.mysql.bootstrap import initialize
from compute_node.engines.mysql.server import configuration
from compute_node.engines.mysql.server.session import Session
from compute_node.engines.mysql.server.user_settings import UserSettings
from tests.support.mysql_server import mysql_binaries
from tests.support.ports import free_ports
from tests.support.sanitized_engines import sanitizer_environment
from tests.support.waiting import TIMEOUT_S, until
from tests.unit.shared.test_iam_token import KEY, SECRET

PASSWORD = "it's a \\ pässword;"


class PreparedMysql:
    """It also stands in for `Mysqld` where only sessions are needed."""

    def __init__(self, config):
        self.config = config
        self.binaries = mysql_binaries()
        self._process = None
        self.is_killed = False

    def start(self, settings=None, *, writer=True):
        """Start it with the options of a `UserSettings`, after stopping any earlier run."""
        self.stop()
        self.writer = writer
        self.started_with = (settings or UserSettings(self.config)).options()
        config = replace(self.config, settings=self.started_with)
        log = config.data_dir / "mysqld.log"
        with log.open("wb") as output, ShortPaths() as short:
            options = configuration.write_configuration(config, self.binaries, short, writer=writer)
            process = self._process = subprocess.Popen(
                [self.binaries.tool("mysqld"), f"--defaults-file={options}"],
                env=self.binaries.environment(sanitizer_environment()),
                stdout=output,
                stderr=output,
                cwd="/",
                pass_fds=short.descriptors,
                **self.binaries.account.popen_arguments(),
            )
        self.pid = process.pid
        until(lambda: process.poll() is not None or "ready for conn" in log.read_text(), "MySQL")
        assert process.poll() is None, log.read_text()

    def stop(self):
        if self._process is not None:
            self._process.kill()
            self._process.wait(TIMEOUT_S)

    def own_session(self):
        return closing(Session(configuration.sql_socket(self.config)))

    def connect(self, user=MASTER, password=PASSWORD, **options):
        """A session over TCP, in autocommit mode."""
        address = {"host": self.config.host, "port": self.config.postgres_port}
        return MysqlConnection(
            user=user, password=password.encode(), autocommit=True, **address, **options
        )

    def admin(self):
        socket = str(configuration.sql_socket(self.config))
        # Otherwise PyMySQL loads the system's certificates for each connection.
        return MysqlConnection(unix_socket=socket, user=ADMIN, autocommit=True, ssl_disabled=True)

    def client(self, tool, *arguments, user=MASTER, password=PASSWORD, script=None):
        """Run `mysql` or `mysqldump`."""
        address = (f"--host={self.config.host}", f"--port={self.config.postgres_port}")
        return subprocess.run(
            [self.binaries.tool(tool), "--no-defaults", *address, f"--user={user}", *arguments],
            env=self.binaries.environment({"MYSQL_PWD": password}),
            input=script or "",
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )


def run(connection, *statements):
    """Run the statements; return the rows of the last."""
    with connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return list(cursor.fetchall())


@contextmanager
def prepared_mysql(*, writer=True, lower_case=0, **settings):
    """A running instance `db-2` with TLS, which knows the access key of the IAM tests."""
    home = Path(tempfile.mkdtemp(prefix="boreal-mysql-"))
    try:
        home.chmod(0o755)
        certificates.issue(home / "tls", ["db-2"])
        (home / "keys.json").write_text(json.dumps({KEY: SECRET}))
        config = ComputeConfig(
            name=InstanceName("db-2"),
            data_dir=home,
            engine_dir=home / "engine",
            host="127.0.0.1",
            control="",
            port=0,
            postgres_port=free_ports(1)[0],
            master_password=PASSWORD,
            settings=tuple((name_case.as_settings(lower_case) | settings).items()),
            tls_dir=home / "tls" / "db-2",
            access_keys=home / "keys.json",
        )
        server = PreparedMysql(config)
        asyncio.run(initialize(config, server.binaries, lower_case=lower_case))
        try:
            server.start(writer=writer)
            yield server
        finally:
            server.stop()
    finally:
        shutil.rmtree(home, ignore_errors=True)
