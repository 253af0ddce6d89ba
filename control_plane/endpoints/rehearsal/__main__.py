"""`python -m control_plane.endpoints.rehearsal`: endpoints that fail over as Aurora's do."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import ssl
import sys
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import click
import uvloop
from grpc import aio

from boreal.client.catalog import CatalogClient
from boreal.client.reader_lag import lagging
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BadUsage, BorealError, Unreachable
from boreal.names import ENVIRONMENT_PREFIX, FIRST, HOST
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import open_channel
from boreal.rpc.generated.catalog_pb2 import CatalogListing
from boreal.rpc.options import identity_options, take_identity
from boreal.system.files import allow_open_files
from boreal.system.syscalls import pidfd_open
from control_plane.endpoints.clone_endpoints import CatalogWatcher, ClusterEndpoints
from control_plane.endpoints.listeners import Addresses
from control_plane.endpoints.rehearsal import switchovers
from control_plane.endpoints.rehearsal.dns_server import DnsServer
from control_plane.endpoints.rehearsal.service import Behaviour, RehearsalEndpoints
from control_plane.endpoints.router import Limits
from control_plane.endpoints.routing_watch import open_control_channel

_CONTROL_TIMEOUT_S: Final = 30.0
_RETRY_S: Final = 0.2

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Options:
    """Where the process finds its cluster, and where it serves."""

    control: str
    cluster: str
    host: str
    port: int
    reader_port: int | None
    metrics_port: int | None
    reader_lag_s: float
    owner: int | None
    """A pidfd of the process whose exit ends this one; None if there is none."""


async def _serve(options: _Options, behaviour: Behaviour, tls: ssl.SSLContext | None) -> None:
    loop = asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        channel = await stack.enter_async_context(open_control_channel(options.control))
        listing = await _first_listing(channel, options.cluster)
        new_cluster = partial(
            ClusterEndpoints, channel=channel, limits=Limits(), tls=tls, gate=None
        )
        cluster = new_cluster(options.cluster)
        cluster.update(listing.entries[0])
        if options.reader_lag_s:
            await stack.enter_async_context(
                lagging(CatalogClient(channel), open_channel, options.cluster, options.reader_lag_s)
            )
        endpoints = RehearsalEndpoints(cluster, listing.region, behaviour)
        dns_port = 0
        if options.reader_port is None:
            stack.enter_context(endpoints.bound(endpoints.by_address(options.port)))
            server = DnsServer(lambda: endpoints.zone)
            transport, _ = await loop.create_datagram_endpoint(lambda: server, (HOST, 0))
            dns_port = stack.enter_context(closing(transport)).get_extra_info("sockname")[1]
        else:
            both = endpoints.by_port(options.host, options.port, options.reader_port)
            stack.enter_context(endpoints.bound(both))
        await stack.enter_async_context(
            served(
                options.host,
                options.metrics_port,
                endpoints.metrics,
                about={
                    "component": "endpoints",
                    "name": "rehearsal",
                    "pid": str(os.getpid()),
                    "port": str(options.port),
                },
                ready=endpoints.routed.is_set,
            )
        )
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, cluster.router.stop)
        # The lab sends this, to close connections while they are idle.
        loop.add_signal_handler(signal.SIGUSR1, cluster.router.tracked.end_writers, "SIGUSR1")
        if options.owner is not None:
            stack.enter_context(closing(await switchovers.serve(channel, endpoints.switch_over)))
            loop.add_reader(options.owner, cluster.router.stop)
        at = Addresses(host=options.host, port=options.port, reader_port=0)
        catalog = CatalogWatcher(channel, cluster, at, new_cluster, others=False)
        async with TaskGroup() as tasks:
            watching = tasks.create_task(catalog.run())
            announcing = tasks.create_task(_announce(endpoints, dns_port))
            await endpoints.run()
            watching.cancel()
            announcing.cancel()


async def _first_listing(channel: aio.Channel, cluster: str) -> CatalogListing:
    """Fetch a listing with the cluster's entry, retrying while the control plane is down.

    Raises Unreachable after a timeout, and BadUsage if there is no such cluster.
    """
    clock = asyncio.get_running_loop().time
    deadline = clock() + stretched_s(_CONTROL_TIMEOUT_S)
    while True:
        try:
            listing = await CatalogClient(channel).listing(cluster)
        except Unreachable:
            if clock() > deadline:
                raise
            await asyncio.sleep(_RETRY_S)
            continue
        if not listing.entries or listing.entries[0].spec.snapshot:
            raise BadUsage(f"there is no cluster {cluster}; `boreal clusters` lists them")
        return listing


async def _announce(endpoints: RehearsalEndpoints, dns_port: int) -> None:
    await endpoints.routed.wait()
    zone = endpoints.zone
    _log.info("endpoints serve")
    _report(
        pid=os.getpid(),
        uid=zone.spec.uid,
        dns_port=dns_port,
        writer=zone.writer,
        reader=zone.reader,
    )


def _report(**fields: object) -> None:
    """Print the one JSON line on standard output that `boreal.operations.rehearsal` reads."""
    click.echo(json.dumps(fields))


_PORT = click.IntRange(1, 65535)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--control", required=True, metavar="HOST:PORT", help="The control plane's address.")
@click.option("--cluster", default=FIRST, show_default=True, help="The cluster to serve.")
@click.option("--port", required=True, type=_PORT, help="The writer endpoint's port.")
@click.option(
    "--reader-port",
    type=_PORT,
    help="The reader endpoint's port. Without it, every endpoint has --port, a loopback address "
    "and a DNS name.",
)
@click.option("--host", default=HOST, show_default=True, help="The address of those two ports.")
@click.option(
    "--stale-dns",
    default=5.0,
    show_default=True,
    type=click.FloatRange(0),
    metavar="SECONDS",
    help="How long the writer endpoint leads to a former writer that has become a reader.",
)
@click.option("--silent", is_flag=True, help="Send a lost writer's sessions no further packet.")
@click.option(
    "--reader-lag",
    default=0.0,
    metavar="SECONDS",
    help="Keep the cluster's readers this far behind, until this process ends.",
)
@click.option("--no-handover", is_flag=True, help="Relay all connections through this process.")
@click.option("--metrics-port", type=_PORT, help="The HTTP port of /metrics and /ready.")
@click.option(
    "--owner",
    type=click.IntRange(1),
    metavar="PID",
    help="Continue in the background, and end when this process does.",
)
@identity_options
def main(
    control: str,
    cluster: str,
    host: str,
    port: int,
    reader_port: int | None,
    stale_dns: float,
    silent: bool,
    reader_lag: float,
    no_handover: bool,
    metrics_port: int | None,
    owner: int | None,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Run endpoints of one cluster that behave as Aurora's do in a failover."""
    # The owner may become a program that waits for all its children, so this must not be one.
    if owner and os.fork():
        os._exit(0)
    logs.start("rehearsal")
    allow_open_files()
    behaviour = Behaviour(stale_dns_s=stale_dns, silent=silent, handover=not no_handover)
    try:
        options = _Options(
            control=control,
            cluster=cluster,
            host=host,
            port=port,
            reader_port=reader_port,
            metrics_port=metrics_port,
            reader_lag_s=reader_lag,
            owner=pidfd_open(owner) if owner else None,
        )
        identity = take_identity(tls_dir, insecure=insecure)
        uvloop.run(_serve(options, behaviour, identity.public_context() if identity else None))
    except ProcessLookupError:
        _log.info("the owner has ended already")
    except BorealError as error:
        _log.error("endpoints cannot run", code=error.code, why=error.message)
        _report(error=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
