"""Goal: SQLAlchemy's pool behaves behind `boreal exec` as docs/connection-pools.md says.

Method: copies of examples/failover/app.py, with and without a remedy in their URL, share one fault.
Each runs once behind endpoints that hand sockets over, and once behind endpoints that relay. The
seed chooses the fault, and how many requests precede it.
"""

import os
import random
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

import pytest

from boreal.local.ports import free_ports
from boreal.operations.rehearsal import Rehearsal, private_endpoints
from tests.e2e.roles import settled
from tests.support.waiting import until

READERS = 1

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

_EXAMPLE = Path(__file__).parents[3] / "examples" / "failover"
_STORED, _READ_ONLY, _NO_ANSWER = "stored", "read-only", "no answer"


@pytest.fixture(scope="module")
def libraries(tmp_path_factory):
    directory = tmp_path_factory.mktemp("libraries")
    install = [sys.executable, "-m", "uv", "pip", "install", f"--python={sys.executable}"]
    requirements = f"--requirements={_EXAMPLE / 'requirements.txt'}"
    subprocess.run([*install, f"--target={directory}", requirements], check=True)
    return directory


def order(port, timeout_s=10):
    """The outcome of one request."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=timeout_s)) as connection:
        try:
            connection.request("POST", "/orders")
            response = connection.getresponse()
            body = response.read().decode()
        except TimeoutError:
            return _NO_ANSWER
        except ConnectionError as error:
            return str(error)
    if "ReadOnlySqlTransaction" in body:
        return _READ_ONLY
    return _STORED if response.status == HTTPStatus.NO_CONTENT else body


@contextmanager
def application(endpoints, libraries, query):
    """The port of a running example, whose pool has one connection."""
    (port,) = free_ports(1)
    variables = {
        "DATABASE_URL": f"{endpoints.url}?{query}",
        "PORT": str(port),
        "PYTHONPATH": str(libraries),
    }
    environment = {**os.environ, **endpoints.environment, **variables}
    with subprocess.Popen([sys.executable, _EXAMPLE / "app.py"], env=environment) as server:
        try:
            until(lambda: order(port) == _STORED, "the first order")
            yield port
        finally:
            server.kill()


@contextmanager
def applications(cluster, libraries, remedy, **rehearsal):
    """The ports of the applications without the remedy, and of those with it."""
    with ExitStack() as stack:
        plain, corrected = [], []
        for handover in (True, False):
            options = Rehearsal(handover=handover, **rehearsal)
            endpoints = stack.enter_context(private_endpoints(cluster.config, options))
            plain.append(stack.enter_context(application(endpoints, libraries, "")))
            corrected.append(stack.enter_context(application(endpoints, libraries, remedy)))
        yield plain, corrected


def order_at_random(ports, seed):
    choices = random.Random(seed)
    for port in choices.choices(ports, k=choices.randrange(200)):
        assert order(port) == _STORED


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_pool_stays_at_the_former_writer_unless_it_asks_for_a_writer(cluster, libraries, seed):
    remedy = "target_session_attrs=read-write"
    with applications(cluster, libraries, remedy) as (plain, corrected):
        order_at_random(plain + corrected, seed)
        former = cluster.writer_name()
        cluster.boreal(*(["kill", former] if seed % 2 else ["failover"]))
        until(lambda: {order(port) for port in plain} == {_READ_ONLY}, "writes at the reader")
        until(lambda: {order(port) for port in corrected} == {_STORED}, "the name to move")
        assert {order(port) for port in plain} == {_READ_ONLY}
    settled(cluster)


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_session_of_a_silent_writer_hangs_unless_it_has_a_timeout(cluster, libraries, seed):
    remedy = "tcp_user_timeout=3000"
    with applications(cluster, libraries, remedy, silent=True, stale_dns_s=0) as (plain, corrected):
        order_at_random(plain + corrected, seed)
        cluster.boreal("kill", cluster.writer_name())
        settled(cluster)
        assert {order(port, timeout_s=60) for port in corrected} == {_STORED}
        assert {order(port) for port in plain} == {_NO_ANSWER}
    settled(cluster)
