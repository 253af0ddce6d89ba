"""Certificates for the processes of a local cluster."""

from __future__ import annotations

from collections.abc import Sequence

from boreal.local.cluster import ClusterConfig, load, others
from boreal.loopback import Hosts
from boreal.names import COMMAND


def certify(config: ClusterConfig, more: Sequence[str] = ()) -> None:
    """See to it that every process has a certificate with some time left, and the command too.

    Those that run go on with the one they started with. Without ca.key what is valid will do: it is
    `boreal certificates` that asks for the key in time, not a restart at night.
    """
    if config.insecure:
        return
    from boreal.certificates import LOCAL_NAMES, issue  # takes a tenth of a second

    # Instances of the same name share a certificate, whatever their cluster.
    networks = {0, config.network, *(load(path).network for path in others(config.fleet))}
    addresses = [host for network in sorted(networks) for host in Hosts(network).every]
    hosts = tuple(dict.fromkeys((*LOCAL_NAMES, *addresses)))
    names = tuple(dict.fromkeys((COMMAND, *config.names, *more)))
    issue(config.tls_dir, names, server_names=hosts, soon_is_good=True)
