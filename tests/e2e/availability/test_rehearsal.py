"""Goal: under `boreal exec` a client meets the failures of Aurora's endpoints, and nothing is left.

Method: private endpoints of the suite's fleet, with handed-over and with relayed connections, see
one killed writer. integration/control_plane/test_resolver.py has the host names.
"""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack
from urllib.request import urlopen

import psutil
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from boreal.local.ports import free_ports
from boreal.operations.rehearsal import Rehearsal, private_endpoints
from tests.e2e.roles import settled
from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S, until

READERS = 1

WHO = "select aurora_db_instance_identifier(), pg_is_in_recovery()"


def connect(url, **options):
    return psycopg.connect(url, autocommit=True, connect_timeout=30, **options)


def who(url):
    """The instance and whether it is a reader, or the error."""
    try:
        with connect(url) as session:
            return session.execute(WHO).fetchone()
    except psycopg.OperationalError as error:
        return str(error)


def gauge(port, name):
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as page:
        lines = page.read().decode().splitlines()
    return next(float(x.split()[1]) for x in lines if x.startswith(f"boreal_endpoint_{name} "))


class Client:
    """Sessions at silent endpoints whose writer's name does not move."""

    def __init__(self, cluster, stack, *, handover):
        (self.metrics,) = free_ports(1)
        rehearsal = Rehearsal(
            stale_dns_s=3600,
            silent=True,
            addresses=True,
            handover=handover,
            metrics_port=self.metrics,
        )
        self.endpoints = stack.enter_context(private_endpoints(cluster.config, rehearsal))
        self.url = self.endpoints.url
        self.at_writer = stack.enter_context(connect(self.url, tcp_user_timeout=1000))
        self.at_reader = stack.enter_context(connect(self.endpoints.reader_url))


def test_a_killed_writer(cluster):
    former, (reader,) = cluster.writer_name(), cluster.reader_names()
    with ExitStack() as stack:
        clients = [Client(cluster, stack, handover=each) for each in (True, False)]
        brief = Rehearsal(stale_dns_s=0.5, addresses=True)
        moving = stack.enter_context(private_endpoints(cluster.config, brief))
        closed = stack.enter_context(connect(moving.url))
        for client in clients:
            assert_ordinary_ends_are_not_silent(client)
            assert client.at_reader.execute(WHO).fetchone() == (reader, True)

        cluster.boreal("kill", former)

        with pytest.raises(psycopg.OperationalError, match=r"closed|eof|reset"):
            closed.execute("select")
        for client in clients:
            until(lambda c=client: gauge(c.metrics, "silent_sessions") == 1, "silence")
            with pytest.raises(psycopg.OperationalError, match="timed out"):
                client.at_writer.execute("select")
            until(lambda c=client: who(c.url) == (former, True), "the former writer as a reader")
        until(lambda: who(moving.url) == (reader, False), "the writer's name to move")
        for client in clients:
            with pytest.raises(psycopg.OperationalError):
                client.at_reader.execute("select")
            with connect(client.url) as stale:
                with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                    stale.execute("insert into ledger values ('stale', 1)")
                until(lambda c=client: gauge(c.metrics, "stale_sessions") == 1, "its count")
        assert cluster.query(WHO) == [(reader, False)]
        unused = conninfo_to_dict(moving.url) | {"host": "127.0.16.9"}
        assert "Connection refused" in who(psycopg.conninfo.make_conninfo(**unused))
    assert not any(map(runs, (moving.pid, *(client.endpoints.pid for client in clients))))
    settled(cluster)


def assert_ordinary_ends_are_not_silent(client):
    for _ in range(5):
        connect(client.url).close()
    with connect(client.url) as ended:
        client.at_writer.execute("select pg_terminate_backend(%s)", [ended.info.backend_pid])
        port = ended.info.port
        until(lambda: connections(client.endpoints.pid, port) == 2, "only two sockets to be left")
    assert gauge(client.metrics, "silent_sessions") == 0


def connections(pid, port):
    sockets = psutil.Process(pid).net_connections("tcp")
    return sum(each.laddr.port == port and bool(each.raddr) for each in sockets)


def runs(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def endpoints_of(owner):
    return [
        each.pid
        for each in psutil.process_iter(["cmdline"])
        if f"--owner={owner}" in (each.info["cmdline"] or ())
    ]


@pytest.mark.long
def test_the_command_has_the_variables_and_its_endpoints_end_with_it(cluster):
    script = (
        "import os, psycopg;"
        "print(psycopg.connect().execute('select 7').fetchone(), 'AWS_ENDPOINT_URL' in os.environ);"
        "input(); os._exit(3)"
    )
    command = [BOREAL, "exec", f"--data-dir={cluster.directory}", "--addresses"]
    command += [sys.executable, "-uc", script]
    environment = {**os.environ, "PGHOSTADDR": "127.0.16.9"}
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    for code in (3, -signal.SIGKILL):
        with subprocess.Popen(command, env=environment, **streams) as process:
            assert process.stdout.readline() == "(7,) True\n"
            (endpoints,) = endpoints_of(process.pid)
            if code < 0:
                process.kill()
            process.communicate("\n", TIMEOUT_S)
        assert process.returncode == code
        until(lambda pid=endpoints: not runs(pid), "the endpoints to end")
