"""The `faults` section of an experiment file: the kinds of fault, and their parser. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial

from boreal.model.replay_lag import MAX_READER_LAG_S
from boreal.names import CONTROL, ENDPOINTS, INSTANCE_NAMES, REPLICATOR, ZONES, is_storage_node
from boreal.system.credential_faults import DEFAULT_GAP_S, MAX_GAP_S
from lab.spec.document import Value
from lab.spec.regions_spec import PRIMARY, SECONDARY, RegionsSpec

_MAX_TRIGGERS = 100
_MAX_TARGETS = 20
MAX_DURATION_S = 3600.0
MIN_REMAINING_S = 1.0
"""The least time between the start of a fault and the end of the experiment."""
_DEFAULT_FAULT_S = 5.0
_NO_READER = "there is no reader; add `cluster: {readers: 1}` at the top"
NO_REGIONS = "needs a global cluster; add `regions: {secondaries: {us-east-2: }}` at the top"

WRITER, READER, STORAGE_NODE, ZONE = "writer", "reader", "storage-node", "zone"
WRITERS_ZONE = "writers-zone"
"""The fault target for the storage nodes and the instances in the zone of the current writer."""
FLEET = "fleet"
"""The fault target for all processes of a temporary fleet, as if it had a machine to itself."""
NEW_NODE = "new-node"
"""The fault target for the storage node that is taking a member's place."""
ZONE_NAMES = {f"zone-{zone}": zone for zone in sorted(set(ZONES.values()))}

_STORAGE_TARGETS = (STORAGE_NODE, NEW_NODE, ZONE, *ZONE_NAMES, *ZONES)
COPYING, JOINING = "copying", "joining"
"""The steps of a membership change that a fault can wait for: the new node's copy, and its
joining.
"""


class FaultKind(StrEnum):
    """The faults, by their names in experiment files."""

    KILL = "kill"
    FREEZE = "freeze"
    SLOW_PROCESS = "slow-process"
    POWER_CUT = "power-cut"
    RESTART = "restart"
    KILL_AGENT = "kill-agent"
    FREEZE_AGENT = "freeze-agent"
    KILL_SERVER = "kill-server"
    FREEZE_SERVER = "freeze-server"
    KILL_BACKEND = "kill-backend"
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
    REBOOT = "reboot"
    LAG = "lag"
    PAUSE = "pause"
    ROTATE = "rotate"
    EXPIRE = "expire"
    BLUE_GREEN = "blue-green"
    RUN = "run"
    CLONE = "clone"
    ADD_NODE = "add-node"
    DRAIN = "drain"
    REPLACE = "replace"
    SWITCHOVER = "switchover"
    REGION_FAILOVER = "region-failover"


INSTANCE_FAULTS = frozenset(
    {
        FaultKind.KILL_AGENT,
        FaultKind.FREEZE_AGENT,
        FaultKind.KILL_SERVER,
        FaultKind.FREEZE_SERVER,
        FaultKind.KILL_BACKEND,
    }
)
"""Faults that hit only one part of an instance."""

