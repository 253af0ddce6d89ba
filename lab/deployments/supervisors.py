"""Manages the lab's shells in a cluster's containers, and the supervisors that inject
faults there.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final

from boreal.errors import ProcessFailed
from boreal.system.files import write_atomic
from lab.deployments.container_needs import Setup, is_instance
from lab.deployments.exec_session import ContainerShell

_MAX_THREADS: Final = 32


def concurrently[T, R](call: Callable[[T], R], items: Iterable[T]) -> list[R]:
    """Apply `call` to all items at once in threads, and return the results in order."""
    with ThreadPoolExecutor(_MAX_THREADS) as pool:
        return [future.result() for future in [pool.submit(call, item) for item in items]]


class Supervisors:
    """Manages the lab's shells and supervisors in a cluster's containers.

    Several threads may use it, for different processes. Invariant: a process is in the file
    `record` from before its takeover until its release.
    """

    def __init__(self, record: Path, open_shells: Callable[[str], list[ContainerShell]]) -> None:
        self._record, self._open_shells = record, open_shells
        self._shells: dict[str, list[ContainerShell]] = {}
        self.setups: dict[str, Setup] = {}
        """The setup of each supervised process, by its name."""

    def shells(self, names: Iterable[str]) -> list[ContainerShell]:
        """Return a shell in each running container of these processes, reusing open shells."""
        return [shell for found in concurrently(self._shells_of, names) for shell in found]

    def forget(self, name: str) -> None:
        """Close the shells of a process whose containers may have changed."""
        if name not in self.setups:
            for shell in self._shells.pop(name, ()):
                shell.close()

    def arrange(self, wanted: Mapping[str, Setup]) -> None:
        """Run exactly the `wanted` processes under the lab's fault supervisors.

        Each process whose setup changes is restarted and awaited.
        """
        names = {*self.setups, *wanted}
        changed = self.shells(name for name in names if self.setups.get(name) != wanted.get(name))
        if not changed:
            return
        self._write_record(names)
        self._stop(changed)
        self.setups = dict(wanted)
        peers = {
            address: shell.name
            for shell in self.shells(wanted)
            for address in shell.ask("addresses")
        }

        def start(shell: ContainerShell) -> None:
            if setup := wanted.get(shell.name):
                shell.ask("start", shell.name, setup.arguments, peers if setup.behind_proxy else {})
            else:
                shell.release()
            shell.await_ready()

        concurrently(start, changed)
        self._write_record(wanted)

    def release_recorded(self) -> list[str]:
        """End the supervisors that a failed or killed run has left; return their processes."""
        if self.setups or not self._record.exists():
            return []
        names = self._record.read_text().split()
        concurrently(ContainerShell.release, self.shells(names))
        self._write_record(())
        return names

    def close(self) -> None:
        """End all supervisors, so that the services run as before, and close the shells."""
        try:
            with suppress(ProcessFailed):  # a container has ended: the others are released below
                self.arrange({})
            self.setups = {}
            self.release_recorded()
        finally:
            shells = [shell for found in self._shells.values() for shell in found]
            self._shells = {}
            concurrently(ContainerShell.close, shells)

    def _shells_of(self, name: str) -> list[ContainerShell]:
        found = self._shells.get(name, [])
        if name not in self.setups and not (found and all(shell.is_open for shell in found)):
            self.forget(name)
            found = self._shells[name] = self._open_shells(name)
        return found

    def _stop(self, shells: Collection[ContainerShell]) -> None:
        def stop(shell: ContainerShell) -> None:
            if shell.name not in self.setups:
                shell.take_over()
            shell.ask("stop")

        # Instances first: their shutdown writes to the storage nodes.
        concurrently(stop, (shell for shell in shells if is_instance(shell.name)))
        concurrently(stop, (shell for shell in shells if not is_instance(shell.name)))

    def _write_record(self, names: Collection[str]) -> None:
        if names:
            write_atomic(self._record, "\n".join(sorted(names)) + "\n")
        else:
            self._record.unlink(missing_ok=True)
