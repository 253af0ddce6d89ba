"""Goal: with `ssl-ca`, neither the command nor any writer talks to a server that fails the check.

Method: a stock source changes its certificate while a real channel follows it.
"""

from __future__ import annotations

import asyncio
import shutil
from types import SimpleNamespace

import pytest

from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.session import SqlFailed
from boreal.rpc.generated.compute_pb2 import ControlImportRequest
from boreal.rpc.identity import AUTHORITY_FILE, PUBLIC_CERTIFICATE_FILE, PUBLIC_KEY_FILE
from boreal.security.certificates import issue
from data_import.mysql.address import parse
from data_import.mysql.channel import Channel
from data_import.mysql.target import target_session
from data_import.source import Target
from tests.integration.compute_node.mysql_replication.servers import as_admin, new_channel
from tests.support.prepared_mysql import PASSWORD
from tests.support.waiting import until

_FILES = {"ssl_ca": AUTHORITY_FILE, "ssl_cert": PUBLIC_CERTIFICATE_FILE, "ssl_key": PUBLIC_KEY_FILE}


@pytest.fixture
def certify(source):
    """A function that gives the source a certificate for a host, signed by an authority."""

    def replace_certificate(authority, host):
        issue(authority, ["source"], server_names=[host])
        for setting, name in _FILES.items():
            shutil.copy(authority / "source" / name, source.data / f"test-{name}")
            source.engine.account.own(source.data / f"test-{name}")
            source.run(f"set global {setting} = 'test-{name}'")
        source.run("alter instance reload tls")

    ((*usual,),) = source.run("select @@ssl_ca, @@ssl_cert, @@ssl_key")
    yield replace_certificate
    restore = "set global ssl_ca = '{}', ssl_cert = '{}', ssl_key = '{}'".format(*usual)
    source.run(restore, "alter instance reload tls")


def channel_of(server, session):
    """The channel, as the agent of a new writer recovers it."""
    control = new_channel(server)
    asyncio.run(control.recover(server))

    def call(action, source=None):
        request = ControlImportRequest(action=action, source=source)
        return asyncio.run(control.control(server, request))

    return Channel(session, SimpleNamespace(call=call))


@pytest.mark.parametrize("mode", ["VERIFY_CA", "VERIFY_IDENTITY"])
def test_every_connection_verifies_the_source(server, source, certify, tmp_path, mode):
    ours, other = tmp_path / "ours", tmp_path / "other"
    certify(ours, "127.0.0.1" if mode == "VERIFY_IDENTITY" else "elsewhere.example")
    url = f"mysql://boreal_replication:secret@127.0.0.1:{source.port}"
    address = parse(f"{url}?ssl-mode={mode}&ssl-ca={ours / AUTHORITY_FILE}")
    target = Target(host="127.0.0.1", port=server.config.postgres_port, password=PASSWORD)
    with address.connect() as session, target_session(target) as master:
        channel = channel_of(server, master)
        channel.start(address, session, inventory.position(session))
        try:
            channel.suspend()
            (server.config.run_dir / "import-authorities.pem").unlink()  # as on another instance
            channel = channel_of(server, master)
            source.run("insert into d.t values (1)")
            until(lambda: as_admin(server, "table d.t"), "the row to arrive")

            channel.suspend()
            certify(ours if mode == "VERIFY_IDENTITY" else other, "elsewhere.example")
            channel.resume()
            until(lambda: "SSL connection error" in channel.delay(), "the writer's refusal")
            with pytest.raises(SqlFailed, match="certificate verify failed"):
                address.connect()
        finally:
            channel.remove()
