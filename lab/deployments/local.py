"""A cluster of local processes."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager
from dataclasses import replace
from functools import partial

from boreal.client.catalog import is_serving
from boreal.client.control import ControlClient
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.names import CONTROL, is_storage_node
from boreal.operations import status
from boreal.operations.reporter import Silent
from boreal.operations.starting import Start
from boreal.rpc.generated import control_pb2
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.urls import with_database
from lab.deployments.command import boreal
from lab.deployments.control_connection import ControlConnection, Request, compare
from lab.deployments.deployment import VerifyResult, damage_by_node
from lab.deployments.roles import Status, topology_of
from lab.deployments.server_crashes import Crashes, CrashLog
from lab.faults import bits, clone, disks, network, signals
from lab.faults.journal import UndoAction
from lab.faults.network_rules import NetworkRules
from lab.faults.schedule import ScheduledFault
from lab.faults.targets import Topology, choose
from lab.spec.faults_spec import DISK_FAULTS, INSTANCE_FAULTS, NETWORK_FAULTS, FaultKind


class LocalDeployment:
    """The `Deployment` of a cluster of local processes in a data directory."""

    def __init__(self, config: ClusterConfig, control: ControlConnection | None = None) -> None:
        """Make a deployment for the local cluster that `config` describes.

        Several deployments can share the connection `control`, whose context the caller then
        enters.
        """
        self.state_dir = config.data_dir
        self.processes = LocalProcesses(config.data_dir)
        self.database = ""
        """The database that `dsn` names; empty for the engine's default."""
        self._control = control or ControlConnection()
        self._crash_log = CrashLog()
        self._holds = ExitStack()

    @property
    def config(self) -> ClusterConfig:
        """The cluster's configuration, read anew each time: promotion gives a headless region an
        instance.
        """
        return cluster.load(self.state_dir)

    def call[T](self, request: Request[T]) -> T:
        """Make a call to the cluster's control plane, and return its result."""
        return self._control.call(self.config, request)

    def connected(self) -> ControlConnection:
        """Return the context manager that connects to the control plane.

        It can be entered only once.
        """
        return self._control

    def dsn(self) -> str:
        """Return the writer endpoint's connection string."""
        return with_database(self.config.dsn, self.database) if self.database else self.config.dsn

    def instance_dsns(self) -> Mapping[str, str]:
        """Return each instance's own connection string, by its name."""
        return {name: self.config.instance_dsn(name) for name in self.config.instance_names}

    def events(self, after: int = 0) -> Sequence[control_pb2.Event]:
        """Return the cluster's events, as `boreal events` lists them."""
        return self.call(lambda remote: remote.events(after))

    def status(self) -> Status:
        """Return the cluster's status, as `boreal status --json` prints it."""
        config = self.config
        return status.to_json(self._control.call(config, partial(status.gather_by, config)))

    def topology(self) -> Topology:
        """Return the processes and roles that a fault can target, with spare nodes and learners in
        zones.
        """
        found = topology_of(self.status())
        others: dict[str, str] = {
            node.name: node.zone
            for node in self.config.fleet.storage
            if node.name not in found.zones
        }
        return replace(found, other_zones=others)

    def fail_over(self, target: str) -> str:
        """Make the reader `target` the writer, and return the new writer's name.

        If `target` is empty, the control plane chooses.
        """
        return self.call(lambda remote: remote.failover(target)).writer

    def hold(self) -> None:
        """Resume the cluster if it has paused, and keep it from pausing while `connected`."""
        config = self.config
        self._holds.callback(self._control.enter(config, lambda x: x.catalog.hold(config.name)))

    @contextmanager
    def unheld(self) -> Iterator[None]:
        """Let the cluster pause inside the block, and `hold` it afterwards."""
        self._holds.close()
        try:
            yield
        finally:
            self.hold()

    @contextmanager
    def entered(
        self, context: Callable[[ControlClient], AbstractAsyncContextManager[object]]
    ) -> Iterator[None]:
        """Stay in an async context of the cluster's control client during the block."""
        leave = self._control.enter(self.config, context)
        try:
            yield
        finally:
            leave()

    def reboot(self, names: Sequence[str]) -> None:
        """Reboot instances as `aws rds reboot-db-instance` does, and wait until they serve
        again.
        """
        cluster_name = self.config.name

        def restart(spec: ClusterSpec) -> None:
            for instance in spec.instances:
                instance.restarts += instance.name in names

        async def request(remote: ControlClient) -> None:
            entry = await remote.catalog.update(cluster_name, restart)
            await remote.catalog.wait(
                entry.spec,
                lambda now: all(is_serving(now, name) for name in names),
                f"the reboot of {', '.join(names)}",
            )

        self.call(request)

    def verify(self) -> VerifyResult:
        """Compare storage's pages with the writer's, as `boreal verify` does."""
        return self.call(compare)

    def check_offline(self) -> dict[str, list[str]]:
        """Stop each storage node in turn for `boreal verify --offline`, and return the damage by
        node.
        """
        outputs: dict[str, str] = {}
        for name in self.config.fleet.storage_names:
            self.processes.stop(name)
            try:
                outputs[name] = boreal(self.state_dir, "verify", "--offline", name, also_good=1)
            finally:
                pid = self._start(name)
            self._await_node(name, pid)
        return damage_by_node(outputs)

    def crashes(self) -> Crashes:
        """Return the crashes that PostgreSQL has logged in the instances' directories."""
        names = self.config.instance_names
        return {name: self._crash_log.read(name, self.state_dir / name) for name in names}

    def prepare(self, scheduled: ScheduledFault, names: Sequence[str]) -> list[str]:
        """Prepare processes for a fault, and return any that are not running.

        For a disk fault, the nodes are restarted with the preloaded library and awaited.
        """
        absent = [name for name in names if not self.processes.status(name).alive]
        if not absent and (fault := DISK_FAULTS.get(scheduled.action.kind)):
            pids = [disks.restart_with_preload(self.config, name, fault) for name in names]
            for name, pid in zip(names, pids, strict=True):
                self._await_node(name, pid)
        return absent

    def inject(self, scheduled: ScheduledFault, names: Sequence[str]) -> tuple[str, ...]:
        """Start a fault on the processes `names`, and return those that were hit."""
        kind = scheduled.action.kind
        if kind in NETWORK_FAULTS:
            return self._add_network_rules(scheduled, names)
        if kind is FaultKind.WRONG_CLOCK:
            for name in names:
                disks.clock_of(self.config, name).shift(scheduled.action.by_s)
        elif kind in DISK_FAULTS:
            disks.enable_fault(self.config, names)
        elif kind is FaultKind.RESTART:
            names = [name for name in names if self.processes.status(name).alive]
            self.processes.stop(*names)
        elif kind in (FaultKind.FREEZE, FaultKind.SLOW_PROCESS):
            names = signal_living(self.processes.pause, names)
        elif kind in INSTANCE_FAULTS:
            names = signal_living(
                partial(signals.inject, kind, self.state_dir, seed=scheduled.seed), names
            )
        elif kind is FaultKind.FLIPPED_BITS:
            names = signal_living(partial(self._flip, seed=scheduled.seed), names)
        elif kind is FaultKind.LOST_DISK:
            names = signal_living(self._lose_disk, names)
        else:
            names = self._kill(names, scheduled.action.stalls_s)
        return tuple(names)

    def _kill(self, names: Sequence[str], stalls_s: float) -> Sequence[str]:
        """Kill processes, after freezing their agents for `stalls_s`.

        Returns those that were hit.
        """
        if stalls_s:
            signal_living(partial(signals.inject, FaultKind.FREEZE_AGENT, self.state_dir), names)
            time.sleep(stalls_s)
        return signal_living(self.processes.kill, names)

    def has_recovered(self, name: str) -> bool:
        """Whether a process runs again.

        The control plane restarts instances and endpoints by itself.
        """
        return self.processes.status(name).state is ProcessState.RUNNING

    def undo(self, undo_actions: Mapping[str, UndoAction]) -> None:
        """Undo the processes' faults, the control plane's first, since starting processes depend on
        it.
        """
        undo_actions = {
            name: each for name, each in undo_actions.items() if not self._was_drained(name)
        }
        for name in sorted(undo_actions, key=lambda name: name != CONTROL):
            match undo_actions[name]:
                case UndoAction.START | UndoAction.SCRUB:
                    self._start(name)
                case UndoAction.RESTORE:
                    disks.restore(self.config, name)
                case UndoAction.REACH:
                    NetworkRules(self.state_dir).clear((name,))
                case UndoAction.DROP:
                    clone.drop(self.state_dir, name)
                case UndoAction.RESUME:
                    signal_living(self.processes.resume, (name,))
        if damaged := [name for name, each in undo_actions.items() if each is UndoAction.SCRUB]:
            bits.scrub(partial(boreal, self.state_dir, "storage scrub"), damaged)

    def _was_drained(self, name: str) -> bool:
        return is_storage_node(name) and name not in self.config.fleet.storage_names

    def _start(self, name: str) -> int:
        return self.processes.start(name, network.command_line(self.config, name))

    def _await_node(self, name: str, pid: int) -> None:
        start = Start(self.config, self.processes, Silent())
        self.call(lambda _: start.await_one(name, pid))

    def _lose_disk(self, name: str) -> None:
        self.processes.pause(name)  # a killed instance would be restarted amid the deletion
        try:
            self._crash_log.save(name, self.state_dir / name)
            shutil.rmtree(self.state_dir / name)
        finally:
            self.processes.kill(name)

    def _flip(self, name: str, seed: int) -> None:
        self.processes.pause(name)  # or it might write between our read and our write
        try:
            bits.flip(self.state_dir, name, seed)
        finally:
            self.processes.resume(name)

    def _add_network_rules(
        self, scheduled: ScheduledFault, names: Sequence[str]
    ) -> tuple[str, ...]:
        """Add a network fault's rules, and return the processes hit: none if `towards` matches
        nothing.
        """
        action = scheduled.action
        towards: tuple[str, ...] = ()
        if action.towards:
            towards = choose(action.towards, self.topology(), names, scheduled.seed)
            if not towards:
                return ()
        NetworkRules(self.state_dir).add(*network.rules(action, names, towards))
        return tuple(names)


def signal_living(inject: Callable[[str], object], names: Sequence[str]) -> list[str]:
    """Call `inject` for each named process, and return the names of those that were running."""
    hit = []
    for name in names:
        try:
            inject(name)
        except BadUsage:  # not running, or without data to damage
            continue
        hit.append(name)
    return hit