DISK_FAULTS = {
    FaultKind.SLOW_DISK: "slow",
    FaultKind.FAILING_DISK: "failing",
    FaultKind.FULL_DISK: "full",
    FaultKind.WRONG_CLOCK: "clock",
}
"""Faults for which a storage node preloads a library, with disks.py's names for them."""
CREDENTIAL_FAULTS = {FaultKind.ROTATE: "secret", FaultKind.EXPIRE: "tokens"}
"""Faults after which clients need new credentials, each with its only target."""
ROUTINE_EVENTS = {FaultKind.LAG: "readers", FaultKind.PAUSE: "cluster"}
"""Events during which no check may fail, each with its only target."""
_STORAGE_FAULTS = {*DISK_FAULTS, FaultKind.FLIPPED_BITS}
"""The faults that can hit a storage node, but no other single process."""
_FLEET_FAULTS = frozenset({FaultKind.POWER_CUT, FaultKind.FULL_DISK, FaultKind.WRONG_CLOCK})
"""Faults whose target may be `fleet`."""
_WITHOUT_PAUSE = frozenset(
    {FaultKind.RESTART, FaultKind.FAILOVER, FaultKind.REBOOT, FaultKind.POWER_CUT}
)
NETWORK_FAULTS = frozenset(
    {
        FaultKind.CUT_OFF,
        FaultKind.MUTE,
        FaultKind.DEAF,
        FaultKind.SLOW_NETWORK,
        FaultKind.LOSSY_NETWORK,
    }
)
"""The faults that need the fault proxy, between processes or between regions."""
ROLE_CHANGES = frozenset({FaultKind.SWITCHOVER, FaultKind.REGION_FAILOVER})
"""Actions that move a global cluster's primary."""
_REGION_FAULTS = frozenset({FaultKind.KILL, FaultKind.FREEZE, *NETWORK_FAULTS})
"""Faults whose target may be a whole region."""
MEMBERSHIP_CHANGES = frozenset({FaultKind.DRAIN, FaultKind.REPLACE})
FLEET_CHANGES = frozenset({FaultKind.ADD_NODE, *MEMBERSHIP_CHANGES})
"""Actions that add or remove a storage node."""
PLANNED_CHANGES = frozenset({FaultKind.BLUE_GREEN, FaultKind.RUN})
"""Actions that last until they are done, while the schedule pauses."""
_NOT_UNDONE = PLANNED_CHANGES | frozenset(
    {FaultKind.FAILOVER, FaultKind.REBOOT, FaultKind.CLONE, *ROLE_CHANGES, *FLEET_CHANGES}
)
_DEFAULT_DELAY_S = 0.1
_DEFAULT_LAG_S = 1.0
_MAX_DELAY_S = 10.0
_DEFAULT_LOSS_PERCENT = 5.0
_DEFAULT_SHIFT_S = 3600.0
_MAX_SHIFT_S = 3650 * 86400.0
_DEFAULT_STOPPED_S, _DEFAULT_RUNNING_S = 0.28, 0.02
_PARAMETERS = {
    **dict.fromkeys(("ahead", "behind"), frozenset({FaultKind.WRONG_CLOCK})),
    **dict.fromkeys(("stopped", "running"), frozenset({FaultKind.SLOW_PROCESS})),
    "towards": NETWORK_FAULTS,
    "by": frozenset({FaultKind.SLOW_NETWORK, FaultKind.LAG}),
    "percent": frozenset({FaultKind.LOSSY_NETWORK}),
}
_ACTION_FIELDS = ("for", "in", "while", *_PARAMETERS, *(kind.value for kind in FaultKind))


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """A fault with its targets and parameters."""

    kind: FaultKind
    targets: tuple[str, ...]
    """The names or roles of the processes or zones to hit. For a failover, the new writer."""
    for_s: float
    """How long the fault lasts before it is undone."""
    towards: tuple[str, ...] = ()
    """The other end of a network fault; if empty, all other processes."""
    by_s: float = 0.0
    """The mean added latency, the readers' lag, or how far a clock is ahead."""
    stopped_s: float = 0.0
    """How long a slow process is stopped in each cycle."""
    running_s: float = 0.0
    """How long a slow process runs in each cycle."""
    share: float = 0.0
    """The fraction of packets lost."""
    on_regions: bool = False
    """Whether `targets` and `towards` are regions."""
    within: str = ""
    """The region, by name or role, whose processes are the targets; if empty, the primary."""
    awaits: str = ""
    """The step of a membership change at which the fault begins; if empty, it begins at once."""
    command: str = ""
    """The shell command that `run` runs."""
    stalls_s: float = 0.0
    """How long a local instance's commits stall before it is killed, so that some are in flight."""

    @property
    def on_fleet(self) -> bool:
        """Whether the fault's target is the whole fleet."""
        return self.targets == (FLEET,)

    @property
    def is_exclusive(self) -> bool:
        """Whether the fault must run alone: it is a planned change or a pause, or takes away the
        disk that others need to be undone.
        """
        takes_disk = self.on_fleet and self.kind is not FaultKind.WRONG_CLOCK
        return takes_disk or self.kind in {*PLANNED_CHANGES, FaultKind.PAUSE}

    def __str__(self) -> str:
        if self.kind in PLANNED_CHANGES:
            return self.kind
        joined = ", ".join(self.targets)
        if self.within:
            joined += f" in {self.within}"
        if self.kind is FaultKind.FAILOVER or self.kind in ROLE_CHANGES:
            return f"{self.kind} to {joined}"
        towards = f" towards {', '.join(self.towards)}" if self.towards else ""
        return f"{self.kind} {joined}{towards}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Trigger:
    """An entry of `faults`: when it fires, and its actions."""

    at_s: float
    every_s: float | None
    """The interval at which the trigger repeats; None if it fires once."""
    choices: tuple[Action, ...]
    """The alternative actions, of which the seed picks one each time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """The readers and regions of the experiment's cluster, which its faults can name as targets."""

    readers: int
    regions: RegionsSpec | None


