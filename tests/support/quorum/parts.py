"""The simulator's parts: self-identifying log bytes, messages, groups, segments and writers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import inf

from boreal.errors import BorealError
from boreal.quorum import (
    DurabilityTracker,
    Lineage,
    Members,
    RecoveryPlan,
    RejoinBarrier,
    SegmentState,
)
from boreal.types import Epoch, Lsn, NodeName

NODES = tuple(NodeName(f"sn-{number}") for number in range(1, 7))
"""The first members."""
SPARE_NODES = tuple(NodeName(f"sn-{number}") for number in range(7, 10))
FIRST_EPOCH = Epoch(1)
LOG_START = Lsn(0)
MAX_APPEND_BYTES = 40


Choose = Callable[[int], int]
"""`choose(n)` picks a number from 0 to n - 1."""


class Violation(AssertionError):
    """An invariant of the volume does not hold."""


def pick[T](choose: Choose, options: Sequence[T]) -> T:
    return options[choose(len(options))]


def some[T](choose: Choose, options: Sequence[T], *, at_most: int) -> list[T]:
    rest = list(options)
    return [rest.pop(choose(len(rest))) for _ in range(choose(1 + min(at_most, len(rest))))]


def record(epoch: Epoch, at: int, size: int) -> bytes:
    """A log record: its size, then bytes that no other epoch, hardly another place, would have."""
    mark = epoch % 251 * 31
    return bytes([size, *((mark + position) & 0xFF for position in range(at + 1, at + size))])


def record_end(log: bytes | bytearray) -> Lsn:
    """Where the last complete record ends."""
    end = 0
    while end < len(log) and end + log[end] <= len(log):
        end += log[end]
    return Lsn(end)


# --- messages ----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class Fence:
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadLog:
    fenced: SegmentState
    """What the node answered to the fence."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Adopt:
    lineage: Lineage


@dataclass(frozen=True, slots=True, kw_only=True)
class Append:
    at: Lsn
    data: bytes
    vdl: Lsn
    sent_at: float


@dataclass(frozen=True, slots=True, kw_only=True)
class AskPosition:
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class TellDurable:
    """A reader knows that the record ending at `end` is durable under the message's epoch."""

    end: Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class Trim:
    """Nobody needs the log below `floor` any more."""

    floor: Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class Pull:
    """A segment asks a peer for the log from `at` on; what comes back it takes as `lineage`'s."""

    to: NodeName
    lineage: Lineage
    at: Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class Chunk:
    lineage: Lineage
    at: Lsn
    data: bytes


Call = Fence | ReadLog | Adopt | Append | AskPosition
"""What a writer asks of a node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """What the node tells it."""

    call: Call
    state: SegmentState
    data: bytes = b""
    gap: bool = False
    silent_s: float = 0.0
    """Since the node last accepted an append."""


Body = Call | Answer | TellDurable | Trim | Pull | Chunk


@dataclass(frozen=True, slots=True, kw_only=True)
class Message:
    """On its way between the process of `epoch` (a writer, a reader, a peer) and `node`."""

    node: NodeName
    epoch: Epoch
    body: Body
    group: Group | None = None
    """The writer's view when it sent the call; None between peers, who count nothing."""


