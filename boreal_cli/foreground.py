"""`boreal serve`: a local fleet that lives as long as this process, with a health check."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import click

from boreal.client.control import connect
from boreal.concurrency import locks
from boreal.errors import BadUsage, BorealError, ProcessFailed
from boreal.local import aws, cluster, init_progress, ports
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.data_dir import has_cluster, prepared
from boreal.local.exposure import Exposure
from boreal.local.process_record import ProcessState, look
from boreal.local.processes import LocalProcesses
from boreal.names import ENDPOINTS
from boreal.observability.metrics import served
from boreal.operations.interrupt import interrupt_on_termination
from boreal.operations.lifecycle import bring_up, take_down
from boreal.operations.regions.membership import is_secondary
from boreal.operations.rehearsal import Rehearsal, serving_at
from boreal.operations.up_options import UpOptions
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.urls import connection_string
from boreal_cli import init_scripts
from boreal_cli.listen_options import ListenOptions
from boreal_cli.summary import Terminal
from boreal_cli.wait import serving
from boreal_launcher import AS_MODULE

_CHECK_S: Final = 1.0
_CHECK_TIMEOUT_S: Final = 5.0


def run(options: UpOptions, at: ListenOptions, rehearsal: Rehearsal) -> None:
    """Start the fleet, serve until SIGINT, SIGTERM or SIGHUP, and stop it. Raises BorealError."""
    data_dir, terminal = options.data_dir, Terminal()
    interrupt_on_termination()
    # Process records cannot show a fleet in another container that has the same volume.
    only_one = locks.held(
        data_dir / "run" / "serve.lock",
        within_s=0,
        otherwise=lambda _: BadUsage(f"another `boreal serve` uses {data_dir}; stop that first"),
    )
    with prepared(data_dir), only_one:
        _check_stopped(data_dir)
        options = replace(options, reserved_ports=_checked_ports(options, at))
        try:
            config = bring_up(options, terminal)
            try:
                init_scripts.run_remaining(config, terminal)
                summary = _summary(config, options.aws_port, at.rehearsal_port)
            except ProcessFailed as error:  # it keeps running, so that the user can look
                summary = f"\nBoreal is not ready: {error.message}"
            with ExitStack() as stack:
                if at.rehearsal_port and not init_progress.is_pending(data_dir):
                    stack.enter_context(serving_at(config, rehearsal, at.host, at.rehearsal_port))
                asyncio.run(_serve(config, at, summary))
        finally:
            take_down(data_dir, terminal)
            if has_cluster(data_dir):  # a later `boreal up` must not serve other machines
                with cluster.editing(data_dir) as stopped:
                    stopped.with_fleet(exposure=Exposure()).save()


def _check_stopped(data_dir: Path) -> None:
    processes = LocalProcesses(data_dir)
    if any(processes.status(name).alive for name in processes.names()):
        where = where_option(data_dir)
        raise BadUsage(f"the cluster runs in the background; stop it with `boreal down{where}`")


def _checked_ports(options: UpOptions, at: ListenOptions) -> tuple[int, ...]:
    """The ports that the user named, except the first cluster's endpoints'. Raises BadUsage if one
    is taken or named twice.
    """
    wanted = {"aws": options.aws_port, "health": at.health_port, "console": at.console_port}
    for name, port in wanted.items():
        if port and ([*wanted.values()].count(port) > 1 or not ports.is_free(port, at.host)):
            raise BadUsage(f"port {port} is taken; choose another --{name}-port")
    writer = options.postgres_port or cluster.POSTGRES_PORT
    taken = {*wanted.values(), writer, writer + 1}
    ranges = {
        "other --instance-ports": (options.exposure or Exposure()).ports_by_instance().values(),
        "another --rehearsal-port": (at.rehearsal_port, at.rehearsal_port + 1)
        if at.rehearsal_port
        else (),
    }
    for remedy, its_ports in ranges.items():
        for port in its_ports:
            if port in taken or not ports.is_free(port, at.host):
                raise BadUsage(f"port {port} is taken; choose {remedy}")
            taken.add(port)
    return tuple(port for port in taken - {writer, writer + 1} if port)


def _summary(config: ClusterConfig, aws_port: int | None, rehearsal_port: int | None) -> str:
    """The message that says where the ready fleet listens.

    It has no secrets, because a container's output is kept in logs.
    """
    host, where = config.advertised_host, where_option(config.data_dir)
    rehearsal = ""
    if rehearsal_port:
        url = connection_string(config.engine, host, rehearsal_port)
        rehearsal = f"  rehearsal  {url}, which fails over as Aurora's endpoint does\n"
    return (
        "\nBoreal is ready.\n"
        f"  writer   {connection_string(config.engine, host, config.postgres_port)}\n"
        f"  readers  {connection_string(config.engine, host, config.reader_port)}\n"
        f"  AWS API  http://{host}:{aws_port}\n"
        f"  secrets  boreal dsn{where}; boreal aws-env{where}\n"
        f"{rehearsal}"
    )


async def _serve(config: ClusterConfig, at: ListenOptions, summary: str) -> None:
    stopping, ready = asyncio.Event(), not init_progress.is_pending(config.data_dir)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            asyncio.get_running_loop().add_signal_handler(number, stopping.set)
    about = {"component": "serve", "name": "serve"}
    async with (
        served(at.host, at.health_port, list, about=about, ready=lambda: ready),
        _console(config.data_dir, at),
    ):
        click.echo(summary)
        while not stopping.is_set():
            ready = await _is_ready(config.data_dir)
            with suppress(TimeoutError):
                await asyncio.wait_for(stopping.wait(), _CHECK_S)


async def _is_ready(data_dir: Path) -> bool:
    """Whether the services run, and the first cluster has the writer that it should have."""
    if init_progress.is_pending(data_dir):
        return False
    if any(
        look(data_dir, name).state is not ProcessState.RUNNING for name in (ENDPOINTS, aws.NAME)
    ):
        return False
    try:
        # Loaded each time, because `boreal up` may move the control plane's port.
        async with asyncio.timeout(_CHECK_TIMEOUT_S), connect(cluster.load(data_dir)) as control:
            status = await control.cluster_status()
            if serving(status)[0]:
                return not any(
                    each.status.instance == status.writer and each.status.cut_off
                    for each in status.instances
                )
            entry = await control.catalog.get("")
    except BorealError, TimeoutError:
        return False
    return entry.spec.power != ClusterSpec.RUNNING or is_secondary(entry)


@asynccontextmanager
async def _console(data_dir: Path, at: ListenOptions) -> AsyncIterator[None]:
    """Run the web console as a child process during the block, if it has a port.

    The console prints its own errors. Its end is no reason to stop the databases.
    """
    if at.console_port is None:
        yield
        return
    process = await asyncio.create_subprocess_exec(
        *(*AS_MODULE, "boreal_cli.main", "console", "--no-open"),
        *(f"--data-dir={data_dir}", f"--host={at.host}", f"--port={at.console_port}"),
        stdin=asyncio.subprocess.DEVNULL,
    )
    try:
        yield
    finally:
        with suppress(ProcessLookupError):  # it has exited
            process.kill()  # it keeps no state
        await process.wait()
