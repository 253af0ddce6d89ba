"""Starts private endpoints that behave as Aurora's do, for `exec`, `serve` and pytest."""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import urlsplit

from boreal.errors import BadUsage, NotNow, ProcessFailed
from boreal.local import init_progress
from boreal.local.allocation import ports_here
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.command_lines import control_plane_runs
from boreal.local.ports import free_ports, is_free
from boreal.local.processes import LocalProcesses
from boreal.model import rehearsal_mark
from boreal.model.login import Login
from boreal.model.rehearsal_mark import RehearsalMark
from boreal.model.replay_lag import check_reader_lag
from boreal.names import ENDPOINTS, EXEC_CLUSTER_VARIABLE, FIRST
from boreal.operations import program_environment
from boreal.operations.application_login import Address, ProxyRoute, own_login
from boreal.system import environment, libraries, private_ports
from boreal.system.credential_faults import CredentialFaults
from boreal.system.syscalls import pidfd_open
from boreal.urls import connection_string
from boreal_launcher import AS_MODULE

NAME: Final = "rehearsal"
"""The name of the log that all private endpoints processes of a fleet share."""
_START_S: Final = 120.0
_STOP_S: Final = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Rehearsal:
    """The options for private endpoints, which imitate Aurora's behaviour during a failover."""

    stale_dns_s: float = 5.0
    """How long the writer endpoint leads to a former writer that has become a reader."""
    silent: bool = False
    """Whether the sessions of a lost writer get no further packet."""
    reader_lag_s: float = 0.0
    """How far the cluster's readers stay behind while the endpoints run."""
    addresses: bool = False
    """Whether clients get loopback addresses instead of AWS's host names."""
    handover: bool = True
    """Whether clients' sockets are handed to the server. Otherwise connections are relayed, as on
    Kubernetes.
    """
    metrics_port: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class PrivateEndpoints:
    """The URLs and the process of running private endpoints. Their host names resolve only in a
    process with these `variables`.
    """

    url: str = field(repr=False)
    reader_url: str = field(repr=False)
    variables: Mapping[str, str] = field(repr=False)
    pid: int
    cluster_uid: str


def _command_line(config: ClusterConfig, rehearsal: Rehearsal, *options: str) -> tuple[str, ...]:
    fleet = config.fleet
    return (
        *AS_MODULE,
        "control_plane.endpoints.rehearsal",
        "--insecure" if fleet.insecure else f"--tls-dir={fleet.tls_dir / ENDPOINTS}",
        *(f"--control={config.control_address}", f"--cluster={config.name or FIRST}"),
        f"--stale-dns={rehearsal.stale_dns_s}",
        *(("--silent",) if rehearsal.silent else ()),
        *((f"--reader-lag={rehearsal.reader_lag_s}",) if rehearsal.reader_lag_s else ()),
        *(() if rehearsal.handover else ("--no-handover",)),
        *((f"--metrics-port={rehearsal.metrics_port}",) if rehearsal.metrics_port else ()),
        *options,
    )


def start(config: ClusterConfig, rehearsal: Rehearsal) -> PrivateEndpoints:
    """Start private endpoints that last as long as this process, also across an exec. Raises
    BorealError.
    """
    where = where_option(config.fleet.directory)
    if not control_plane_runs(config):
        raise BadUsage(config.down_message)
    if init_progress.is_pending(config.fleet.directory):
        raise NotNow(f"the init scripts have not finished; `boreal up{where}` runs them")
    check_reader_lag(rehearsal.reader_lag_s)
    if rehearsal.reader_lag_s and len(config.compute) < (1 if config.secondary else 2):
        add = f"boreal add-reader{where_option(config.data_dir)}"
        raise BadUsage(f"the cluster has no reader that could lag; `{add}` adds one")
    hosts = config.hosts

    def is_unused(port: int) -> bool:
        return all(is_free(port, host) for host in hosts.every)

    (port,) = free_ports(1, avoid={rehearsal.metrics_port, *ports_here(config)}, free=is_unused)
    report = _spawn(config, _command_line(config, rehearsal, f"--port={port}"))
    writer, reader = report["writer"], report["reader"]
    variables = {}
    if rehearsal.addresses:
        writer, reader = hosts.writer, hosts.reader
        private_ports.record(
            CredentialFaults.of_cluster(config.data_dir).directory, port, is_unused
        )
    else:
        variables = _resolver_variables(config, int(report["dns_port"]))
    url, reader_url = (_url(config, (host, port), own_login(config)) for host in (writer, reader))
    variables |= {"DATABASE_URL": url, "DATABASE_READER_URL": reader_url}
    return PrivateEndpoints(
        url=url,
        reader_url=reader_url,
        variables=variables,
        pid=int(report["pid"]),
        cluster_uid=report["uid"],
    )


