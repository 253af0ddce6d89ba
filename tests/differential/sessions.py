"""Sessions of both engines and of the Data API, whose answers can be compared with `==`."""

from __future__ import annotations

import re
import ssl
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import cache

import psycopg
import pymysql
from botocore.exceptions import ClientError
from pymysql.constants import CLIENT

from boreal.client.mysql_connection import MysqlConnection
from boreal.engines import MYSQL
from tests.differential.scripts import DATABASE, OWNER, PASSWORD, named_script
from tests.support.sql import MYSQL_CONNECTION_ERRORS
from tests.support.waiting import TIMEOUT_S, until

_PREPARED = "/* prepared */"
_CONNECT_S = 60
_MYSQL_DENIED = {1044, 1045, 3118}
_POSTGRES_DENIED = "authentication failed|not permitted to log in|is wrong|does not exist"


class Disconnected(Exception):
    """No session began, or it was lost."""


class Denied(Exception):
    """The server refused the login."""


@dataclass(frozen=True)
class Answer:
    """The rows as text, the number of changed rows, or the error's code."""

    rows: tuple = ()
    changed: int = 0
    error: str = ""
    message: str = field(default="", compare=False)


@dataclass(frozen=True)
class Server:
    """An address at which one of the engines answers."""

    engine: str
    host: str
    port: int

    def connect(self, user=OWNER, database=DATABASE, password=PASSWORD):
        kind = _MysqlSession if self.engine == MYSQL else _PostgresSession
        return kind(self, user, database, password)

    def rows(self, statement, *login):
        with closing(self.connect(*login)) as session:
            return session.rows(statement)

    def run_script(self, script_name, **values):
        """All rows of a named script, which must succeed."""
        script = named_script(self.engine, script_name).filled(**values)
        with closing(self.connect(script.user, script.database)) as session:
            return [row for statement in script.statements for row in session.rows(statement)]

    def admits(self, user, password):
        try:
            return self.rows("select 1", user, DATABASE, password) == (("1",),)
        except Denied:
            return False


def reconnecting(call):
    """The result of `call`, which is repeated while it loses its session."""
    errors = []

    def attempt():
        try:
            return (call(),)
        except Disconnected as error:
            errors[:] = [error]
            return None

    return until(attempt, what=errors)[0]


class _Session:
    def rows(self, statement):
        """The rows of a statement that must succeed."""
        answer = self.run(statement)
        assert not answer.error, f"{statement[:500]}\nfailed with {answer.error}: {answer.message}"
        return answer.rows


class _PostgresSession(_Session):
    def __init__(self, server, user, database, password):
        try:
            self._connection = psycopg.connect(
                host=server.host,
                port=server.port,
                user=user,
                dbname=database,
                password=password,
                autocommit=True,
                prepare_threshold=None,
                client_encoding="UTF8",
                connect_timeout=_CONNECT_S,
            )
        except psycopg.OperationalError as error:
            kind = Denied if re.search(_POSTGRES_DENIED, str(error)) else Disconnected
            raise kind(str(error)) from None
        self._prepared = {}

    def run(self, statement):
        try:
            result = self._execute(statement)
        except psycopg.Error as error:
            if self._connection.closed or not error.sqlstate:
                raise Disconnected(str(error)) from None
            return Answer(error=error.sqlstate, message=str(error))
        rows = tuple(
            tuple(_text(result.get_value(row, column)) for column in range(result.nfields))
            for row in range(result.ntuples)
        )
        return Answer(rows, 0 if result.nfields else result.command_tuples or 0)

    def _execute(self, statement):
        if not statement.startswith(_PREPARED):
            return self._connection.execute(statement).set_result(-1).pgresult
        # psycopg's own prepared statements would be deallocated by SQL, which pins at a proxy.
        connection = self._connection.pgconn
        if statement not in self._prepared:
            self._prepared[statement] = b"s%d" % len(self._prepared)
            connection.prepare(self._prepared[statement], statement.encode())
        result = connection.exec_prepared(self._prepared[statement], [])
        if result.error_message:
            raise psycopg.errors.error_from_result(result)
        return result

    def close(self):
        self._connection.close()


def _text(value):
    return None if value is None else bytes(value).decode()


@cache
def _unverified_tls():
    """PyMySQL would load the system's certificates for each connection."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class _MysqlSession(_Session):
    def __init__(self, server, user, database, password):
        try:
            self._connection = MysqlConnection(
                host=server.host,
                port=server.port,
                user=user,
                database=database,
                password=password,
                autocommit=True,
                conv=pymysql.converters.encoders,  # without decoders, values stay text
                client_flag=CLIENT.FOUND_ROWS,  # as the Data API counts
                ssl=_unverified_tls(),
                connect_timeout=_CONNECT_S,
                read_timeout=TIMEOUT_S,
            )
        except pymysql.Error as error:
            kind = Denied if error.args[0] in _MYSQL_DENIED else Disconnected
            raise kind(str(error)) from None

    def run(self, statement):
        try:
            with self._connection.cursor() as cursor:
                changed = cursor.execute(statement)
                return Answer(tuple(cursor.fetchall()), 0 if cursor.description else changed)
        except pymysql.Error as error:
            if not self._connection.open or error.args[0] in MYSQL_CONNECTION_ERRORS:
                raise Disconnected(str(error)) from None
            return Answer(error=str(error.args[0]), message=str(error))

    def close(self):
        with suppress(pymysql.Error):  # it is closed already
            self._connection.close()


class DataApiSession(_Session):
    """Turns `begin`, `commit` and `rollback` into the API's calls."""

    def __init__(self, client, cluster_arn, secret_arn, database):
        self._client, self._database = client, database
        self._request = {"resourceArn": cluster_arn, "secretArn": secret_arn}

    def run(self, statement):
        try:
            return self._call(statement)
        except ClientError as error:
            code = re.search(r"(?:Error code|SQLState): (\w+)", str(error))
            return Answer(error=code[1] if code else "unknown", message=str(error))

    def _call(self, statement):
        client, request = self._client, self._request
        if statement == "begin":
            begun = client.begin_transaction(**request, database=self._database)
            request["transactionId"] = begun["transactionId"]
            return Answer()
        if statement in {"commit", "rollback"}:
            transaction = request.pop("transactionId")
            getattr(client, f"{statement}_transaction")(**request, transactionId=transaction)
            return Answer()
        result = client.execute_statement(**request, database=self._database, sql=statement)
        if "records" not in result:
            return Answer(changed=result["numberOfRecordsUpdated"])
        return Answer(tuple(tuple(map(_field_text, row)) for row in result["records"]))

    def close(self):
        if "transactionId" in self._request:
            self.run("rollback")


def _field_text(value):
    ((kind, content),) = value.items()
    return None if kind == "isNull" else str(content)
