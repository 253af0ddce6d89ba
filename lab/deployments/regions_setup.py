"""Starts the fleets of a global cluster on this machine, as a user would."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from boreal.local.ports import free_ports
from boreal.names import HOST
from boreal.rpc.generated.regions_pb2 import Link
from lab.deployments.command import boreal
from lab.deployments.control_connection import ControlConnection
from lab.deployments.regions import GlobalDeployment
from lab.faults import links
from lab.faults.proxy import Route
from lab.spec.regions_spec import RegionsSpec


@contextmanager
def started(
    directory: Path, spec: RegionsSpec, options: Sequence[str], *, proxy: bool = False
) -> Iterator[GlobalDeployment]:
    """Start a global cluster, and yield it once it is healthy.

    The caller stops the processes in and below `directory`. `options` are those of the primary's
    `boreal up`. With `proxy`, links can have faults.
    """
    primary = _up(directory, spec.primary, options)
    with with_secondaries(directory, spec, primary) as deployment:
        if proxy:
            _behind_proxy(deployment)
            deployment.await_healthy()
        yield deployment


@contextmanager
def with_secondaries(
    directory: Path, spec: RegionsSpec, primary: Path
) -> Iterator[GlobalDeployment]:
    """Start the secondary regions of a running primary, and yield the healthy global cluster."""
    fleets = {spec.primary: primary}
    joining = (f"--secondary-of={primary}", f"--round-trip={round(1000 * spec.round_trip_s)}ms")
    for region, readers in spec.secondaries.items():
        fleets[region] = _up(directory, region, (*joining, f"--readers={readers}"))
    with ControlConnection() as control:
        deployment = GlobalDeployment(directory, fleets, control)
        deployment.await_healthy()
        yield deployment


def directories(directory: Path) -> list[Path]:
    """Return the data directories of the regions in `directory`, including partly started ones."""
    links_to_logs = (each for each in directory.glob("logs/*") if each.is_symlink())
    return [its for each in links_to_logs if (its := directory / each.name).is_dir()]


def _up(directory: Path, region: str, options: Sequence[str]) -> Path:
    fleet = directory / region
    (directory / "logs").mkdir(exist_ok=True)
    (directory / "logs" / region).symlink_to(fleet / "logs")
    (port,) = free_ports(1)
    boreal(fleet, "up", f"--region={region}", f"--port={port}", *options)
    return fleet


def _behind_proxy(deployment: GlobalDeployment) -> None:
    """Start the fault proxy, and route every link between the regions through it."""
    found = [
        (region, each.link)
        for region in deployment.regions
        for each in deployment.regions[region].call(lambda remote: remote.regions.links()).links
    ]
    routes = [
        Route(region, link.region, HOST, port, int(link.address.rpartition(":")[2]))
        for (region, link), port in zip(found, free_ports(len(found)), strict=True)
    ]
    links.begin(deployment.state_dir, routes)
    for (region, link), route in zip(found, routes, strict=True):
        link.address = f"{route.host}:{route.port}"
        _add_link(deployment, region, link)


def _add_link(deployment: GlobalDeployment, region: str, link: Link) -> None:
    deployment.regions[region].call(lambda remote: remote.regions.add_link(link))
