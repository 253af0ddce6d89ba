"""The addresses of a cluster's endpoints, which its IAM tokens may be signed for. Pure."""

from __future__ import annotations

from boreal.names import HOST
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Placement


def endpoint_addresses(spec: ClusterSpec, placement: Placement) -> list[str]:
    """Every HOST:PORT of the cluster's endpoints, as the RDS API reports them."""
    hosts = {
        *(placement.writer_host, placement.reader_host, placement.global_host),
        *(each.host for each in spec.endpoints.values()),
        *(each.host for each in placement.instances.values()),
    }
    if HOST in hosts:
        hosts.add("localhost")
    ports = (placement.port, placement.reader_port)
    return sorted(f"{host}:{port}" for host in hosts for port in ports if host and port)
