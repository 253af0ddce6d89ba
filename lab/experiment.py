"""What an experiment's file says. Pure.

The words that workloads and checkers bring are told by `Words`. Whoever reads a file gets an
experiment that makes sense for the cluster it asks for, or BadUsage with the line that does not.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from boreal.names import CONTROL, ENDPOINTS, INSTANCE_NAMES, ZONES
from lab.checkers import Expectation
from lab.document import Value, read, suggestion

MOST_READERS = 5
MOST_CLIENTS = 200
_MOST_RATE = 100_000
_MOST_WORKLOADS = 10
_MOST_OCCASIONS = 100
_MOST_SAID = 20
_LONGEST_S = 3600.0
LEAST_LEFT_S = 1.0
"""A fault that begins later than so long before the end would hit nobody."""
_USUALLY_AWAY_S = 5.0
_NO_READER = "there is no reader; say `cluster: {readers: 1}` at the top"

WRITER, READER, STORAGE_NODE, ZONE = "writer", "reader", "storage-node", "zone"
ZONE_NAMES = {f"zone-{zone}": zone for zone in sorted(set(ZONES.values()))}

_OF_STORAGE = (STORAGE_NODE, ZONE, *ZONE_NAMES, *ZONES)

WHOLE_AGAIN, PAGES_AGREE = "whole-again", "pages-agree"
_SECONDS = "seconds"
OF_THE_CLUSTER = {WHOLE_AGAIN: _SECONDS, PAGES_AGREE: ""}
"""Expectations that no history tells of, with the units of their bounds: the runner looks at the
cluster."""


class Deed(StrEnum):
    """What can be done to processes."""

    KILL = "kill"
    FREEZE = "freeze"
    RESTART = "restart"
    SLOW_DISK = "slow-disk"
    FAILING_DISK = "failing-disk"
    FULL_DISK = "full-disk"
    LOST_DISK = "lost-disk"
    FLIPPED_BITS = "flipped-bits"
    WRONG_CLOCK = "wrong-clock"
    CUT_OFF = "cut-off"
    MUTE = "mute"
    DEAF = "deaf"
    SLOW_NETWORK = "slow-network"
    LOSSY_NETWORK = "lossy-network"
    FAILOVER = "failover"


OF_DISKS = {
    Deed.SLOW_DISK: "slow",
    Deed.FAILING_DISK: "failing",
    Deed.FULL_DISK: "full",
    Deed.WRONG_CLOCK: "clock",
}
"""What a storage node runs with, as disk.c calls it."""
_OF_NODES = {*OF_DISKS, Deed.LOST_DISK, Deed.FLIPPED_BITS}
"""Those that only storage nodes can suffer."""
OF_THE_NETWORK = frozenset(
    {Deed.CUT_OFF, Deed.MUTE, Deed.DEAF, Deed.SLOW_NETWORK, Deed.LOSSY_NETWORK}
)
"""Those that need a proxy between the processes."""
_USUALLY_LATE_S = 0.1
_MOST_LATE_S = 10.0
_USUALLY_LOST = 5.0
_DETAILS = {
    "towards": OF_THE_NETWORK,
    "by": frozenset({Deed.SLOW_NETWORK}),
    "percent": frozenset({Deed.LOSSY_NETWORK}),
}
_OF_ACTIONS = ("for", *_DETAILS, *Deed)


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """One thing that is done."""

    deed: Deed
    targets: tuple[str, ...]
    """Names and roles, each of a process or of a zone. Of a failover: who is to be the writer."""
    for_s: float
    """After which it is undone."""
    towards: tuple[str, ...] = ()
    """Of the network: between whom and the targets. Nobody is named: all others."""
    by_s: float = 0.0
    """How much later what is sent arrives, in the mean."""
    share: float = 0.0
    """Of the packets that are lost."""

    def __str__(self) -> str:
        joined = ", ".join(self.targets)
        if self.deed is Deed.FAILOVER:
            return f"{self.deed} to {joined}"
        towards = f" towards {', '.join(self.towards)}" if self.towards else ""
        return f"{self.deed} {joined}{towards}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Occasion:
    """When something is done, and what."""

    at_s: float
    every_s: float | None
    """None: once."""
    choices: tuple[Action, ...]
    """Of which the seed picks one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """One workload and its clients."""

    name: str
    kind: str
    clients: int
    rate: float | None
    """Operations a second of all its clients; None: as many as they can."""
    options: Mapping[str, Any]
    place: str
    """Where the file says it, for errors that only the workload itself finds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Expected:
    """What must hold."""

    name: str
    bound: float | None
    """Seconds or a number; None: it has none, or the usual."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Experiment:
    """Invariant: every target can exist in its cluster, and every fault begins within its time."""

    name: str
    description: str
    readers: int
    duration_s: float
    loads: tuple[Load, ...]
    occasions: tuple[Occasion, ...]
    expectations: tuple[Expected, ...]

    @property
    def deeds(self) -> frozenset[Deed]:
        """All that may be done."""
        return frozenset(action.deed for each in self.occasions for action in each.choices)

    @property
    def needs_proxy(self) -> bool:
        """Whether the network is among its faults."""
        return bool(self.deeds & OF_THE_NETWORK)