def required_regions(regions: RegionsSpec | None, place: Value, what: str) -> RegionsSpec:
    """Return `regions`, or raise BadUsage at `place` if the file has none although `what` needs
    it.
    """
    return regions or place.refuse(f"{what} {NO_REGIONS}")


def parse_triggers(value: Value | None, duration_s: float, scope: Scope) -> tuple[Trigger, ...]:
    """Parse the `faults` list of an experiment file. Raises BadUsage."""
    items = value.items() if value and not value.is_empty else []
    if value and len(items) > _MAX_TRIGGERS:
        value.refuse(f"these are {len(items)} faults; {_MAX_TRIGGERS} are the limit")
    return tuple(_trigger(each, duration_s, scope) for each in items)


def _trigger(value: Value, duration_s: float, scope: Scope) -> Trigger:
    fields = value.fields(("at", "every", "one-of", *_ACTION_FIELDS))
    if not fields.keys() & {"at", "every"}:
        value.refuse("the fault has no time; add `at: 10s`, or `every: 10s`")
    every_s = fields["every"].duration_s(1, MAX_DURATION_S) if "every" in fields else None
    at_s = fields["at"].duration_s(0, MAX_DURATION_S) if "at" in fields else every_s or 0.0
    if at_s > duration_s - MIN_REMAINING_S:
        (fields.get("at") or fields["every"]).refuse(
            f"{at_s:g}s is too late: the duration is {duration_s:g}s, and a fault must begin "
            f"{MIN_REMAINING_S:g}s before its end"
        )
    if "one-of" not in fields:
        return Trigger(at_s=at_s, every_s=every_s, choices=(_action(value, fields, scope),))
    if fields.keys() & {*_ACTION_FIELDS}:
        value.refuse("put the action and its `for` inside `one-of`, or use no `one-of`")
    items = fields["one-of"].items()
    if not items:
        fields["one-of"].refuse("`one-of` is empty; list actions such as `- kill: writer`")
    choices = tuple(_action(each, each.fields(_ACTION_FIELDS), scope) for each in items)
    return Trigger(at_s=at_s, every_s=every_s, choices=choices)


def _action(value: Value, fields: Mapping[str, Value], scope: Scope) -> Action:
    words = [kind.value for kind in FaultKind if kind.value in fields]
    if len(words) != 1:
        value.refuse(f"name exactly one of {', '.join(FaultKind)} here, such as `kill: writer`")
    kind, named = FaultKind(words[0]), fields[words[0]]
    if kind in _NOT_UNDONE and "for" in fields:
        fields["for"].refuse(f"a {kind} is not undone; leave out `for`")
    own_parsers: dict[FaultKind, Callable[[FaultKind, Value, Mapping[str, Value]], Action]] = {
        **dict.fromkeys(CREDENTIAL_FAULTS, _on_credentials),
        **dict.fromkeys(PLANNED_CHANGES, _planned_change),
        **dict.fromkeys(ROUTINE_EVENTS, partial(_routine_event, scope=scope)),
    }
    if kind in own_parsers:
        return own_parsers[kind](kind, named, fields)
    default_s = 0.0 if kind in _WITHOUT_PAUSE else _DEFAULT_FAULT_S
    for_s = fields["for"].duration_s(0, MAX_DURATION_S) if "for" in fields else default_s
    action = replace(_with_parameters(kind, fields), for_s=for_s)
    if "while" in fields:
        if kind is FaultKind.CLONE:
            fields["while"].refuse("a clone pauses the schedule, so it cannot wait; use `at` alone")
        step = fields["while"].word((COPYING, JOINING), "step of a membership change")
        action = replace(action, awaits=step)
    if kind is FaultKind.POWER_CUT or (not named.is_list and named.text() == FLEET):
        if kind not in _FLEET_FAULTS:
            named.refuse(f"the fleet can be the target of {', '.join(sorted(_FLEET_FAULTS))} only")
        if scope.regions or "in" in fields:
            named.refuse(f"`{FLEET}` cannot be combined with `regions` or `in`; leave one out")
        return replace(action, targets=(named.word((FLEET,), "target of a power cut"),))
    if _names_regions(kind, named, scope):
        return _on_regions(
            action, named, fields, required_regions(scope.regions, named, "this fault")
        )
    return _on_processes(action, named, fields, scope)


