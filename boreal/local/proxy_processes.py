"""The processes of a local fleet's RDS proxies. Each is named by its proxy's id."""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import psutil

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.concurrency.waiting import wait_until
from boreal.local import allocation, aws, cluster, proxy_list
from boreal.local.ports import free_ports
from boreal.local.processes import LocalProcesses
from boreal.local.proxy_list import ProxyList
from boreal.model.proxy_runtime import ProxySummary
from boreal.names import is_proxy
from boreal_launcher import AS_MODULE

_LISTENS_S: Final = 20.0
_STOP_S: Final = 3.0


def _command_line(proxy_id: str) -> tuple[str, ...]:
    """The command that starts a proxy in the fleet's directory. Its socket is in `aws`, which only
    the owner can enter.
    """
    return *AS_MODULE, "db_proxy", f"{aws.NAME}/{proxy_id}.sock"


def restart(fleet: Path, proxy_id: str) -> int:
    """Restart a proxy's process; return its pid once the AWS API has made it listen for clients."""
    processes = LocalProcesses(fleet)
    pid = processes.restart(proxy_id, _command_line(proxy_id))

    def listens() -> bool:
        try:
            return bool(psutil.Process(pid).net_connections("tcp"))
        except psutil.NoSuchProcess:
            raise processes.failure(proxy_id, "ended") from None

    _wait(processes, proxy_id, listens)
    return pid


def _wait[T](processes: LocalProcesses, proxy_id: str, attempt: Callable[[], T | None]) -> T:
    return wait_until(
        attempt,
        timeout_s=stretched_s(_LISTENS_S),
        otherwise=lambda: processes.failure(proxy_id, "does not listen"),
        poll_s=0.05,
    )


class DetachedProxies:
    """Runs RDS proxies as detached local processes, which outlive the AWS API. `boreal down` stops
    them.

    It implements `ProxyRuntime`.
    """

    def __init__(self, fleet: Path) -> None:
        self._fleet = fleet
        self._processes = LocalProcesses(fleet)
        self._metrics_port: int | None = None

    def started(self) -> list[str]:
        """The ids of the proxies whose processes were started and not stopped."""
        return list(filter(is_proxy, self._processes.names()))

    def connect(self, proxy_id: str) -> socket.socket:
        """Start a proxy's process unless it runs, and return a connection to its control socket."""
        self._processes.start(proxy_id, _command_line(proxy_id))
        return _wait(self._processes, proxy_id, lambda: self._try_connect(proxy_id))

    def _try_connect(self, proxy_id: str) -> socket.socket | None:
        if not self._processes.status(proxy_id).alive:
            raise self._processes.failure(proxy_id, "ended")
        with (
            aws.socket_path(self._fleet, f"{proxy_id}.sock") as path,
            socket.socket(socket.AF_UNIX) as sock,
        ):
            sock.setblocking(False)
            return None if sock.connect_ex(path) else sock.dup()

    def stop(self, proxy_id: str) -> None:
        """Stop a proxy's process and delete its files, since no other proxy gets its id."""
        self._processes.stop(proxy_id, timeout_s=_STOP_S)
        for directory in (aws.NAME, "logs", "run"):
            for file in (self._fleet / directory).glob(f"{proxy_id}.*"):
                file.unlink(missing_ok=True)

    def publish(self, proxies: Sequence[ProxySummary], *, has_metrics: bool) -> int | None:
        """Store the list of proxies for other commands and Prometheus; return the port for their
        metrics.

        There is a port only while there are metrics.
        """
        if not (has_metrics or proxy_list.read(self._fleet).metrics_port):
            return None
        with cluster.editing(self._fleet) as config:
            port = self._metrics_port or free_ports(1, avoid=allocation.ports_here(config))[0]
            self._metrics_port = port if has_metrics else None
            proxy_list.write(self._fleet, ProxyList(proxies, self._metrics_port))
            config.write_metrics_targets()
        return self._metrics_port
