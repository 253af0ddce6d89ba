"""What happens in one simulated run: the fleet's shape, its load and its faults. Pure."""

from dataclasses import dataclass, replace
from enum import Enum
from math import inf
from random import Random

NODES = tuple(f"sn-{number}" for number in range(1, 7))
WRITER = "the writer"
"""Stands for the instance that is the writer when a fault begins."""
_FAULTS_S = 8.0


class Kind(Enum):
    """The kinds of fault and of operation. Each value completes a sentence about its machines."""

    KILL = "is killed"
    POWER_CUT = "loses power"
    POWER_CUT_AT_SYNC = "loses power during one of its next syncs"
    FREEZE = "is frozen"
    ISOLATE = "is cut off from the network"
    MUTE = "can receive but not send"
    DEAFEN = "can send but not receive"
    CUT = "is cut off from"
    SLOW = "has a link that delays and loses packets"
    RESET = "has its connections reset"
    FAIL_SYNCS = "has a disk whose syncs fail"
    FILL_DISK = "has a full disk"
    LOSE_DISK = "loses its disk"
    DRAIN = "is replaced by the spare"
    FAILOVER = "hands over to the other instance"
    BACKTRACK = "backtracks by a few commits"
    BULK_LOAD = "loads data"


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault or an operation. It begins `at_s` after the first commit, and lasts `for_s`."""

    at_s: float
    kind: Kind
    machines: tuple[str, ...]
    for_s: float = 0.0
    peers: tuple[str, ...] = ()
    """The machines from which a `Kind.CUT` separates `machines`."""
    after: str = ""
    """If set, the fault waits from `at_s` on for a log line or a call that matches this regular
    expression, such as "db-2 calls Adopt". It begins before that call arrives.
    """

    @property
    def sentence(self):
        return " ".join((" and ".join(self.machines), self.kind.value, " and ".join(self.peers)))

    def __str__(self):
        when = f"when {self.after}" if self.after else f"at {self.at_s:.2f} s"
        lasting = " for good" if self.for_s == inf else f" for {self.for_s:.2f} s"
        return f"{when}, {self.sentence.rstrip()}{lasting if self.for_s else ''}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """All that decides a run. `seed` also decides its delays and torn writes."""

    seed: int
    faults: tuple[Fault, ...]
    page_copies: int = 6
    history_bytes: int = 0
    is_encrypted: bool = False
    commits_per_s: float = 4.0
    delay_s: float = 0.0
    """The least time that a packet takes. With some, the writer has several groups in flight."""
    mutation: str | None = None
    """The name of a bug that the code is given (`mutations`)."""

    @property
    def has_spare(self):
        return any(each.kind is Kind.DRAIN for each in self.faults)

    def without(self, fault):
        return replace(self, faults=tuple(each for each in self.faults if each is not fault))


_ON_NODES = (
    *(Kind.KILL, Kind.POWER_CUT, Kind.POWER_CUT_AT_SYNC, Kind.FREEZE, Kind.ISOLATE, Kind.MUTE),
    *(Kind.DEAFEN, Kind.CUT, Kind.SLOW, Kind.RESET, Kind.FAIL_SYNCS, Kind.FILL_DISK),
)
_ON_ANY = (Kind.KILL, Kind.POWER_CUT, Kind.FREEZE, Kind.ISOLATE, Kind.MUTE, Kind.DEAFEN, Kind.SLOW)
_OPERATIONS = (Kind.FAILOVER, Kind.BACKTRACK, Kind.BULK_LOAD, Kind.BULK_LOAD)
_CUT_FROM = ((WRITER,), (WRITER,), ("control",), NODES, (WRITER, *NODES))
_STEPS = (
    *("calls Fence", "calls Adopt", "calls GetLog", "calls PutManifest", "recovery planned"),
    *("copying a volume", "copy rebuilt", "deleted WAL", "membership change"),
)
"""Steps of the protocols that last only milliseconds, and that a fault at a random time misses."""
_MOST_LOST_DISKS = 2


def of_seed(seed):
    """Draw a scenario. Each has only some kinds of fault, so that those meet each other often."""
    random = Random(seed)
    on_nodes, on_any = random.sample(_ON_NODES, 3), random.sample(_ON_ANY, 2)
    faults = []

    def add(kind, machines, longest_s):
        # Faults that begin within milliseconds of each other meet the same append or recovery.
        near = random.choice(faults).at_s if faults and random.random() < 0.4 else None
        at_s = random.uniform(0, _FAULTS_S) if near is None else near + random.expovariate(5)
        peers = random.choice(_CUT_FROM) if kind is Kind.CUT else ()
        after = random.choice(_STEPS) if kind not in _OPERATIONS and random.random() < 0.2 else ""
        for_s = random.uniform(0, longest_s)
        faults.append(Fault(at_s, kind, tuple(machines), for_s, peers, after))

    for _ in range(random.randint(0, 2)):
        add(random.choice(_OPERATIONS), [WRITER], 0)
    for _ in range(random.randint(0, 3)):
        add(random.choice(on_any), [random.choice((WRITER, WRITER, WRITER, "control"))], 4)
    for _ in range(random.randint(1, 5)):
        nodes = sorted(random.sample(NODES, random.choice((1, 1, 2, 2, 3, 6))))
        add(random.choice(on_nodes), nodes, random.choice((0.5, 3, 10)))
    for node in random.sample(NODES, random.choice((0, 0, 1, _MOST_LOST_DISKS))):
        add(Kind.LOSE_DISK, [node], 2)
    if random.random() < 0.15:
        add(Kind.DRAIN, ["sn-1"], 0)
    return Scenario(
        seed=seed,
        faults=tuple(sorted(faults, key=lambda each: each.at_s)),
        page_copies=random.choice((3, 6)),
        history_bytes=random.choice((0, 0, 512 << 10)),
        delay_s=random.choice((0, 0.005, 0.03)),
        is_encrypted=random.random() < 0.3,
    )