def _routine_event(
    kind: FaultKind, named: Value, fields: Mapping[str, Value], scope: Scope
) -> Action:
    """Parse `lag`, or `pause`, which lasts until the cluster has resumed."""
    is_lag = kind is FaultKind.LAG
    for word in fields.keys() & {"in", "while", *(() if is_lag else ("for",))}:
        fields[word].refuse(f"`{word}` does not go with {kind}; leave it out")
    target = named.word((ROUTINE_EVENTS[kind],), f"target of `{kind}`")
    action = replace(_with_parameters(kind, fields), targets=(target,))
    if not is_lag:
        return action
    if not scope.readers:
        named.refuse(_NO_READER)
    return replace(
        action,
        for_s=fields["for"].duration_s(0, MAX_DURATION_S) if "for" in fields else _DEFAULT_FAULT_S,
        by_s=fields["by"].duration_s(0.001, MAX_READER_LAG_S) if "by" in fields else _DEFAULT_LAG_S,
    )


def _on_credentials(kind: FaultKind, named: Value, fields: Mapping[str, Value]) -> Action:
    """Parse `rotate`, whose `for` is how long the secret has the former password, or `expire`."""
    is_rotation = kind is FaultKind.ROTATE
    for word in ("in", "while", *(() if is_rotation else ("for",))):
        if word in fields:
            fields[word].refuse(f"`{word}` does not go with {kind}; leave it out")
    default_s = DEFAULT_GAP_S if is_rotation else 0.0
    return replace(
        _with_parameters(kind, fields),
        targets=(named.word((CREDENTIAL_FAULTS[kind],), f"target of `{kind}`"),),
        for_s=fields["for"].duration_s(0, MAX_GAP_S) if "for" in fields else default_s,
    )


def _planned_change(kind: FaultKind, named: Value, fields: Mapping[str, Value]) -> Action:
    for word in fields.keys() & {"while", "in"}:
        fields[word].refuse(f"`{word}` does not go with {kind}; leave it out")
    if kind is FaultKind.BLUE_GREEN:
        named.word(("cluster",), "target of a switchover")
    elif named.is_empty or "\0" in named.text():
        named.refuse("`run` needs a shell command: write `run: ./migrate`")
    command = named.text() if kind is FaultKind.RUN else ""
    return replace(_with_parameters(kind, fields), command=command)


def _with_parameters(kind: FaultKind, fields: Mapping[str, Value]) -> Action:
    """Return an action without targets, with the fields parsed that only some kinds of
    fault have.
    """
    found = Action(kind=kind, targets=(), for_s=0.0)
    for word, fault_kinds in _PARAMETERS.items():
        if word in fields and kind not in fault_kinds:
            fields[word].refuse(
                f"`{word}` goes with {', '.join(sorted(fault_kinds))}, not with {kind}"
            )

    def delay_s(word: str, default_s: float) -> float:
        return fields[word].duration_s(0.001, _MAX_DELAY_S) if word in fields else default_s

    if kind is FaultKind.SLOW_PROCESS:
        found = replace(
            found,
            stopped_s=delay_s("stopped", _DEFAULT_STOPPED_S),
            running_s=delay_s("running", _DEFAULT_RUNNING_S),
        )
    if kind is FaultKind.WRONG_CLOCK:
        found = replace(found, by_s=_shift_s(fields))
    if kind is FaultKind.SLOW_NETWORK:
        found = replace(found, by_s=delay_s("by", _DEFAULT_DELAY_S))
    if kind is FaultKind.LOSSY_NETWORK:
        percent = (
            fields["percent"].number(0.1, 90) if "percent" in fields else _DEFAULT_LOSS_PERCENT
        )
        found = replace(found, share=percent / 100)
    return found


def _shift_s(fields: Mapping[str, Value]) -> float:
    if "behind" in fields:
        if "ahead" in fields:
            fields["behind"].refuse("a clock is either `ahead` or `behind`; leave one out")
        return -fields["behind"].duration_s(1, _MAX_SHIFT_S)
    return fields["ahead"].duration_s(1, _MAX_SHIFT_S) if "ahead" in fields else _DEFAULT_SHIFT_S


def _named(value: Value, what: str) -> list[Value]:
    """Return a fault's targets, given as one word or a list.

    Raises BadUsage for none or too many.
    """
    items = value.items() if value.is_list else [value]
    if not 0 < len(items) <= _MAX_TARGETS:
        value.refuse(f"name 1 to {_MAX_TARGETS} {what}")
    return items


