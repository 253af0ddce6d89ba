"""Runs examples/failover/app.py, a web server with SQLAlchemy's pool, and sends it orders."""

import os
import subprocess
import sys
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

from boreal.local.ports import free_ports
from tests.support.waiting import until

STORED, READ_ONLY, NO_ANSWER = "stored", "read-only", "no answer"
ASK_FOR_A_WRITER = "target_session_attrs=read-write"
_EXAMPLE = Path(__file__).parents[2] / "examples" / "failover"


def order(port, timeout_s=10):
    """The outcome of one request."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=timeout_s)) as connection:
        try:
            connection.request("POST", "/orders")
            response = connection.getresponse()
            body = response.read().decode()
        except TimeoutError:
            return NO_ANSWER
        except ConnectionError as error:
            return str(error)
    if "ReadOnlySqlTransaction" in body:
        return READ_ONLY
    return STORED if response.status == HTTPStatus.NO_CONTENT else body


@contextmanager
def application(url, parameter="", environment=None):
    """The port of a running example, whose pool has one connection. `parameter` joins its URL."""
    (port,) = free_ports(1)
    variables = {
        "DATABASE_URL": f"{url}{'&' if '?' in url else '?'}{parameter}",
        "PORT": str(port),
    }
    environment = {**os.environ, **(environment or {}), **variables}
    with subprocess.Popen([sys.executable, _EXAMPLE / "app.py"], env=environment) as server:
        try:
            until(lambda: order(port) == STORED, "the first order")
            yield port
        finally:
            server.kill()


def check_stale_writer(plain, corrected):
    """After a failover, the `plain` applications stay at a reader and the `corrected` recover."""
    until(lambda: {order(port) for port in plain} == {READ_ONLY}, "writes at the reader")
    until(lambda: {order(port) for port in corrected} == {STORED}, "the name to move")
    assert {order(port) for port in plain} == {READ_ONLY}


def check_failover(url, fail_over):
    """`check_stale_writer` for the rehearsal's endpoint at `url`, with `fail_over` as the fault."""
    with application(url) as plain, application(url, ASK_FOR_A_WRITER) as corrected:
        fail_over()
        check_stale_writer([plain], [corrected])
