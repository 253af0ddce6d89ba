"""The part of a `Deployment` that Docker Compose and Kubernetes share.

docs/internals/container-faults.md describes how faults get into the containers.
"""

from __future__ import annotations

import json
import os
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import asdict
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from psycopg.conninfo import make_conninfo

from boreal.concurrency.waiting import wait_until
from boreal.engines import MYSQL
from boreal.errors import BadUsage, ProcessFailed
from boreal.local.process_record import ProcessState
from boreal.names import CONTROL, DATABASE, ENDPOINTS, MASTER_USER, is_storage_node
from boreal.rpc.edge import error_from_wire
from boreal.rpc.generated import common_pb2, compute_pb2
from boreal.urls import connection_string
from lab.deployments import container_needs
from lab.deployments.command import TIMEOUT_S, run
from lab.deployments.container_needs import CONTAINER_FAULTS, is_instance
from lab.deployments.deployment import VerifyResult, damage_by_node
from lab.deployments.exec_session import ContainerShell, ExecSession
from lab.deployments.roles import Status, topology_of
from lab.deployments.server_crashes import Crashes
from lab.deployments.supervisors import Supervisors, concurrently
from lab.faults import bits
from lab.faults.journal import UndoAction
from lab.faults.schedule import ScheduledFault
from lab.faults.targets import Topology, choose
from lab.spec.experiment import Experiment
from lab.spec.faults_spec import NETWORK_FAULTS, FaultKind

SQL_PORT: Final = 5432
"""The database port inside the containers, for both engines."""
_PROBE_HOST: Final = "aws"
"""The service whose container runs `lab.deployments.probe`, which queries the cluster.

It reaches the control plane, and no fault hits it.
"""
_VERIFY_S = 3600.0
_CONTROL_TIMEOUT_S = 30.0


