"""The addresses of RDS Proxy's endpoints.

AWS's API tells no port for them, so they differ by host, and clients assume the engine's port.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from boreal.errors import BadUsage

PORT_TAG: Final = "boreal:port"
"""The tag that chooses the port of a local fleet's new proxy or proxy endpoint, instead of the
engine's.
"""


class ProxyAddress(NamedTuple):
    """The address of one proxy endpoint: the host for clients, and where the proxy listens."""

    host: str
    """The host name or address that clients connect to."""
    listen_host: str
    listen_port: int


class ProxyNetwork(Protocol):
    """Provides a deployment's addresses and certificates for RDS proxies. The methods block, and
    raise BadUsage.
    """

    def allocate(
        self, port: int, taken: Collection[ProxyAddress], *, is_chosen: bool
    ) -> ProxyAddress:
        """Choose a free address for a proxy endpoint.

        `port` is the engine's, unless it `is_chosen` by the user with `PORT_TAG`.
        """

    def tls_directory(self, hosts: Collection[str]) -> str:
        """The directory of a server certificate for these hosts; empty in a fleet without TLS."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedPorts:
    """The proxy addresses of a deployment in containers, where a published address or a Service
    leads to each port.

    It implements `ProxyNetwork`.
    """

    hosts: Sequence[str] = ()
    listen_host: str = ""
    ports: range = range(0)
    certificates: str = ""
    """The directory of the proxies' certificate, which already names all `hosts`."""

    def allocate(
        self, port: int, taken: Collection[ProxyAddress], *, is_chosen: bool
    ) -> ProxyAddress:
        """Choose the first published host whose port is not `taken`.

        Raises BadUsage if none is free, or if the user has chosen a port.
        """
        if is_chosen:
            raise BadUsage(f"in containers a proxy cannot have port {port}; leave {PORT_TAG} out")
        if not self.hosts:
            raise BadUsage(
                "this deployment has no addresses for proxy endpoints; start the Compose stack "
                "with BOREAL_ADDRESSES=all (`boreal docs compose-stack`), or give the AWS API "
                "--proxy-hosts and --proxy-ports"
            )
        used = {each.listen_port for each in taken}
        for host, own_port in zip(self.hosts, self.ports, strict=False):
            if own_port not in used:
                return ProxyAddress(host, self.listen_host, own_port)
        raise BadUsage(
            f"this deployment has {len(self.hosts)} addresses for proxy endpoints, and none is "
            "free; delete an endpoint, or give the AWS API more --proxy-hosts and --proxy-ports"
        )

    def tls_directory(self, hosts: Collection[str]) -> str:  # noqa: ARG002
        """Return the directory of the deployment's certificate, which already names all hosts."""
        return self.certificates