# --- processes ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """One version of the protection group. Every process acts on the last one that it learned."""

    version: int
    members: Members
    epoch: int = 0
    with_pages: frozenset[NodeName]
    enforced: int = 0
    learner: NodeName | None = None
    learner_version: int = 0
    """The version that made it the learner."""
    leaving: NodeName | None = None
    """The member that the learner is to replace."""
    joining: NodeName | None = None
    """The newest member, until it has reported that it counts."""
    replacing: bool = False
    """Of `joining`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """What the control plane last heard from a node."""

    version: int
    copying: bool
    counts: bool
    membership_epoch: int


@dataclass(slots=True, kw_only=True)
class Segment:
    """A storage node's part in it. `state`, `log` and `joining` are on disk."""

    name: NodeName
    group: Group
    state: SegmentState | None = None
    log: bytearray = field(default_factory=bytearray)
    """From the volume's first byte, for comparison; nobody is given what lies below `dropped`."""
    dropped: Lsn = LOG_START
    up: bool = True
    isolated: bool = False
    """From the control plane."""
    joining: bool = False
    """It has no copy, or one that has not cleared its barrier. It refuses everybody."""
    since_epoch: int = 0
    """Of the member as which its copy began to count."""
    lost_version: int = 0
    """The control plane's version when it lost or dropped its last copy."""
    positions: dict[NodeName, SegmentState] = field(default_factory=dict)
    """The answers so far to the poll for its barrier."""
    barrier: RejoinBarrier | None = None
    heard_at: float = -inf
    stranded_below: Lsn = LOG_START
    """Where its peers' log began when it last found that they had dropped what it needs."""
    checked: SegmentState | None = None
    """The state the invariants were last checked in; no byte changes without a new one."""
    indexed: bytes = b""
    """The complete records it was told are durable: never to be taken back."""

    @property
    def known(self) -> SegmentState:
        if self.state is None:
            raise Violation(f"{self.name} was never created")
        return self.state

    @property
    def is_stranded(self) -> bool:
        return self.stranded_below > self.known.scl

    @property
    def answers(self) -> bool:
        return self.up and not self.joining


@dataclass(slots=True, kw_only=True)
class Writer:
    """A writer incarnation. Its step shows in what it has: answers, source, plan, tracker."""

    epoch: Epoch
    group: Group
    alive: bool = True
    isolated: bool = False
    """From the control plane."""
    unreachable: Sequence[NodeName] = ()
    answers: dict[NodeName, SegmentState] = field(default_factory=dict)
    silent_s: dict[NodeName, float] = field(default_factory=dict)
    source: NodeName | None = None
    admits_at: float = inf
    """When the leases of all earlier writers have expired, by its reckoning."""
    plan: RecoveryPlan | None = None
    positions: dict[NodeName, SegmentState] = field(default_factory=dict)
    tracker: DurabilityTracker | None = None
    contacts: dict[NodeName, float] = field(default_factory=dict)
    lease_until: float = -inf
    log: bytearray = field(default_factory=bytearray)
    """From the volume's first byte, for comparison; it can send what lies at or past `first`."""
    first: Lsn = LOG_START
    sent: dict[NodeName, Lsn] = field(default_factory=dict)
    vdl: Lsn = LOG_START


@dataclass(slots=True, kw_only=True)
class Reader:
    """A process that works out what is durable from positions, which it gets one by one."""

    group: Group
    positions: dict[NodeName, SegmentState] = field(default_factory=dict)


class Observer:
    """Watches a run without influencing it. This one does nothing, and `Story` prints it."""

    def changed(self, world: World) -> None:
        """An action has ended, or an invariant has failed."""

    def arrives(self, world: World, message: Message) -> None:
        """A message is about to be handled."""

    def lost(self, world: World, message: Message) -> None:
        """The network has dropped a message."""

    def refused(self, world: World, message: Message, error: BorealError) -> None:
        """A node has refused a message."""

    def note(self, world: World, text: str) -> None:
        """Something has happened that the world's state does not show."""


@dataclass(slots=True, kw_only=True)
class World:
    """All processes, the messages between them, and one clock."""

    groups: list[Group]
    """Every version that the control plane has stored."""
    segments: dict[NodeName, Segment]
    reader: Reader
    observer: Observer
    writers: dict[Epoch, Writer] = field(default_factory=dict)
    messages: list[Message] = field(default_factory=list)
    now: float = 0.0

    @property
    def group(self) -> Group:
        return self.groups[-1]

    def newer_view(self, group: Group, choose: Choose) -> Group:
        """What a heartbeat brings: mostly the present version, or any other since `group`."""
        return self.group if choose(4) else pick(choose, self.groups[group.version :])

    def counting(self) -> list[NodeName]:
        """The present members that are not joining."""
        return [name for name in self.group.members if not self.segments[name].joining]

    def send(self, node: NodeName, epoch: Epoch, body: Body, group: Group | None = None) -> None:
        self.messages.append(Message(node=node, epoch=epoch, body=body, group=group))