@dataclass(frozen=True, slots=True, kw_only=True)
class Words:
    """What can be said besides the words of this module."""

    kinds: Collection[str]
    """Of workloads."""
    expectations: Mapping[str, Expectation]


def parse(text: str, source: str, name: str, words: Words) -> Experiment:
    """Read a file's content. BadUsage names `source`, the line, and what would be right."""
    root = read(text, source)
    said = root.fields(
        ("description", "cluster", "duration", "workloads", "faults", "expectations")
    )
    for needed in ("duration", "workloads", "expectations"):
        if needed not in said:
            root.refuse(f"`{needed}` is missing; `boreal experiment show` has examples")
    duration_s = said["duration"].duration_s(1, _LONGEST_S)
    readers = _readers(said.get("cluster"))
    loads = _loads(said["workloads"], words.kinds)
    return Experiment(
        name=name,
        description=" ".join(said["description"].text().split()) if "description" in said else "",
        readers=readers,
        duration_s=duration_s,
        loads=loads,
        occasions=_occasions(said.get("faults"), duration_s, readers),
        expectations=_expectations(said["expectations"], words.expectations, loads),
    )


def _readers(cluster: Value | None) -> int:
    said = cluster.fields(("readers",)) if cluster else {}
    return said["readers"].count(0, MOST_READERS) if "readers" in said else 0


# --- workloads -----------------------------------------------------------------------------------


def _loads(value: Value, kinds: Collection[str]) -> tuple[Load, ...]:
    said = value.fields()
    if not 1 <= len(said) <= _MOST_WORKLOADS:
        value.refuse(f"there must be 1 to {_MOST_WORKLOADS} workloads")
    return tuple(_load(name, each, kinds) for name, each in said.items())


def _load(name: str, value: Value, kinds: Collection[str]) -> Load:
    said = {} if value.is_empty else value.fields(("kind", "clients", "rate", "options"))
    if "kind" in said:
        kind = said["kind"].word(kinds, "kind of workload")
    elif name in kinds:
        kind = name
    else:
        value.refuse(
            f"of which kind is `{name[:60]}`? Say `kind:` below it; {suggestion(name, kinds)}"
        )
    options = said.get("options")
    return Load(
        name=name,
        kind=kind,
        clients=said["clients"].count(1, MOST_CLIENTS) if "clients" in said else 1,
        rate=said["rate"].number(0.1, _MOST_RATE) if "rate" in said else None,
        options={k: each.plain() for k, each in options.fields().items()} if options else {},
        place=(options or value).place,
    )


# --- faults --------------------------------------------------------------------------------------


def _occasions(value: Value | None, duration_s: float, readers: int) -> tuple[Occasion, ...]:
    items = value.items() if value and not value.is_empty else []
    if value and len(items) > _MOST_OCCASIONS:
        value.refuse(f"these are {len(items)} faults; {_MOST_OCCASIONS} are the limit")
    return tuple(_occasion(each, duration_s, readers) for each in items)


def _occasion(value: Value, duration_s: float, readers: int) -> Occasion:
    said = value.fields(("at", "every", "one-of", *_OF_ACTIONS))
    if not said.keys() & {"at", "every"}:
        value.refuse("when? Say `at: 10s`, or `every: 10s`")
    every_s = said["every"].duration_s(1, _LONGEST_S) if "every" in said else None
    at_s = said["at"].duration_s(0, _LONGEST_S) if "at" in said else every_s or 0.0
    if at_s > duration_s - LEAST_LEFT_S:
        (said.get("at") or said["every"]).refuse(
            f"{at_s:g}s is too late: the duration is {duration_s:g}s, and a fault must begin "
            f"{LEAST_LEFT_S:g}s before its end"
        )
    if "one-of" not in said:
        return Occasion(at_s=at_s, every_s=every_s, choices=(_action(value, said, readers),))
    if said.keys() & {*_OF_ACTIONS}:
        value.refuse("say what is done, and for how long, within `one-of` or without it, not both")
    items = said["one-of"].items()
    if not items:
        said["one-of"].refuse("one of what? List actions such as `- kill: writer`")
    choices = tuple(_action(each, each.fields(_OF_ACTIONS), readers) for each in items)
    return Occasion(at_s=at_s, every_s=every_s, choices=choices)


