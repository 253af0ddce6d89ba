"""How clients on other machines, or outside its container, reach a local fleet.

Only the endpoints and the AWS API are exposed. All other ports stay on loopback.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Final

from boreal.errors import BadUsage
from boreal.names import HOST, INSTANCE_NAMES, MAX_INSTANCES
from boreal.system.port_range import parse_port_range

EVERY_INTERFACE: Final = "0.0.0.0"  # noqa: S104 - only on request
_HOST_NAME: Final = re.compile(r"[a-z0-9_][a-z0-9_-]{0,62}(\.[a-z0-9_-]{1,63}){0,16}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Exposure:
    """The addresses and ports at which a local fleet serves clients; by default, loopback only.

    Raises BadUsage for an invalid field.
    """

    listen_host: str = HOST
    advertised_host: str = ""
    """The host name in the AWS API's answers and in certificates; empty for the loopback
    address.
    """
    instance_ports: str = ""
    """The range of ports, as FIRST-LAST, for the first cluster's instance endpoints."""

    def __post_init__(self) -> None:
        self.ports_by_instance()
        if self.listen_host not in {HOST, EVERY_INTERFACE}:
            raise BadUsage(f"--host is {HOST} or {EVERY_INTERFACE}, not {self.listen_host[:80]!r}")
        if self.advertised_host and not _HOST_NAME.fullmatch(self.advertised_host):
            raise BadUsage(
                "--advertise is a lowercase host name or an IPv4 address, without a port, not "
                f"{self.advertised_host[:80]!r}"
            )

    @property
    def is_external(self) -> bool:
        """Whether the fleet listens on more than the loopback interface."""
        return self.listen_host != HOST

    def ports_by_instance(self) -> dict[str, int]:
        """The exposed port of each instance, by name. Raises BadUsage if `instance_ports` is no
        valid range.
        """
        ports = parse_port_range(self.instance_ports, "--instance-ports", MAX_INSTANCES)
        return dict(zip(INSTANCE_NAMES, ports, strict=False))

    def external_addresses(self) -> list[str]:
        """Where the endpoints listen besides loopback.

        A wildcard socket would conflict with their sockets at the addresses of
        `boreal.model.loopback`.
        """
        if not self.is_external:
            return []
        import socket  # `boreal dsn` needs neither

        import psutil

        found = (each for interface in psutil.net_if_addrs().values() for each in interface)
        addresses = {each.address for each in found if each.family == socket.AF_INET}
        return sorted(each for each in addresses if not IPv4Address(each).is_loopback)
