"""A cluster of processes on this machine: every deed can be done there."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from boreal.errors import BadUsage
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.names import CONTROL
from boreal_cli import status
from boreal_cli.reporter import Silent
from boreal_cli.starting import Start
from lab.experiment import OF_DISKS, OF_THE_NETWORK, Deed
from lab.faults import bits, disks, network
from lab.faults.journal import Remedy
from lab.faults.schedule import Planned
from lab.faults.targets import choose
from lab.faults.weather import Weather
from lab.sites.link import Link, compare
from lab.sites.site import Compared
from lab.standing import Told, standing


class Local:
    """A `Site`."""

    def __init__(self, config: ClusterConfig) -> None:
        self.home = config.data_dir
        self._config = config
        self._processes = LocalProcesses(config.data_dir)
        self._link = Link(config)
        self._changing_weather = threading.Lock()

    def connected(self) -> Link:
        """Once."""
        return self._link

    def dsn(self) -> str:
        """As `boreal dsn`."""
        return self._config.dsn

    def ask(self) -> Told:
        """As `boreal status`."""
        return status.to_json(self._link.call(partial(status.gather_by, self._config)))

    def fail_over(self, target: str) -> str:
        """As `boreal failover`."""
        return self._link.call(lambda remote: remote.failover(target)).writer

    def verify(self) -> Compared:
        """As `boreal verify`."""
        return self._link.call(compare)

    def prepare(self, planned: Planned, names: Sequence[str]) -> None:
        """Return once nodes are at work on disks that can have the fault."""
        if fault := OF_DISKS.get(planned.action.deed):
            pids = [disks.exchange(self._config, name, fault) for name in names]
            for name, pid in zip(names, pids, strict=True):
                self._await_node(name, pid)

    def strike(self, planned: Planned, names: Sequence[str]) -> tuple[str, ...]:
        """By signals, the proxy, or the node's files."""
        deed = planned.action.deed
        if deed in OF_THE_NETWORK:
            return self._change_weather(planned, names)
        if deed in OF_DISKS:
            disks.spoil(self._config, names)
        elif deed is Deed.RESTART:
            self._processes.stop(*names)
        elif deed is Deed.FREEZE:
            names = _struck(self._processes.pause, names)
        elif deed is Deed.FLIPPED_BITS:
            names = _struck(partial(self._flip, luck=planned.luck), names)
        else:
            names = _struck(self._processes.kill, names)
            for name in names if deed is Deed.LOST_DISK else ():
                shutil.rmtree(self.home / name)
        return tuple(names)

    def is_back(self, name: str) -> bool:
        """The control plane starts instances and endpoints again."""
        return self._processes.status(name).state is ProcessState.RUNNING

    def mend(self, remedies: Mapping[str, Remedy]) -> None:
        """The control plane first: whoever starts asks it for work."""
        for name in sorted(remedies, key=lambda name: name != CONTROL):
            match remedies[name]:
                case Remedy.START:
                    self._start(name)
                case Remedy.RESTORE:
                    disks.restore(self._config, name)
                case Remedy.FLIP_BACK:
                    self._processes.stop(name)
                    bits.flip_back(self.home, name)
                    self._start(name)
                case Remedy.REACH:
                    with self._changing_weather:
                        Weather(self.home).clear((name,))
                case Remedy.RESUME:
                    _struck(self._processes.resume, (name,))

    def _start(self, name: str) -> None:
        self._processes.start(name, network.command_line(self._config, name))

    def _await_node(self, name: str, pid: int) -> None:
        start = Start(self._config, self._processes, Silent())
        self._link.call(lambda _: start.await_one(name, pid))

    def _flip(self, name: str, luck: int) -> None:
        self._processes.pause(name)  # or it might write between our read and our write
        try:
            bits.flip(self.home, name, luck)
        finally:
            self._processes.resume(name)

    def _change_weather(self, planned: Planned, names: Sequence[str]) -> tuple[str, ...]:
        """Nobody is hit where nobody is whom they would not reach."""
        action = planned.action
        towards: tuple[str, ...] = ()
        if action.towards:
            towards = choose(action.towards, standing(self.ask()), names, planned.luck)
            if not towards:
                return ()
        with self._changing_weather:
            Weather(self.home).add(*network.rules(action, names, towards))
        return tuple(names)


def _struck(strike: Callable[[str], object], names: Sequence[str]) -> list[str]:
    hit = []
    for name in names:
        try:
            strike(name)
        except BadUsage:  # it does not run, or has nothing to be hit
            continue
        hit.append(name)
    return hit