@contextmanager
def application_environment(
    config: ClusterConfig,
    endpoints: PrivateEndpoints,
    login: Login,
    proxy: ProxyRoute | None = None,
) -> Iterator[dict[str, str]]:
    """Yield the whole environment for a program that uses the endpoints, or else the `proxy`."""
    writer, reader = _address(endpoints.url), _address(endpoints.reader_url)
    if proxy:
        writer, reader, login = proxy.writer, proxy.reader or reader, proxy.login
    variables = {
        **endpoints.variables,
        "DATABASE_URL": _url(config, writer, login),
        "DATABASE_READER_URL": _url(config, reader, login),
        "DATABASE_READER_HOST": reader[0],
        "DATABASE_READER_PORT": str(reader[1]),
        "DATABASE_CA_FILE": "" if config.fleet.insecure else str(config.fleet.authority),
        "BOREAL_DATA_DIR": str(config.fleet.directory),
        EXEC_CLUSTER_VARIABLE: config.name,
    }
    authority, api = config.fleet.authority, program_environment.api_variables(config)
    url = variables["DATABASE_URL"]
    with program_environment.overrides(url=url, authority=authority, api=api) as overrides:
        yield environment.for_client(overrides | variables, authority)


def mark_of(config: ClusterConfig, endpoints: PrivateEndpoints) -> dict[str, str]:
    """The variable with which the AWS API tells a program the addresses of its endpoints."""
    host, port = _address(endpoints.url)
    mark = RehearsalMark(
        uid=endpoints.cluster_uid, port=port, addresses=host == config.hosts.writer
    )
    return {rehearsal_mark.VARIABLE: str(mark)}


def _address(url: str) -> Address:
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or 0


def _url(config: ClusterConfig, at: Address, login: Login) -> str:
    # The program runs beside the fleet, so it has the fleet's files also in a container.
    authority = None if config.fleet.insecure else config.fleet.authority
    return connection_string(
        config.engine,
        *at,
        login.password,
        user=login.user,
        database=login.database,
        authority=authority,
    )


@contextmanager
def private_endpoints(config: ClusterConfig, rehearsal: Rehearsal) -> Iterator[PrivateEndpoints]:
    """Run private endpoints until the context exits."""
    endpoints = start(config, rehearsal)
    with _stopping(endpoints.pid):
        yield endpoints


@contextmanager
def serving_at(config: ClusterConfig, rehearsal: Rehearsal, host: str, port: int) -> Iterator[None]:
    """Serve a private writer endpoint at `port`, and the reader endpoint at the next, until the
    context exits. Raises ProcessFailed.
    """
    where = (f"--host={host}", f"--port={port}", f"--reader-port={port + 1}")
    with _stopping(int(_spawn(config, _command_line(config, rehearsal, *where))["pid"])):
        yield


@contextmanager
def _stopping(pid: int) -> Iterator[None]:
    """When the context exits, end a process that is not a child, and wait for that."""
    process = pidfd_open(pid)
    try:
        yield
    finally:
        for number in (signal.SIGTERM, signal.SIGKILL):
            if not select.select([process], [], [], 0)[0]:
                with suppress(ProcessLookupError):  # it has just ended
                    os.kill(pid, number)
                select.select([process], [], [], _STOP_S)
        os.close(process)


def _spawn(config: ClusterConfig, command: tuple[str, ...]) -> dict[str, str]:
    """Start the private endpoints' process, and return the JSON report that it prints once it
    serves.
    """
    log_path = LocalProcesses(config.fleet.directory).log_path(NAME)
    with (
        log_path.open("ab") as log,
        subprocess.Popen(
            (*command, f"--owner={os.getpid()}"),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment.for_process(NAME),
            cwd="/",
            start_new_session=True,  # after Ctrl-C, the application may still need its database
        ) as process,
    ):
        output = process.stdout
        line = output.readline() if output and select.select([output], [], [], _START_S)[0] else b""
    report: dict[str, str] = json.loads(line or b"{}")
    if "pid" not in report:
        reason = report.get("error", f"{log_path} says why")
        raise ProcessFailed(f"the private endpoints did not start: {reason}")
    return report


def _resolver_variables(config: ClusterConfig, dns_port: int) -> dict[str, str]:
    """The environment variables that make a program resolve host names through the private
    endpoints' DNS.

    The resolver library is copied, because LD_PRELOAD cannot name a path with a space in it.
    """
    library = libraries.install("boreal_resolver", config.fleet.engine_dir)
    return {
        "LD_PRELOAD": f"{library} {os.environ.get('LD_PRELOAD', '')}".strip(),
        "BOREAL_DNS_PORT": str(dns_port),
        # A dynamically linked Go program would otherwise ask the machine's resolver itself.
        "GODEBUG": f"{os.environ.get('GODEBUG', '')},netdns=cgo".lstrip(","),
    }
