"""The faults that clients of either engine can ask for by SQL."""

from __future__ import annotations

import os
import random
import signal
from dataclasses import dataclass
from typing import Final, NamedTuple

from compute_node.incarnation import Incarnation
from compute_node.shipping.disk_fault import DiskFault

_EXIT_AS_IF_KILLED: Final = 137


@dataclass(frozen=True, slots=True, kw_only=True)
class Crash:
    """A request to kill the server, and with `agent` the agent too."""

    agent: bool

    async def happen(self, incarnation: Incarnation, server_pid: int) -> None:
        """Announce the crash and cause it. With `agent` it does not return."""
        await incarnation.announce_crash()
        os.kill(server_pid, signal.SIGKILL)
        if self.agent:
            os._exit(_EXIT_AS_IF_KILLED)


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaFailure:
    """A request to withhold changes from replicas."""

    replica: str
    """Empty: all of them."""
    share: float
    """The fraction of the time."""
    seconds: int


Fault = Crash | ReplicaFailure | DiskFault


class BlockedReader(NamedTuple):
    """An active `ReplicaFailure` of `reader` ("": of all)."""

    reader: str = ""
    share: float = 0.0
    until: float = 0.0

    def concerns(self, reader: str, now: float) -> bool:
        """Whether changes are withheld from `reader` during this second."""
        if now >= self.until or self.reader not in {"", reader}:
            return False
        return random.Random(f"{reader} {now:.0f}").random() < self.share  # noqa: S311 - a test's
