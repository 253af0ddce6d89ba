"""Invitation files, which link regions on different machines, and the address that they name."""

from __future__ import annotations

import ipaddress
import re
import socket
from pathlib import Path
from typing import Final

from google.protobuf import json_format

from boreal.client.control import Place
from boreal.errors import BadUsage
from boreal.local import cluster, ports, regions
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.model.regions import check_region
from boreal.operations.printable import printable
from boreal.operations.regions import links
from boreal.operations.reporter import Reporter
from boreal.rpc.generated.regions_pb2 import Link
from boreal.system import user_text

_LARGEST_BYTES: Final = 65_536
_ADDRESS: Final = re.compile(r"([A-Za-z0-9_.-]{1,253}):([0-9]{1,5})")


def read(path: Path) -> Link:
    """Read the invitation in a file. Raises BadUsage if it holds none."""
    text = user_text.read(path, _LARGEST_BYTES, strict=False)
    try:
        link = json_format.Parse(text, Link())
        problem = "" if link.fleet and link.address and link.authority else "it is incomplete"
    except json_format.ParseError as error:
        problem = printable(str(error)[:120])
    if problem:
        raise BadUsage(f"{path} is not what `boreal global invite` prints: {problem}")
    check_region(link.region)
    return link


def to_text(link: Link) -> str:
    """The content of an invitation file."""
    return json_format.MessageToJson(link, preserving_proto_field_name=True)


async def make(place: Place, address: str | None, listen: str | None, reporter: Reporter) -> Link:
    """Return the invitation with which another region can link to this one.

    With an `address`, a local fleet's replication port moves to that address.
    """
    links.check_running(place)
    if listen and not address:
        raise BadUsage("--listen needs --address, at which the other regions reach that port")
    if not isinstance(place, ClusterConfig):
        if address:
            raise BadUsage(
                "with --control the address is the replicator's --region-address; leave it out"
            )
        return await links.invite(place)
    links.check_secure(place)
    if address:
        return await _move_port(place, address, listen, reporter)
    link = await links.invite(place)
    if _is_loopback(link.address):
        reporter.notice(
            f"only this machine reaches {link.address}; for another one, add --address HOST:PORT"
        )
    return link


async def _move_port(
    before: ClusterConfig, address: str, listen: str | None, reporter: Reporter
) -> Link:
    _split(address, "--address")
    host, port = _split(listen or address, "--listen")
    _check_bindable(before, host, port)
    wanted = host, port, address
    config = cluster.load(before.fleet.directory)
    has_moved = (
        config.fleet.region_host,
        config.fleet.region_port,
        config.fleet.region_address,
    ) != wanted
    link = await links.move_port(config, *wanted)
    linked = regions.linked_fleets(config.fleet.directory)
    for region in config.fleet.links if has_moved else ():
        if region in linked and control_plane_runs(linked[region]):
            await links.accept(linked[region], link, None)
        else:
            reporter.notice(f"{region} has the former address; link it with this invitation again")
    return link


def _split(address: str, option: str) -> tuple[str, int]:
    found = _ADDRESS.fullmatch(address)
    if not found or not 0 < int(found[2]) <= ports.HIGHEST_PORT:
        raise BadUsage(f"{option} is HOST:PORT, such as 10.0.0.5:7400, not {address[:80]!r}")
    if option == "--address" and found[1] == "0.0.0.0":  # noqa: S104 - it is refused
        raise BadUsage(
            "--address is the address that other regions connect to; give 0.0.0.0 to --listen "
            "instead"
        )
    return found[1], int(found[2])


def _check_bindable(config: ClusterConfig, host: str, port: int) -> None:
    with socket.socket() as probe:
        try:
            probe.bind((host, 0))
        except OSError:
            raise BadUsage(
                f"{host} is not an address of this machine. If a router or a proxy forwards it "
                f"here, add --listen 0.0.0.0:{port}"
            ) from None
    is_own = port == config.fleet.region_port and config.fleet.links
    if not is_own and not ports.is_free(port, host):
        raise BadUsage(f"cannot listen on {host}:{port}: it is taken or privileged; choose another")


def _is_loopback(address: str) -> bool:
    host = address.rpartition(":")[0]
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
