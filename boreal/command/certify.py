"""Certificates for the processes of a local cluster."""

from __future__ import annotations

from boreal.local.cluster import COMMAND, INSTANCE_HOSTS, READER_HOST, ClusterConfig
from boreal.local.custom_endpoints import CUSTOM_HOSTS


def certify(config: ClusterConfig) -> None:
    """See to it that every process has a certificate with some time left, and the command too.

    Those that run go on with the one they started with. Without ca.key what is valid will do: it is
    `boreal certificates` that asks for the key in time, not a restart at night.
    """
    if config.insecure:
        return
    from boreal.certificates import LOCAL_NAMES, issue  # takes a tenth of a second

    hosts = (*LOCAL_NAMES, *INSTANCE_HOSTS.values(), READER_HOST, *CUSTOM_HOSTS)
    issue(config.tls_dir, (COMMAND, *config.names), server_names=hosts, soon_is_good=True)
