"""The part of a `Deployment` that Docker Compose and Kubernetes share."""

from __future__ import annotations

import json
import os
import select
import subprocess
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from psycopg.conninfo import make_conninfo

from boreal.engines import MYSQL
from boreal.errors import BadUsage, ProcessFailed
from boreal.local.process_record import ProcessState
from boreal.names import CONTROL, DATABASE, MASTER_USER, connection_string
from boreal.rpc.edge import error_from_wire
from boreal.rpc.generated import common_pb2, compute_pb2
from lab.command import TIMEOUT_S, run
from lab.deployments.deployment import VerifyResult
from lab.experiment import STORAGE_IS_INTACT, Experiment
from lab.faults.journal import UndoAction
from lab.faults.schedule import ScheduledFault
from lab.faults.targets import Topology
from lab.faults_spec import FaultKind
from lab.roles import Status, topology_of
from lab.workloads.ledger import WATCH_OPTION
from lab.workloads.scan import EVERY_INSTANCE_OPTION

FAULT_KINDS: Final = frozenset(
    {FaultKind.KILL, FaultKind.FREEZE, FaultKind.RESTART, FaultKind.FAILOVER}
)
"""The other faults need a proxy, a preloaded library, or access to the processes' files."""
_PROBE_HOST: Final = "aws"
"""This container reaches the control plane, and is never a fault's target."""
_VERIFY_S = 3600.0

Request = Callable[..., Any]


def unsupported(experiment: Experiment) -> list[str]:
    """The experiment's faults and options that need a local cluster."""
    options = [
        name
        for name in (WATCH_OPTION, EVERY_INSTANCE_OPTION)
        if any(load.options.get(name) for load in experiment.loads)
    ]
    sections = [name for name in ("regions", "settings", "capacity") if getattr(experiment, name)]
    sections += ["cache-size"] if experiment.cache_bytes else []
    sections += [STORAGE_IS_INTACT] if experiment.expects(STORAGE_IS_INTACT) else []
    sections += experiment.own_fleet_features
    return [*sorted(experiment.fault_kinds - FAULT_KINDS), *options, *sections]


def check(experiment: Experiment) -> None:
    """BadUsage if the experiment cannot run in containers."""
    if words := unsupported(experiment):
        raise BadUsage(
            f"{experiment.name} uses {', '.join(words)}; containers support only the faults "
            f"{', '.join(sorted(FAULT_KINDS))}. Run it without --against"
        )


