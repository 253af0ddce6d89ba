"""Runs a container's service for the lab, and injects its faults. boreal.system.takeover starts it.

Its arguments are those of the service's interpreter. It answers each line of JSON in the FIFO
`requests` with one in `replies`. When `requests` is closed or deleted, also because the lab was
killed, it stops the service and replaces itself by the original command.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import psutil

from boreal.errors import BadUsage, BorealError
from boreal.names import is_storage_node
from boreal.system import libraries, takeover
from boreal.system.files import allow_open_files
from boreal_launcher import AS_MODULE
from lab.deployments.server_crashes import CrashLog
from lab.faults import bits, network, signals, slow_process
from lab.faults.clock import PRELOAD, WallClock
from lab.faults.egress_proxy import EgressProxy
from lab.faults.journal import UndoAction
from lab.faults.supervised_service import SupervisedService, adopting_orphans
from lab.spec.faults_spec import DISK_FAULTS, INSTANCE_FAULTS, Action, FaultKind

_POLL_S: Final = 0.2
_READ_BYTES: Final = 64 * 1024


class Supervisor:
    """Runs a container's service, and carries out the lab's requests for faults and checks.

    Its public methods are the requests; their arguments and results are JSON values.
    """

    def __init__(self, command: Sequence[str], directory: Path) -> None:
        self._command, self._directory = command, directory
        self._name = ""
        self._disk_fault = directory / "disk-fault"
        self._proxy: EgressProxy | None = None
        self._slowing = ExitStack()
        self._crash_log = CrashLog()
        self.service = SupervisedService(command, os.environ)

    def addresses(self) -> list[str]:
        """The container's IP addresses."""
        return [
            address.address
            for interface, addresses in psutil.net_if_addrs().items()
            for address in addresses
            if interface != "lo" and address.family in (socket.AF_INET, socket.AF_INET6)
        ]

    def start(self, name: str, arguments: Sequence[str], peers: Mapping[str, str]) -> None:
        """Start the container's stopped service, with further command-line `arguments`.

        If `peers` (process names by IP address) is given, it connects through the fault proxy.
        """
        self._name = name
        preloaded, variables = list[Path](), dict[str, str]()
        if is_storage_node(name):
            preloaded += [libraries.path("boreal_disk_faults"), WallClock(self._directory).library]
            variables |= {"LAB_DISK": str(self._data_dir), "LAB_DISK_WHILE": str(self._disk_fault)}
        if peers:
            self._proxy = self._proxy or EgressProxy(name, self._directory)
            self._proxy.peers = peers
            preloaded.append(libraries.path("boreal_network_faults"))
            variables["LAB_PROXY_PORT"] = str(self._proxy.port)
        variables[PRELOAD] = ":".join((*map(str, preloaded), os.environ.get(PRELOAD, "")))
        self.service = SupervisedService((*self._command, *arguments), os.environ | variables)
        self.service.start()

    def stop(self) -> None:
        """End the service's faults, and stop it."""
        self._slowing.close()
        self._disk_fault.unlink(missing_ok=True)
        self.service.stop()

    def inject(self, fields: Mapping[str, Any], seed: int) -> bool:
        """Start the fault that these fields of `Action` describe, and return whether it hit."""
        try:
            self._inject(_action(fields), seed)
        except BadUsage:  # not running, or without data to damage
            return False
        return True

    def add_rules(self, fields: Mapping[str, Any], hit: list[str], towards: list[str]) -> None:
        """Start a network fault. Every supervisor gets it, for its own service's connections."""
        if self._proxy is None:
            raise BadUsage("the service was started without the proxy")
        self._proxy.rules.add(*network.rules(_action(fields), hit, towards))

    def undo(self, undo_action: str, name: str) -> None:
        """End a fault of the process `name`: this container's service, or any for a network
        fault.
        """
        match UndoAction(undo_action):
            case UndoAction.REACH:
                if self._proxy:
                    self._proxy.rules.clear((name,))
            case UndoAction.RESUME:
                self._slowing.close()
                self.service.resume()
            case UndoAction.RESTORE:
                self._restore()
            case _:
                self.service.start()

    def crashes(self) -> list[str] | None:
        """Return the log lines that report a crash of PostgreSQL; None if there is no log."""
        return self._crash_log.read(self._name, self._data_dir)

    def check_offline(self) -> str:
        """Stop the storage node, run its offline check, restart it, and return the check's
        output.
        """
        command = [*AS_MODULE, "storage_node.check", str(self._data_dir)]
        keys = ("master-key", "master-key-command", "key-history")
        command += [f"--{each}={value}" for each in keys if (value := self._option(each))]
        self.stop()
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False)
        finally:
            self.service.start()
        if done.returncode not in (0, 1):
            raise BadUsage(f"the offline check failed: {done.stderr.strip()}")
        return done.stdout

    def _inject(self, action: Action, seed: int) -> None:
        kind, service = action.kind, self.service
        service.restart_if_exited()
        if not service.is_running:
            raise BadUsage(f"{self._name} is not running")
        if kind is FaultKind.WRONG_CLOCK:
            WallClock(self._directory).shift(action.by_s)
        elif kind in DISK_FAULTS:
            self._disk_fault.symlink_to(DISK_FAULTS[kind])
        elif kind in INSTANCE_FAULTS:
            signals.inject_into(kind, self._data_dir, self._running_pid, seed)
        elif kind is FaultKind.SLOW_PROCESS:
            self._slow_down(action)
        elif kind is FaultKind.FLIPPED_BITS:
            service.freeze()  # or it might write between our read and our write
            try:
                bits.flip(self._data_dir.parent, self._data_dir.name, seed)
            finally:
                service.resume()
        elif kind is FaultKind.LOST_DISK:
            service.kill()
            self._crash_log.save(self._name, self._data_dir)
            _empty(self._data_dir)
        elif kind is FaultKind.FREEZE:
            service.freeze()
        elif kind is FaultKind.RESTART:
            service.stop()
        else:
            service.kill()

    def _restore(self) -> None:
        """End a disk or clock fault.

        A node whose writes have failed is restarted, as after a repair.
        """
        WallClock(self._directory).shift(0)
        link = self._disk_fault
        if link.is_symlink() and link.readlink().name != DISK_FAULTS[FaultKind.SLOW_DISK]:
            self.stop()
            self.service.start()
        link.unlink(missing_ok=True)

    def _running_pid(self) -> int | None:
        self.service.restart_if_exited()
        return self.service.pid

    def _slow_down(self, action: Action) -> None:
        over = threading.Event()
        arguments = (self.service.members, action, over)
        thread = threading.Thread(target=slow_process.alternate, args=arguments)
        thread.start()
        self._slowing.callback(thread.join)
        self._slowing.callback(over.set)

    @property
    def _data_dir(self) -> Path:
        if not (found := self._option("data-dir")):
            raise BadUsage("the service has no --data-dir")
        return Path(found).resolve()

    def _option(self, name: str) -> str | None:
        """An option of the service, from its command line or its environment."""
        found = os.environ.get(f"BOREAL_{name.upper().replace('-', '_')}")
        for word, following in zip(self._command, (*self._command[1:], ""), strict=True):
            option, equals, value = word.partition("=")
            if option == f"--{name}":
                found = value if equals else following
        return found


