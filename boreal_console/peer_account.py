"""Finds the account of this machine that holds the other end of a TCP connection."""

from __future__ import annotations

import struct
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import Final

Address = tuple[str, int]
_TABLES: Final = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
_READINGS: Final = 2
"""A table that changes while it is read can leave out a socket."""


def peer_account(client: Address, server: Address) -> int | None:
    """Return the user id that owns the client's socket, from the kernel's tables (proc(5)).

    It is None if the client is on another machine, or has closed its socket.
    """
    wanted = [(_unmapped(ip_address(host.partition("%")[0])), at) for host, at in (client, server)]
    port = f":{client[1]:04X} "
    for table in filter(Path.exists, _TABLES * _READINGS):
        for row in (each for each in table.read_text().splitlines() if port in each):
            _, local, remote, _, _, _, _, user_id, _, inode, *_ = row.split()
            # A closed socket has no inode, and is listed as root's.
            if inode != "0" and [_parse(local), _parse(remote)] == wanted:
                return int(user_id)
    return None


def _parse(text: str) -> tuple[IPv4Address | IPv6Address, int]:
    """Parse an address of the tables, which is in 32-bit words of the machine's byte order."""
    host, port = text.split(":")
    words = (struct.pack("=I", int(host[at : at + 8], 16)) for at in range(0, len(host), 8))
    return _unmapped(ip_address(b"".join(words))), int(port, 16)


def _unmapped(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