def _towards(fields: Mapping[str, Value], what: str) -> list[Value]:
    if "towards" not in fields:
        return []
    return _named(fields["towards"], f"{what} in `towards`, or leave it out")


def _names_regions(kind: FaultKind, named: Value, scope: Scope) -> bool:
    if kind in ROLE_CHANGES or (scope.regions and kind in NETWORK_FAULTS):
        return True
    words = scope.regions.targets if scope.regions else (PRIMARY, SECONDARY)
    return any(each.text() in words for each in _named(named, "processes"))


def _on_regions(
    action: Action, named: Value, fields: Mapping[str, Value], regions: RegionsSpec
) -> Action:
    if "in" in fields:
        fields["in"].refuse("`in` says where a process is, and this fault's target is a region")
    if action.kind in ROLE_CHANGES:
        target = named.word((SECONDARY, *regions.names), "region that can be promoted")
        return replace(action, targets=(target,), for_s=0.0, on_regions=True)
    if action.kind not in _REGION_FAULTS:
        named.refuse(f"a region can be the target of {', '.join(sorted(_REGION_FAULTS))} only")
    what = "region (with `regions`, network faults are on the links between them)"
    what = what if action.kind in NETWORK_FAULTS else "region, as another of the targets is"
    return replace(
        action,
        targets=tuple(each.word(regions.targets, what) for each in _named(named, "regions")),
        towards=tuple(each.word(regions.targets, what) for each in _towards(fields, "regions")),
        on_regions=True,
    )


def _on_processes(
    action: Action, named: Value, fields: Mapping[str, Value], scope: Scope
) -> Action:
    readers, within = scope.readers, fields.get("in")
    if within:
        targets = required_regions(scope.regions, within, "`in`").targets
        action = replace(action, within=within.word(targets, "region"))
    return replace(
        action,
        targets=_processes(action.kind, named, scope),
        towards=tuple(
            _target(each, readers, _targets(readers)) for each in _towards(fields, "processes")
        ),
    )


def _processes(kind: FaultKind, named: Value, scope: Scope) -> tuple[str, ...]:
    readers = scope.readers
    if kind is FaultKind.CLONE:
        return (named.word(("cluster",), "source of a clone"),)
    if kind is FaultKind.FAILOVER:
        if not readers:
            named.refuse(_NO_READER)
        return (_target(named, readers, (READER, *_instances(readers))),)
    if kind is FaultKind.ADD_NODE:
        return (named.word((ZONE, *ZONE_NAMES), "zone"),)
    if kind in MEMBERSHIP_CHANGES:
        return (_word(named, (STORAGE_NODE, *ZONE_NAMES, *ZONES), "storage node or zone"),)
    if kind in _STORAGE_FAULTS:
        return tuple(
            _word(each, _STORAGE_TARGETS, "storage node") for each in _named(named, "processes")
        )
    known = _targets_of(kind, readers)
    if scope.regions and CONTROL in known:
        known = (*known, REPLICATOR)
    return tuple(_target(each, readers, known) for each in _named(named, "processes"))


def _instances(readers: int) -> tuple[str, ...]:
    return INSTANCE_NAMES[: readers + 1]


def _targets(readers: int) -> tuple[str, ...]:
    return (
        WRITER,
        WRITERS_ZONE,
        READER,
        CONTROL,
        ENDPOINTS,
        *_STORAGE_TARGETS,
        *_instances(readers),
    )


def _targets_of(kind: FaultKind, readers: int) -> tuple[str, ...]:
    instances = (WRITER, READER, *_instances(readers))
    if kind is FaultKind.LOST_DISK:
        return *_STORAGE_TARGETS, WRITERS_ZONE, *instances
    return instances if kind in {*INSTANCE_FAULTS, FaultKind.REBOOT} else _targets(readers)


def _target(value: Value, readers: int, known: Collection[str]) -> str:
    word = value.text()
    if not readers and word == READER:
        value.refuse(_NO_READER)
    if word in INSTANCE_NAMES and word not in known:
        value.refuse(f"there is no {word}: with `readers: {readers}` there are {', '.join(known)}")
    return _word(value, known, "process or role")


def _word(value: Value, known: Collection[str], what: str) -> str:
    """Return a target word from `known`, or any storage node's name, since a fleet may have
    grown.
    """
    if STORAGE_NODE in known and is_storage_node(value.text()):
        return value.text()
    return value.word(known, what)
