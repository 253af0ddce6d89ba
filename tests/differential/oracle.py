"""The stock server, and the application's installation on it and on Boreal."""

from __future__ import annotations

from contextlib import closing, contextmanager
from dataclasses import dataclass

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.majors import DEFAULT
from boreal.engines.mysql.privileges import MASTER_PRIVILEGES
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.names import HOST
from tests.differential.scripts import ADMIN, PASSWORD
from tests.differential.sessions import Server, reconnecting
from tests.support.mysql_server import stock_mysql
from tests.support.ports import free_ports
from tests.support.stock_postgres import stock_postgres

SYSTEM_DATABASE = {POSTGRES: "postgres", MYSQL: "sys"}
_SUPERUSER = {POSTGRES: "postgres", MYSQL: "importer"}
_CREATE_ADMIN = {
    # A run logs in thousands of times.
    POSTGRES: f"""set scram_iterations = 16;
        create role {ADMIN} login createdb createrole password '{PASSWORD}';
        alter role {ADMIN} set scram_iterations = 16""",
    MYSQL: f"create user {ADMIN} identified by '{PASSWORD}'",
}
_MYSQL_GRANT = f"""{TOOL_COMMENT} grant {", ".join(MASTER_PRIVILEGES)} on *.* to {ADMIN}
    with grant option"""
_POSTGRES_SETTINGS = {
    "listen_addresses": HOST,
    "wal_level": "logical",
    "timezone": "UTC",
    "wal_keep_size": "0",
}
_MYSQL_SETTINGS = {
    "sql_mode": "",  # Aurora's default
    "partial_revokes": "ON",
    "mysql_native_password": "ON",  # else some unknown users get another error than "Access denied"
    "log_bin_trust_function_creators": "ON",
    "sync_binlog": "0",
    "innodb_flush_log_at_trx_commit": "0",
    "innodb_flush_method": "nosync",
}
_VERSION_3_SETTINGS = {
    "authentication_policy": "*:mysql_native_password",
    "restrict_fk_on_non_standard_key": "OFF",
}
_HBA = "local all all trust\nhost all,replication all 127.0.0.1/32 scram-sha-256\n"


@dataclass(frozen=True)
class Size:
    megabytes: int
    """Of the largest table."""
    tables: int
    """In the schema `tenants`."""


class Oracle(Server):
    @property
    def url(self):
        """For `boreal import`, without a database."""
        scheme = MYSQL if self.engine == MYSQL else "postgresql"
        return f"{scheme}://{_SUPERUSER[self.engine]}:{PASSWORD}@{self.host}:{self.port}"

    def as_superuser(self, statement):
        return self.rows(statement, _SUPERUSER[self.engine], SYSTEM_DATABASE[self.engine])


@contextmanager
def running_oracle(engine, *, version_3=False, lower_case=False):
    """A stock server whose application administrator has a master user's rights."""
    if engine == MYSQL:
        settings = {**_MYSQL_SETTINGS, "lower_case_table_names": str(int(lower_case))}
        settings |= _VERSION_3_SETTINGS if version_3 else {}
        with stock_mysql(settings, environment={"TZ": "UTC"}) as server:
            server.run(_CREATE_ADMIN[engine], _MYSQL_GRANT)
            server.run(f"create user {_SUPERUSER[engine]} identified by '{PASSWORD}'")
            server.run(f"grant all on *.* to {_SUPERUSER[engine]}")
            yield Oracle(engine, HOST, server.port)
        return
    (port,) = free_ports(1)
    settings = {**_POSTGRES_SETTINGS, "port": str(port)}
    with stock_postgres(settings, postgres=DEFAULT.bundled) as server:
        server.run(_CREATE_ADMIN[engine], f"alter role postgres password '{PASSWORD}'")
        (server.data / "pg_hba.conf").write_text(_HBA)
        server.stop()
        server.start()
        yield Oracle(engine, HOST, port)


def create_admin(writer, master, password):
    """Create the application's administrator on Boreal."""
    engine = writer.engine
    login = (master, SYSTEM_DATABASE[engine], password)
    with closing(reconnecting(lambda: writer.connect(*login))) as session:
        session.rows(_CREATE_ADMIN[engine])
        session.rows(_MYSQL_GRANT if engine == MYSQL else f"grant rds_superuser to {ADMIN}")


def install(oracle, writer, size):
    for server in (oracle, writer):
        for name in ("accounts", "schema", "second-database", "second-schema"):
            server.run_script(name, megabytes=size.megabytes)
        for number in range(size.tables):
            server.run_script("tenant", number=number)
    if oracle.engine == POSTGRES:  # no GRANT gives stock's roles all that rds_superuser may do
        writer.run_script("privileged")
        oracle.as_superuser(f"alter role {ADMIN} superuser")
        oracle.run_script("privileged")
        oracle.as_superuser(f"alter role {ADMIN} nosuperuser")


def uninstall(*servers):
    for server in servers:
        for name in ("drop-objects", "drop-second-database", "drop-accounts"):
            server.run_script(name)
