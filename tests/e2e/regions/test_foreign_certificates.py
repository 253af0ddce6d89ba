"""Goal: a linked region's certificate opens the replication port and no other, and no other
certificate opens that port.

Method: TLS handshakes with every port of two linked fleets. A server that accepts a certificate
completes the handshake and keeps the connection; each port must do so for the right one.
"""

import socket
import ssl
from contextlib import suppress

import pytest

from boreal.certificates import issue
from boreal.names import HOST, REPLICATOR
from boreal.rpc.identity import PEER_NAME
from tests.support.waiting import TIMEOUT_S

pytestmark = pytest.mark.regions

PEER, DATABASE = ("tls.crt", "tls.key"), ("server.crt", "server.key")


def tls_of(fleet, process=REPLICATOR):
    return fleet.config.fleet / "tls" / process


def accepts(fleet, port, directory, files=PEER):
    """Whether the server takes the certificate."""
    context = ssl.create_default_context(cafile=tls_of(fleet) / "ca.crt")
    context.load_cert_chain(*(directory / name for name in files))
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection((HOST, port), timeout=TIMEOUT_S) as plain,
        suppress(ssl.SSLError, ConnectionError),
        context.wrap_socket(plain, server_hostname=PEER_NAME, suppress_ragged_eofs=False) as tls,
    ):
        # In TLS 1.3 a refusal comes after the client's handshake. gRPC sends its settings, and
        # a framed stream, which is silent, answers the end of the TLS session.
        if tls.selected_alpn_protocol() == "h2":
            return bool(tls.recv(1))
        tls.unwrap()
        return True
    return False


def other_ports(fleet):
    config = fleet.config
    ports = {"control": config.control_port, "replicator": config.replicator_port}
    for node in config.storage:
        for kind in ("log_port", "frames_port", "pages_port", "page_frames_port"):
            ports[f"{node.name} {kind}"] = getattr(node, kind)
    return ports | {each.name: each.agent_port for each in config.compute}


def test_a_linked_regions_certificate_opens_the_replication_port_only(east, west):
    for fleet, linked in ((east, west), (west, east)):
        assert accepts(fleet, fleet.config.region_port, tls_of(linked))
        for name, port in other_ports(fleet).items():
            assert accepts(fleet, port, tls_of(fleet)), name
            assert not accepts(fleet, port, tls_of(linked)), name


def test_no_other_certificate_opens_the_replication_port(east, west, tmp_path):
    issue(tmp_path, [REPLICATOR])
    port = east.config.region_port
    assert not accepts(east, port, tmp_path / REPLICATOR)
    assert not accepts(east, port, tls_of(east))
    assert not accepts(east, port, tls_of(west, "db-1"), DATABASE)