def _action(value: Value, said: Mapping[str, Value], readers: int) -> Action:
    deeds = [deed for deed in Deed if deed in said]
    if len(deeds) != 1:
        value.refuse(f"say one of {', '.join(Deed)} here, such as `kill: writer`")
    (deed,) = deeds
    if deed is Deed.FAILOVER:
        if "for" in said:
            said["for"].refuse("a failover is not undone; leave out `for`")
        if not readers:
            said[deed].refuse(_NO_READER)
        targets: tuple[str, ...] = (_target(said[deed], readers, (READER, *_instances(readers))),)
    else:
        items = said[deed].items() if said[deed].is_list else [said[deed]]
        if deed in _OF_NODES:
            targets = tuple(each.word(_OF_STORAGE, "storage node") for each in items)
        else:
            targets = tuple(_target(each, readers, _targets(readers)) for each in items)
        if not targets or len(targets) > _MOST_SAID:
            said[deed].refuse(f"whom? Name 1 to {_MOST_SAID} processes")
    usually_s = 0.0 if deed in (Deed.RESTART, Deed.FAILOVER) else _USUALLY_AWAY_S
    for_s = said["for"].duration_s(0, _LONGEST_S) if "for" in said else usually_s
    return replace(_of_network(deed, said, readers), targets=targets, for_s=for_s)


def _of_network(deed: Deed, said: Mapping[str, Value], readers: int) -> Action:
    """What only faults of the network have: another one with these words is refused."""
    found = Action(deed=deed, targets=(), for_s=0.0)
    for word, deeds in _DETAILS.items():
        if word in said and deed not in deeds:
            said[word].refuse(f"`{word}` goes with {', '.join(sorted(deeds))}, not with {deed}")
    if "towards" in said:
        value = said["towards"]
        items = value.items() if value.is_list else [value]
        if not 0 < len(items) <= _MOST_SAID:
            value.refuse(f"towards whom? Name 1 to {_MOST_SAID} processes, or leave it out")
        towards = tuple(_target(each, readers, _targets(readers)) for each in items)
        found = replace(found, towards=towards)
    if deed is Deed.SLOW_NETWORK:
        by_s = said["by"].duration_s(0.001, _MOST_LATE_S) if "by" in said else _USUALLY_LATE_S
        found = replace(found, by_s=by_s)
    if deed is Deed.LOSSY_NETWORK:
        percent = said["percent"].number(0.1, 90) if "percent" in said else _USUALLY_LOST
        found = replace(found, share=percent / 100)
    return found


def _instances(readers: int) -> tuple[str, ...]:
    return INSTANCE_NAMES[: readers + 1]


def _targets(readers: int) -> tuple[str, ...]:
    return (WRITER, READER, CONTROL, ENDPOINTS, *_OF_STORAGE, *_instances(readers))


def _target(value: Value, readers: int, known: Collection[str]) -> str:
    word = value.text()
    if not readers and word == READER:
        value.refuse(_NO_READER)
    if word in INSTANCE_NAMES and word not in known:
        value.refuse(f"there is no {word}: with `readers: {readers}` there are {', '.join(known)}")
    return value.word(known, "process or role")


# --- expectations --------------------------------------------------------------------------------


def _expectations(
    value: Value, known: Mapping[str, Expectation], loads: Sequence[Load]
) -> tuple[Expected, ...]:
    found = [_expected(each, known, {load.kind for load in loads}) for each in value.items()]
    names = [each.name for each in found]
    if not found or len(set(names)) < len(names):
        value.refuse("name at least one expectation, and each once")
    return tuple(found)


def _expected(value: Value, known: Mapping[str, Expectation], kinds: AbstractSet[str]) -> Expected:
    names = (*known, *OF_THE_CLUSTER)
    bound: Value | None = None
    if value.has_fields:
        said = value.fields(names)
        if len(said) != 1:
            value.refuse("put each expectation after a `-` of its own")
        ((name, bound),) = said.items()
    else:
        name = value.word(names, "expectation")
    unit = known[name].BOUND if name in known else OF_THE_CLUSTER[name]
    if name in known and kinds.isdisjoint(judged := known[name].WORKLOADS):
        value.refuse(f"{name} judges only workloads of the kinds {', '.join(sorted(judged))}")
    may_lack = name in OF_THE_CLUSTER or known[name].USUAL is not None
    if unit and not may_lack and (bound is None or bound.is_empty):
        example = "10s" if unit == _SECONDS else "100"
        value.refuse(f"{name} needs a number of {unit}: write `- {name}: {example}`")
    return Expected(name=name, bound=_bound(name, bound, unit))


def _bound(name: str, bound: Value | None, unit: str) -> float | None:
    if bound is None or bound.is_empty:
        return None
    if not unit:
        bound.refuse(f"{name} takes no bound: write `- {name}`")
    return bound.duration_s(0.1, _LONGEST_S) if unit == _SECONDS else bound.number(1, 1e9)
