"""Which URLs and addresses subscribers may have.

Loopback and private addresses are allowed: that is where a local subscriber is. Link-local ones are
not, because a cloud machine serves its credentials there.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from aiohttp import AddrInfoType
from yarl import URL

from aws_api.sns.model import invalid

_PROTOCOLS: Final = ("http", "https")
_MAX_CHARACTERS: Final = 2048
_EC2_METADATA: Final = IPv6Address("fd00:ec2::254")
_REFUSED: Final = "link-local, multicast and instance metadata addresses are refused"


def check(protocol: str, endpoint: str) -> None:
    """Raise AwsError unless a subscription may have this protocol and endpoint URL."""
    if protocol not in _PROTOCOLS:
        raise invalid(
            f"Protocol: Boreal delivers by http, https and sqs only, not by {protocol[:40]}"
        )
    if not endpoint.startswith(f"{protocol}://"):
        raise invalid("Endpoint must match the specified protocol")
    host = None
    if len(endpoint) <= _MAX_CHARACTERS and endpoint.isprintable() and " " not in endpoint:
        with suppress(ValueError):
            host = URL(endpoint).raw_host
    if not host:
        raise invalid(f"Endpoint must be a URL of at most {_MAX_CHARACTERS} characters")
    if is_refused(host):
        raise invalid(f"Endpoint: {_REFUSED}")


def is_refused(host: str) -> bool:
    """Whether a host is an address that subscribers may not have, such as a link-local one.

    Host names are judged by `open_socket`, once they are resolved.
    """
    address: IPv4Address | IPv6Address
    try:
        address = ip_address(host.partition("%")[0] if ":" in host else socket.inet_aton(host))
    except ValueError, OSError:
        return False
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    return address.is_link_local or address.is_multicast or address == _EC2_METADATA


def open_socket(resolved: AddrInfoType) -> socket.socket:
    """Create a socket for aiohttp, or raise PermissionError if the resolved address is refused."""
    family, kind, protocol, _, address = resolved
    if is_refused(str(address[0])):
        raise PermissionError(0, _REFUSED)
    return socket.socket(family, kind, protocol)


def masked(endpoint: str) -> str:
    """The URL as responses show it: without its password."""
    url = URL(endpoint)
    return str(url.with_password("****")) if url.password else endpoint
