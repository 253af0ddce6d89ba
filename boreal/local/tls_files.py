"""Certificates for the processes of a local cluster."""

from __future__ import annotations

from collections.abc import Sequence

from boreal.local.cluster import ClusterConfig, load, others
from boreal.model.host_names import HostNames
from boreal.model.loopback import Hosts
from boreal.names import COMMAND


def certify(config: ClusterConfig, more: Sequence[str] = ()) -> None:
    """Issue missing or expiring certificates for the cluster's processes, all instances and `more`.

    Running processes keep the one they started with. Without ca.key any valid certificate is
    accepted, so that a restart does not fail merely because a renewal is due.
    """
    if config.fleet.insecure:
        return
    from boreal.rpc.identity import PEER_NAME
    from boreal.security.certificates import LOCAL_NAMES, issue  # takes a tenth of a second

    # Instances of the same name share a certificate, whatever their cluster.
    clusters = [config, *map(load, others(config.fleet.directory))]
    networks = [Hosts(network) for network in sorted({0, *(each.network for each in clusters)})]
    addresses = [host for network in networks for host in network.every]
    # A database server's certificate with PEER_NAME would pass for one of Boreal's processes.
    advertised = {config.fleet.exposure.advertised_host} - {"", PEER_NAME}
    aws = HostNames(config.fleet.region)
    hosts = (*LOCAL_NAMES, *addresses, *advertised, *(f"*.{zone}" for zone in aws.zones))
    # AWS's drivers put an instance's address before the zone, where no wildcard matches it. With
    # those of all instances, a certificate would outgrow the 32 KiB that Java accepts.
    for_drivers = {
        name: [aws.instance(network.instances[name]) for network in networks]
        for name in Hosts().instances
    }
    instances = [name for each in clusters for name in each.instance_names]
    issue(
        config.fleet.tls_dir,
        dict.fromkeys((COMMAND, *config.names, *instances, *more)),
        server_names=hosts,
        own_names=for_drivers,
        soon_is_good=True,
    )
