"""The actions `add-node`, `drain` and `replace`, as by `boreal storage`. They are not undone."""

from __future__ import annotations

import random
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from boreal.errors import BorealError, Refused, UnknownOutcome, Unreachable
from boreal.operations.reporter import Silent
from boreal.operations.storage import changes
from boreal.rpc.generated.fleet_pb2 import ListNodesResponse, MembershipChange, NodeSummary
from lab.deployments.local import LocalDeployment
from lab.faults.schedule import ScheduledFault
from lab.faults.targets import Topology
from lab.spec.faults_spec import COPYING, STORAGE_NODE, ZONE_NAMES, FaultKind

_POLL_S = 0.1
_RETRY_S = 1.0


class FleetChanges:
    """Changes the storage nodes of a local fleet. Thread-safe; `over` ends every wait.

    A node that is being drained is not in the journal, so other faults can hit it.
    """

    def __init__(
        self,
        deployment: LocalDeployment,
        clock: Callable[[], float],
        over: threading.Event,
        log: Callable[[str], None],
    ) -> None:
        self._deployment = deployment
        self._clock = clock
        self._over = over
        self._log = log
        self._lock = threading.Lock()
        self._leaving: set[str] = set()

    def execute(self, scheduled: ScheduledFault) -> tuple[float, tuple[str, ...]]:
        """Run `add-node`, `drain` or `replace`, and return its start time and the node's name.

        There is no name if the change was refused to the end. A drain lasts until the node is
        removed, or the experiment is over.
        """
        kind, (word,) = scheduled.action.kind, scheduled.action.targets
        if kind is FaultKind.ADD_NODE:
            return self._add(ZONE_NAMES.get(word, ""))
        began_s, name = self._begin_drain(kind, word, scheduled.seed)
        if not name:
            return began_s, ()
        self._log(f"{kind} {name}")
        while not self._over.wait(_POLL_S):
            if name not in self._deployment.config.fleet.storage_names:
                self._log(f"  ended: {kind} {name}")
                break
        return began_s, (name,)

    def await_step(self, step: str) -> Topology | None:
        """Wait until a storage membership change is at `step`, and return a recent cluster
        topology.

        Returns None if the experiment ends first. The topology is read beforehand, because reading
        it could take longer than the step lasts.
        """
        recent = self._deployment.topology()
        pool = ThreadPoolExecutor(1)
        try:
            reading = pool.submit(self._deployment.topology)
            while not self._over.wait(_POLL_S):
                if reading.done():
                    recent, reading = reading.result(), pool.submit(self._deployment.topology)
                for change in self._list().changes:
                    if (change.step == MembershipChange.COPYING) == (step == COPYING):
                        self._log(f"{change.joining} is {step}, in place of {change.leaving}")
                        return recent
            return None
        finally:
            pool.shutdown(wait=False)

    def new_nodes(self) -> tuple[str, ...]:
        """The nodes that are taking a member's place."""
        return tuple(sorted({change.joining for change in self._list().changes}))

    def unfinished(self) -> list[str]:
        """Describe each drain that has not ended, for a message."""
        left = self._leaving.intersection(self._deployment.config.fleet.storage_names)
        return [f"the end of the drain of {name}" for name in sorted(left)]

    def _add(self, zone: str) -> tuple[float, tuple[str, ...]]:
        config = self._deployment.config
        while not self._list().nodes:  # the control plane is down
            if self._over.wait(_RETRY_S):
                return self._clock(), ()
        began_s = self._clock()
        try:
            entry = self._deployment.call(lambda _: changes.add(config, zone, Silent()))
        except BorealError as error:
            self._log(f"no node was added: {error.message}")
            return began_s, ()
        self._log(f"add-node {entry.name} in zone {entry.zone}")
        return began_s, (entry.name,)

    def _begin_drain(self, kind: FaultKind, word: str, seed: int) -> tuple[float, str]:
        """Request the drain or replacement of a member that matches `word`, until one is accepted.

        Returns the start time and the node's name, which is empty if the experiment ended first.
        """
        rng = random.Random(seed)  # noqa: S311 - must be reproducible
        why, name = f"no member matches {word}, or its zone has no spare node", ""
        while not self._over.is_set():
            began_s, name = self._clock(), name or self._claim(kind, word, rng)
            try:
                if name:
                    self._request(kind, name)
                    return began_s, name
            except BorealError as error:  # it may have been stored, so the node stays the same
                why = error.message
                if isinstance(error, Refused) and kind is FaultKind.DRAIN:
                    self._leaving.discard(name)
                    name = ""
            self._over.wait(_RETRY_S)
        self._leaving.discard(name)
        self._log(f"no {kind}: {why}")
        return self._clock(), ""

    def _claim(self, kind: FaultKind, word: str, rng: random.Random) -> str:
        """Choose and reserve a member that no other action drains; empty if there is none.

        For `drain`, its zone must have a spare node.
        """
        active = [node for node in self._list().nodes if node.state == NodeSummary.ACTIVE]
        members = self._deployment.topology().zones
        with_spare = {node.zone for node in active if node.alive and node.name not in members}
        with self._lock:
            names = sorted(
                node.name
                for node in active
                if node.name in members.keys() - self._leaving
                and (word in (node.name, STORAGE_NODE) or ZONE_NAMES.get(word) == node.zone)
                and (kind is FaultKind.REPLACE or node.zone in with_spare)
            )
            if not names:
                return ""
            self._leaving.add(name := rng.choice(names))
            return name

    def _request(self, kind: FaultKind, name: str) -> None:
        config = self._deployment.config
        if kind is FaultKind.REPLACE:
            self._deployment.call(lambda _: changes.replace(config, name, Silent()))
        else:
            self._deployment.call(lambda remote: remote.storage.drain(name))

    def _list(self) -> ListNodesResponse:
        """List the storage nodes and membership changes; empty while the control plane does not
        answer.
        """
        try:
            return self._deployment.call(lambda remote: remote.storage.nodes())
        except Unreachable, UnknownOutcome:
            return ListNodesResponse()