class ContainerDeployment(ABC):
    """A `Deployment` in containers. One process name may stand for several containers."""

    how_to_start: str

    def __init__(self, name: str) -> None:
        """`name` identifies the cluster's state directory."""
        state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
        self.state_dir = state / "boreal" / quote(name, safe="")
        self._ask: Request

    @abstractmethod
    def containers(self, name: str) -> list[str]:
        """The running containers of a process."""

    @abstractmethod
    def inside(self, container: str) -> tuple[str, ...]:
        """The prefix that runs a command in the container, with standard input attached."""

    @abstractmethod
    def end(self, container: str, *, cleanly: bool) -> None:
        """Stop or kill all processes of the container."""

    @abstractmethod
    def start(self, name: str) -> None:
        """Start a process again."""

    @abstractmethod
    def endpoint(self) -> str:
        """HOST:PORT of the writer endpoint, as seen from this machine."""

    # --- queries ---------------------------------------------------------------------------------

    @contextmanager
    def connected(self) -> Iterator[None]:
        """Start the probe. BadUsage if the cluster is not running."""
        with self._probe(_PROBE_HOST) as self._ask:
            yield

    def dsn(self) -> str:
        """Uses the cluster's initial password, unless PGPASSWORD or MYSQL_PWD is set."""
        host, _, port = self.endpoint().rpartition(":")
        read = (*self.inside(self.one_of("db-1")), "cat", "/etc/boreal/master-password")
        if self.status().get("engine") == MYSQL:
            password = os.environ.get("MYSQL_PWD") or run(*read).strip()
            return connection_string(MYSQL, host, int(port), quote(password, safe=""))
        password = os.environ.get("PGPASSWORD") or run(*read).strip()
        return make_conninfo(
            host=host, port=port, user=MASTER_USER, password=password, dbname=DATABASE
        )

    def instance_dsns(self) -> Mapping[str, str]:
        """Empty: instances publish no ports."""
        return {}

    def status(self) -> Status:
        """A process counts as running if it reports to the control plane; endpoints always do."""
        status: Status = self._ask("status")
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
        """From the status."""
        return topology_of(self.status())

    def fail_over(self, target: str) -> str:
        """Uses a separate probe, so that roles can be sampled meanwhile."""
        with self._probe(_PROBE_HOST) as ask:
            return str(ask("failover", target))

    def verify(self) -> VerifyResult:
        """Runs in the control plane's container, which is allowed to call instances."""
        with self._probe(CONTROL, _VERIFY_S) as ask:
            differing, summary = ask("verify")
        return differing, summary and compute_pb2.VerifySummary.FromString(bytes.fromhex(summary))

    def check_offline(self) -> dict[str, list[str]]:
        """Not possible: a node's files are out of reach once its container has stopped."""
        raise BadUsage("the offline check needs a local cluster")

    def one_of(self, name: str) -> str:
        """Any running container of a process. BadUsage if there is none."""
        if found := self.containers(name):
            return found[0]
        raise BadUsage(f"no container of {name} runs; {self.how_to_start} starts the cluster")

    @contextmanager
    def _probe(self, beside: str, within_s: float = TIMEOUT_S) -> Iterator[Request]:
        command = (*self.inside(self.one_of(beside)), "python3", "-m", "lab.deployments.probe")
        process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
        one_at_a_time = threading.Lock()

        def ask(*request: str) -> Any:
            with one_at_a_time:
                reply = _exchange(process, request, within_s)
            if "error" in reply:
                raise error_from_wire(common_pb2.Error.FromString(bytes.fromhex(reply["error"])))
            return reply["answer"]

        with process:
            try:
                yield ask
            finally:
                with suppress(subprocess.TimeoutExpired):
                    process.communicate(timeout=5)  # closes its input
                process.kill()

    # --- faults ----------------------------------------------------------------------------------

    def prepare(self, scheduled: ScheduledFault, names: Sequence[str]) -> None:  # noqa: B027
        """No supported fault needs preparation."""

    def inject(self, scheduled: ScheduledFault, names: Sequence[str]) -> tuple[str, ...]:
        """Hit all containers concurrently."""
        kind = scheduled.action.kind

        def hit(container: str) -> None:
            if kind is FaultKind.FREEZE:
                run(*self.signalling(container, "STOP"))
            else:
                self.end(container, cleanly=kind is FaultKind.RESTART)

        with ThreadPoolExecutor() as pool:
            found = dict(zip(names, pool.map(self.containers, names), strict=True))
            list(pool.map(hit, [each for its in found.values() for each in its]))
        return tuple(name for name in names if found[name])

    def has_recovered(self, name: str) -> bool:  # noqa: ARG002
        """Always False: each check would cost a subprocess."""
        return False

    def undo(self, undo_actions: Mapping[str, UndoAction]) -> None:
        """Resume or start the processes."""
        for name, undo_action in undo_actions.items():
            if undo_action is UndoAction.RESUME:
                for container in self.containers(name):
                    run(*self.signalling(container, "CONT"))
            else:
                self.start(name)

    def signalling(self, container: str, signal: str) -> tuple[str, ...]:
        """The command that signals every process in the container except its init."""
        return (*self.inside(container), "bash", "-c", f"kill -{signal} -1")


def _exchange(process: subprocess.Popen[bytes], request: Sequence[str], within_s: float) -> Any:
    line = b""
    if process.stdin and process.stdout:
        with suppress(BrokenPipeError):
            os.write(process.stdin.fileno(), json.dumps(request).encode() + b"\n")
        if select.select([process.stdout], [], [], within_s)[0]:
            line = process.stdout.readline()
    if not line.endswith(b"\n"):
        process.kill()  # a late reply would be mistaken for the next one
        raise ProcessFailed(
            "the cluster's containers do not answer. Is their image as new as this command? "
            "`make image` builds it"
        )
    return json.loads(line)