class ContainerDeployment(ABC):
    """A `Deployment` in containers. One process name may stand for several containers."""

    how_to_start: str

    def __init__(self, name: str) -> None:
        """Set up a deployment whose state directory is named after `name`."""
        state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
        self.state_dir = state / "boreal" / quote(name, safe="")
        self.supervisors = Supervisors(self.state_dir / "run" / "supervised", self._open_shells)
        self._instance_addresses: dict[str, str] = {}
        self._status_probe: ExecSession
        self._command_probe: ExecSession
        self._engine: str

    @abstractmethod
    def containers(self, name: str) -> list[str]:
        """The running containers of a process."""

    @abstractmethod
    def inside(self, container: str) -> tuple[str, ...]:
        """The prefix that runs a command in the container, with standard input attached."""

    @abstractmethod
    def end(self, shell: ContainerShell, *, cleanly: bool) -> None:
        """Stop or kill all processes of the shell's container."""

    @abstractmethod
    def start(self, name: str) -> None:
        """Start a process again."""

    @abstractmethod
    def endpoint(self) -> str:
        """HOST:PORT of the writer endpoint, as seen from this machine."""

    @abstractmethod
    def sql_address(self, shell: ContainerShell) -> AbstractContextManager[str]:
        """HOST:PORT at which this machine reaches a supervised instance, within the block."""

    # --- preparation -----------------------------------------------------------------------------

    @contextmanager
    def connected(self) -> Iterator[None]:
        """Start the probes that query the control plane from inside a container.

        Raises BadUsage if the cluster is not running.
        """
        with self._probe() as self._status_probe, self._probe() as self._command_probe:
            yield

    @contextmanager
    def prepared(self, experiment: Experiment, status: Status) -> Iterator[None]:
        """Install the fault supervisors in the containers, and find the instances' SQL addresses.

        This is slow, so it is done before the workload begins. `status` is the healthy cluster's.
        The supervisors stay for the next experiment, until they are closed. Raises BadUsage if a
        process that needs one has no container: faults and checks would leave it out.
        """
        names, self._engine = topology_of(status).running, status["engine"]
        for name in (CONTROL, ENDPOINTS):  # one of their pods may have been missing
            self.supervisors.forget(name)
        setups = container_needs.setups(experiment, names)
        if unfound := setups.keys() - {shell.name for shell in self.supervisors.shells(setups)}:
            raise BadUsage(
                f"the lab finds no container of {', '.join(sorted(unfound))}, so it cannot test "
                f"the whole cluster. Remove what was started by hand, and not by "
                f"{self.how_to_start} or the control plane"
            )
        self.supervisors.arrange(setups)
        self.supervisors.shells(container_needs.targets(experiment, CONTAINER_FAULTS, names))
        self._connect_command_probe()
        with ExitStack() as stack:
            reached = names if container_needs.connects_to_instances(experiment) else ()
            self._instance_addresses = {
                shell.name: stack.enter_context(self.sql_address(shell))
                for shell in self.supervisors.shells(sorted(filter(is_instance, reached)))
            }
            yield

    def one_of(self, name: str) -> str:
        """Return any running container of a process. Raises BadUsage if there is none."""
        if found := self.containers(name):
            return found[0]
        raise BadUsage(f"no container of {name} runs; {self.how_to_start} starts the cluster")

    def _probe(self) -> closing[ExecSession]:
        command = (*self.inside(self.one_of(_PROBE_HOST)), "python3", "-m", "lab.deployments.probe")
        return closing(ExecSession(_PROBE_HOST, command))

    def _connect_command_probe(self) -> None:
        """Wait until the helper process that runs failovers and checks reaches the control plane.

        The control plane may have moved to other pods.
        """
        wait_until(
            lambda: _ask(self._command_probe, "status")["control"]["answers"],
            timeout_s=_CONTROL_TIMEOUT_S,
            otherwise=lambda: ProcessFailed("the control plane does not answer; see its log"),
            poll_s=0.2,
        )

    def _open_shells(self, name: str) -> list[ContainerShell]:
        return [ContainerShell(name, each, self.inside(each)) for each in self.containers(name)]

    # --- queries ---------------------------------------------------------------------------------

    def dsn(self) -> str:
        """Return the writer endpoint's connection string.

        It has the cluster's initial password, unless PGPASSWORD or MYSQL_PWD is set.
        """
        return self._dsn_at(self.endpoint())

    def instance_dsns(self) -> Mapping[str, str]:
        """Return the instances' connection strings, by name.

        There are none unless a workload connects to the instances, which publish no ports.
        """
        return {name: self._dsn_at(each) for name, each in self._instance_addresses.items()}

    def _dsn_at(self, address: str) -> str:
        host, _, port = address.rpartition(":")
        if self._engine == MYSQL:
            return connection_string(MYSQL, host, int(port), self._password)
        return make_conninfo(
            host=host, port=port, user=MASTER_USER, password=self._password, dbname=DATABASE
        )

    @cached_property
    def _password(self) -> str:
        if given := os.environ.get("MYSQL_PWD" if self._engine == MYSQL else "PGPASSWORD"):
            return given
        return run(*self.inside(self.one_of("db-1")), "cat", "/etc/boreal/master-password").strip()

    def status(self) -> Status:
        """Return the cluster's status, as `boreal status --json` prints it.

        A process counts as running if it reports to the control plane; the endpoints always count.
        """
        status: Status = _ask(self._status_probe, "status")
        for each in (
            status["control"],
            status["endpoints"],
            *status["storage"],
            *status["compute"],
        ):
            if each.get("alive", each.get("answers", True)):
                each["process"] = ProcessState.RUNNING.value
        return status

    def topology(self) -> Topology:
        """Return the processes and roles that a fault can target."""
        return topology_of(self.status())

    def fail_over(self, target: str) -> str:
        """Make the reader `target` the writer, and return the new writer's name.

        If `target` is empty, the control plane chooses. The call has its own helper process, so
        that the instances' roles can be read meanwhile.
        """
        return str(_ask(self._command_probe, "failover", target))

    def verify(self) -> VerifyResult:
        """Compare storage's pages with the writer's, as `boreal verify` does."""
        self._connect_command_probe()
        differing, summary = _ask(self._command_probe, "verify", within_s=_VERIFY_S)
        return differing, summary and compute_pb2.VerifySummary.FromString(bytes.fromhex(summary))

    def check_offline(self) -> dict[str, list[str]]:
        """Have each storage node's supervisor stop it and check its files.

        Returns the damage by node.
        """
        outputs = {}
        for shell in self.supervisors.shells(filter(is_storage_node, self.supervisors.setups)):
            outputs[shell.name] = shell.ask("check_offline", within_s=_VERIFY_S)
            shell.await_ready()
        return damage_by_node(outputs)

    def crashes(self) -> Crashes:
        """Return the crashes that PostgreSQL has logged on the supervised instances."""
        shells = self.supervisors.shells(filter(is_instance, self.supervisors.setups))
        return {shell.name: shell.ask("crashes") for shell in shells}

    # --- faults ----------------------------------------------------------------------------------

    def prepare(self, scheduled: ScheduledFault, names: Sequence[str]) -> list[str]:  # noqa: ARG002
        """Open a shell in the processes' containers, and return the processes that have none
        running.

        An earlier fault may have replaced a container.
        """
        found = {shell.name for shell in self.supervisors.shells(names)}
        return [name for name in names if name not in found]

    def inject(self, scheduled: ScheduledFault, names: Sequence[str]) -> tuple[str, ...]:
        """Start a fault in all containers at once, and return the processes whose containers were
        all hit.
        """
        action = scheduled.action
        if action.kind in NETWORK_FAULTS:
            return self._add_network_rules(scheduled, names)

        def hit(shell: ContainerShell) -> bool:
            if shell.name in self.supervisors.setups:
                return bool(shell.ask("inject", asdict(action), scheduled.seed))
            if action.kind not in CONTAINER_FAULTS:  # it joined the cluster during the experiment
                return False
            if action.kind is FaultKind.FREEZE:
                shell.signal_all("STOP")
            else:
                self.end(shell, cleanly=action.kind is FaultKind.RESTART)
            return True

        shells = self.supervisors.shells(names)
        found = {*zip((shell.name for shell in shells), concurrently(hit, shells), strict=True)}
        return tuple(name for name in names if (name, True) in found and (name, False) not in found)

    def _add_network_rules(
        self, scheduled: ScheduledFault, names: Sequence[str]
    ) -> tuple[str, ...]:
        """Add a network fault's rules in every supervised container, and return the processes hit.

        Nothing is hit if `towards` is given and matches no processes that are behind a proxy.
        """
        action = scheduled.action
        towards = action.towards and choose(action.towards, self.topology(), names, scheduled.seed)
        if action.towards and not (towards and self.supervisors.setups.keys() >= {*towards}):
            return ()
        shells = self.supervisors.shells(self.supervisors.setups)
        concurrently(lambda shell: shell.ask("add_rules", asdict(action), names, towards), shells)
        return tuple(name for name in names if any(shell.name == name for shell in shells))

    def has_recovered(self, name: str) -> bool:  # noqa: ARG002
        """Return False, since finding out whether a process runs again would cost a subprocess."""
        return False

    def undo(self, undo_actions: Mapping[str, UndoAction]) -> None:
        """Undo the faults of the given processes, and scrub damaged storage nodes.

        After a killed run, disk, clock and network faults have ended with their supervisors.
        """
        concurrently(lambda name: self._undo(name, undo_actions[name]), undo_actions)
        damaged = [name for name, each in undo_actions.items() if each is UndoAction.SCRUB]
        for container in self.containers(_PROBE_HOST)[:1] if damaged else ():
            scrub = (
                *self.inside(container),
                "boreal",
                "--control=control:7000",
                "storage",
                "scrub",
            )
            bits.scrub(partial(run, *scrub), damaged)

    def _undo(self, name: str, undo_action: UndoAction) -> None:
        supervised = self.supervisors.setups
        if name in supervised:
            shells = self.supervisors.shells(
                supervised if undo_action is UndoAction.REACH else [name]
            )
            concurrently(lambda shell: shell.ask("undo", undo_action, name), shells)
        elif undo_action is UndoAction.RESUME:
            for shell in self.supervisors.shells([name]):
                shell.signal_all("CONT")
        else:
            self.start(name)
            self.supervisors.forget(name)


def _ask(probe: ExecSession, *request: str, within_s: float = TIMEOUT_S) -> Any:
    reply = json.loads(probe.exchange(json.dumps(request), within_s))
    if "error" in reply:
        raise error_from_wire(common_pb2.Error.FromString(bytes.fromhex(reply["error"])))
    return reply["answer"]