def _action(fields: Mapping[str, Any]) -> Action:
    return Action(**{**fields, "kind": FaultKind(fields["kind"])})


def _empty(volume: Path) -> None:
    for path in volume.iterdir():
        if path.is_symlink() or not path.is_dir():
            path.unlink()
        elif path.name != "lost+found":  # the file system's own
            shutil.rmtree(path)


def _requests(fifo: Path, supervisor: Supervisor) -> Iterator[list[Any]]:
    """Yield the lab's requests until it has gone.

    Meanwhile the service is restarted if it exits.
    """
    descriptor, received = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK), b""
    while fifo.exists():
        supervisor.service.restart_if_exited()
        try:
            chunk = os.read(descriptor, _READ_BYTES)
        except BlockingIOError:
            select.select([descriptor], [], [], _POLL_S)
            continue
        if not chunk:
            return
        *lines, received = (received + chunk).split(b"\n")
        yield from map(json.loads, lines)


def _serve(supervisor: Supervisor, directory: Path) -> None:
    # Opened for reading too, so that neither this nor a write depends on the lab's being there.
    with (directory / "replies").open("r+b", buffering=0) as replies:
        for method, *arguments in _requests(directory / "requests", supervisor):
            try:
                reply = {"answer": getattr(supervisor, method)(*arguments)}
            except (BorealError, OSError) as error:
                reply = {"error": str(error)}
            replies.write(json.dumps(reply).encode() + b"\n")


def main() -> None:
    """Serve the lab's requests, then run the service as before.

    SIGTERM ends the container as usual.
    """
    command, directory = [sys.executable, *sys.argv[1:]], takeover.directory()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))  # what the service's libraries have left open
    allow_open_files()
    supervisor = Supervisor(command, directory)
    with adopting_orphans():
        try:
            if (directory / "requests").exists():
                _serve(supervisor, directory)
        finally:
            supervisor.stop()
            shutil.rmtree(directory, ignore_errors=True)
    os.execv(command[0], command)  # noqa: S606 - the service takes its place again


if __name__ == "__main__":
    main()
