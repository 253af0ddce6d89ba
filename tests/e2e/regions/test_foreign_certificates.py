"""Goal: a linked region's certificate opens the replication port and no other, and no other
certificate opens that port.

Method: TLS connections to every port of two linked fleets. A server that accepts the certificate
sends something: gRPC its settings, and a framed stream its answer to a request. Each port must do
so for the right certificate.
"""

import socket
import ssl
from contextlib import suppress

from boreal.names import HOST, REPLICATOR
from boreal.rpc.edge import volume_ref
from boreal.rpc.frames import frame
from boreal.rpc.generated.storage_pb2 import AppendRequest, GetPagesRequest, PageCall
from boreal.rpc.identity import PEER_NAME
from boreal.security.certificates import issue
from tests.support.waiting import TIMEOUT_S

PEER, DATABASE = ("tls.crt", "tls.key"), ("server.crt", "server.key")
VOLUME = volume_ref("vol-nobodys", 1)
APPEND = AppendRequest(volume=VOLUME, data=b"log")
GET_PAGES = PageCall(call=1, get=GetPagesRequest(volume=VOLUME, count=1), within_ms=1000)


def tls_of(fleet, process=REPLICATOR):
    return fleet.config.fleet.directory / "tls" / process


def answers(fleet, port, directory, request=None, files=PEER):
    context = ssl.create_default_context(cafile=tls_of(fleet) / "ca.crt")
    context.load_cert_chain(*(directory / name for name in files))
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection((HOST, port), timeout=TIMEOUT_S) as plain,
        suppress(ssl.SSLError, ConnectionError),
        context.wrap_socket(plain, server_hostname=PEER_NAME) as tls,
    ):
        if request is not None:
            tls.sendall(frame(request.SerializeToString()))
        return bool(tls.recv(1))
    return False


def other_ports(fleet):
    """Each port, with the request that it needs."""
    config = fleet.config
    ports = dict.fromkeys((config.fleet.control_port, config.fleet.replicator_port))
    for node in config.fleet.storage:
        ports |= {node.log_port: None, node.frames_port: APPEND}
        ports |= {node.pages_port: None, node.page_frames_port: GET_PAGES}
    return ports | dict.fromkeys(each.agent_port for each in config.compute)


def test_a_linked_regions_certificate_opens_the_replication_port_only(east, west):
    for fleet, linked in ((east, west), (west, east)):
        assert answers(fleet, fleet.config.fleet.region_port, tls_of(linked))
        for port, request in other_ports(fleet).items():
            assert answers(fleet, port, tls_of(fleet), request)
            assert not answers(fleet, port, tls_of(linked), request)


def test_no_other_certificate_opens_the_replication_port(east, west, tmp_path):
    issue(tmp_path, [REPLICATOR])
    port = east.config.fleet.region_port
    assert not answers(east, port, tmp_path / REPLICATOR)
    assert not answers(east, port, tls_of(east))
    assert not answers(east, port, tls_of(west, "db-1"), files=DATABASE)
