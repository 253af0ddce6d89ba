"""The schema and parser of experiment files. Pure.

`parse` returns an experiment that is valid for the cluster it asks for, or raises BadUsage with the
offending line.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, TypeVar

from boreal.capacity import (
    DEFAULT_SCALE_DOWN_S,
    SCALE_DOWN_SETTING,
    CapacityRange,
    parse_scale_down,
)
from boreal.errors import BadUsage
from boreal.names import CONTROL, ENDPOINTS, ENGINE_TITLES, INSTANCE_NAMES, REPLICATOR, ZONES
from boreal.regions import RPO_SETTING, parse_rpo
from boreal_cli.size import parse_bytes
from lab.checkers import Expectation, recovery_point, scaling
from lab.document import Value, read, suggestion
from lab.rates import RateCurve, parse_rate
from lab.regions_spec import PRIMARY, SECONDARY, RegionsSpec, parse_regions

MAX_READERS = 5
MAX_CLIENTS = 200
_MAX_WORKLOADS = 10
_MAX_TRIGGERS = 100
_MAX_TARGETS = 20
_MIN_CACHE_MIB = 16
_MAX_DURATION_S = 3600.0
MIN_REMAINING_S = 1.0
"""A fault must start at least this long before the end."""
_DEFAULT_FAULT_S = 5.0
_T = TypeVar("_T")
_CLUSTER_FIELDS = ("engine", "readers", "capacity", "cache-size", "settings")
_NO_READER = "there is no reader; add `cluster: {readers: 1}` at the top"
_NO_REGIONS = "needs a global cluster; add `regions: {secondaries: {us-east-2: }}` at the top"

WRITER, READER, STORAGE_NODE, ZONE = "writer", "reader", "storage-node", "zone"
ZONE_NAMES = {f"zone-{zone}": zone for zone in sorted(set(ZONES.values()))}

_STORAGE_TARGETS = (STORAGE_NODE, ZONE, *ZONE_NAMES, *ZONES)

WHOLE_AGAIN, PAGES_AGREE, TABLES_ARE_INTACT = "whole-again", "pages-agree", "tables-are-intact"
NO_SERVER_CRASHED = "no-server-crashed"
_OF_CAPACITY = (scaling.CAPACITY_SCALES, scaling.NO_OSCILLATION)
_SECONDS = "seconds"
CLUSTER_EXPECTATIONS = {
    WHOLE_AGAIN: _SECONDS,
    **dict.fromkeys((PAGES_AGREE, TABLES_ARE_INTACT, NO_SERVER_CRASHED, recovery_point.NAME), ""),
    **dict.fromkeys((scaling.NO_SESSION_DROPPED, *_OF_CAPACITY), ""),
}
"""Expectations that are checked on the cluster, not on the history, with their bounds' units."""


class FaultKind(StrEnum):
    """The faults, by their names in experiment files."""

    KILL = "kill"
    FREEZE = "freeze"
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
    CLONE = "clone"
    SWITCHOVER = "switchover"
    REGION_FAILOVER = "region-failover"


_FAULT_WORDS: Mapping[str, FaultKind] = {
    **{kind.value: kind for kind in FaultKind},
    "kill-postgres": FaultKind.KILL_SERVER,
    "freeze-postgres": FaultKind.FREEZE_SERVER,
}
"""Files of earlier releases have the last two."""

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
"""Faults that disk.c implements, with its names for them."""
_STORAGE_FAULTS = {*DISK_FAULTS, FaultKind.FLIPPED_BITS}
"""Faults that apply only to storage nodes."""
NETWORK_FAULTS = frozenset(
    {
        FaultKind.CUT_OFF,
        FaultKind.MUTE,
        FaultKind.DEAF,
        FaultKind.SLOW_NETWORK,
        FaultKind.LOSSY_NETWORK,
    }
)
"""Faults that need the proxy between the processes, or between the regions."""
ROLE_CHANGES = frozenset({FaultKind.SWITCHOVER, FaultKind.REGION_FAILOVER})
"""Actions that move a global cluster's primary."""
_REGION_FAULTS = frozenset({FaultKind.KILL, FaultKind.FREEZE, *NETWORK_FAULTS})
"""Faults whose target may be a whole region."""
_NOT_UNDONE = frozenset({FaultKind.FAILOVER, FaultKind.CLONE, *ROLE_CHANGES})
_DEFAULT_DELAY_S = 0.1
_MAX_DELAY_S = 10.0
_DEFAULT_LOSS_PERCENT = 5.0
_NETWORK_FIELDS = {
    "towards": NETWORK_FAULTS,
    "by": frozenset({FaultKind.SLOW_NETWORK}),
    "percent": frozenset({FaultKind.LOSSY_NETWORK}),
}
_ACTION_FIELDS = ("for", "in", *_NETWORK_FIELDS, *_FAULT_WORDS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """A fault with its targets and parameters."""

    kind: FaultKind
    targets: tuple[str, ...]
    """Names or roles of processes or zones. For a failover: the new writer."""
    for_s: float
    """The time after which it is undone."""
    towards: tuple[str, ...] = ()
    """The other end of a network fault; empty: all other processes."""
    by_s: float = 0.0
    """The mean added latency."""
    share: float = 0.0
    """The fraction of packets lost."""
    on_regions: bool = False
    """Whether `targets` and `towards` are regions."""
    within: str = ""
    """The region, or its role, whose processes the targets are; empty: the primary."""

    def __str__(self) -> str:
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
    """None: once."""
    choices: tuple[Action, ...]
    """The seed picks one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadSpec:
    """One workload and its clients."""

    name: str
    kind: str
    clients: int
    rate: float | RateCurve | None
    """Operations per second, for all its clients together; None: unlimited."""
    options: Mapping[str, Any]
    place: str
    """File and line, for errors that the workload finds in its options."""
    region: str = ""
    """The region whose global endpoint its clients use; empty: they follow the primary."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectationSpec:
    """An entry of `expectations`."""

    name: str
    bound: float | None
    """Seconds or a count; None: no bound, or the default."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Experiment:
    """A parsed file. Invariant: every target can exist, and every fault starts before the end."""

    name: str
    description: str
    engine: str | None
    """None: that of an existing cluster, or PostgreSQL for a temporary one."""
    readers: int
    duration_s: float
    loads: tuple[WorkloadSpec, ...]
    triggers: tuple[Trigger, ...]
    expectations: tuple[ExpectationSpec, ...]
    settings: Mapping[str, str] = field(default_factory=dict)
    capacity: CapacityRange | None = None
    """None: the instances of a temporary cluster are unlimited."""
    cache_bytes: int | None = None
    """The bound on the local pages of a temporary cluster's instances."""
    regions: RegionsSpec | None = None
    """`engine`, `readers` and `settings` are those of its first primary."""

    @property
    def rpo_s(self) -> float | None:
        """The setting rds.global_db_rpo; None if it is off."""
        return parse_rpo(self.settings.get(RPO_SETTING, "-1"))

    @property
    def scale_down_s(self) -> int:
        """The setting boreal.scale_down_delay."""
        return parse_scale_down(self.settings.get(SCALE_DOWN_SETTING, str(DEFAULT_SCALE_DOWN_S)))

    @property
    def curves(self) -> dict[str, RateCurve]:
        """The rates that change over time, by workload."""
        return {each.name: each.rate for each in self.loads if isinstance(each.rate, RateCurve)}

    def expects(self, name: str) -> bool:
        """Whether the file lists this expectation."""
        return any(each.name == name for each in self.expectations)

    @property
    def fault_kinds(self) -> frozenset[FaultKind]:
        """Every kind of fault that it may inject."""
        return frozenset(action.kind for each in self.triggers for action in each.choices)

    @property
    def needs_proxy(self) -> bool:
        """Whether it has network faults."""
        return bool(self.fault_kinds & NETWORK_FAULTS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Vocabulary:
    """The names that workloads and checkers contribute to the schema."""

    kinds: Collection[str]
    """The kinds of workload."""
    expectations: Mapping[str, Expectation]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Scope:
    """What a fault can name."""

    readers: int
    regions: RegionsSpec | None


def parse(text: str, source: str, name: str, vocabulary: Vocabulary) -> Experiment:
    """Parse a file's content. BadUsage names `source`, the line and a remedy."""
    root = read(text, source)
    fields = root.fields(
        ("description", "cluster", "regions", "duration", "workloads", "faults", "expectations")
    )
    for needed in ("duration", "workloads", "expectations"):
        if needed not in fields:
            root.refuse(f"`{needed}` is missing; `boreal experiment show` has examples")
    duration_s = fields["duration"].duration_s(1, _MAX_DURATION_S)
    cluster = fields["cluster"].fields(_CLUSTER_FIELDS) if "cluster" in fields else {}
    engine, readers, settings = _cluster(cluster)
    regions = parse_regions(fields["regions"], MAX_READERS) if "regions" in fields else None
    most_readers = max([readers, *(regions.secondaries.values() if regions else ())])
    scope = _Scope(readers=most_readers, regions=regions)
    loads = _loads(fields["workloads"], vocabulary.kinds, regions)
    experiment = Experiment(
        name=name,
        description=" ".join(fields["description"].text().split())
        if "description" in fields
        else "",
        engine=engine,
        readers=readers,
        duration_s=duration_s,
        loads=loads,
        triggers=_triggers(fields.get("faults"), duration_s, scope),
        expectations=_expectations(fields["expectations"], vocabulary.expectations, loads),
        settings=settings,
        capacity=_capacity(cluster["capacity"]) if "capacity" in cluster else None,
        cache_bytes=_cache_bytes(cluster["cache-size"]) if "cache-size" in cluster else None,
        regions=regions,
    )
    if regions and (experiment.capacity or any(map(experiment.expects, _OF_CAPACITY))):
        fields["regions"].refuse("capacity is not recorded with `regions`; leave one out")
    if regions and experiment.expects(NO_SERVER_CRASHED):
        fields["regions"].refuse(
            f"{NO_SERVER_CRASHED} is not checked with `regions`; leave one out"
        )
    if experiment.expects(recovery_point.NAME) and not regions:
        fields["expectations"].refuse(f"{recovery_point.NAME} {_NO_REGIONS}")
    if FaultKind.CLONE in experiment.fault_kinds:
        if regions:
            fields["faults"].refuse("`clone` cannot be combined with `regions`; leave one out")
        if experiment.needs_proxy:
            fields["faults"].refuse("`clone` cannot be combined with network faults; leave one out")
        if all(load.kind != "ledger" for load in loads):
            fields["faults"].refuse("`clone` is checked by reading a `ledger` workload; add one")
    return experiment


def _parsed(value: Value, read_by: Callable[[str], _T]) -> _T:
    """Adds the line to a BadUsage of `read_by`."""
    text = value.text()
    try:
        return read_by(text)
    except BadUsage as error:
        value.refuse(error.message)


def _capacity(value: Value) -> CapacityRange:
    found = _parsed(value, CapacityRange.parse)
    if not found.min_acu:
        value.refuse("an experiment's cluster must not pause; give a MIN of at least 0.5")
    return found


def _cache_bytes(value: Value) -> int:
    try:
        found = parse_bytes(value.text())
    except ValueError as error:
        value.refuse(f"this is not a size: {error}; write 16MB or 2GB")
    if found < _MIN_CACHE_MIB * 2**20:
        value.refuse(f"the cache is too small; {_MIN_CACHE_MIB}MB is the least")
    return found


def _cluster(fields: Mapping[str, Value]) -> tuple[str | None, int, dict[str, str]]:
    settings = fields["settings"].fields() if "settings" in fields else {}
    for name, read_by in ((RPO_SETTING, parse_rpo), (SCALE_DOWN_SETTING, parse_scale_down)):
        if name in settings:
            _parsed(settings[name], read_by)
    return (
        fields["engine"].word(ENGINE_TITLES, "engine") if "engine" in fields else None,
        fields["readers"].count(0, MAX_READERS) if "readers" in fields else 0,
        {name: value.text() for name, value in settings.items()},
    )


# --- workloads -----------------------------------------------------------------------------------


def _loads(
    value: Value, kinds: Collection[str], regions: RegionsSpec | None
) -> tuple[WorkloadSpec, ...]:
    fields = value.fields()
    if not 1 <= len(fields) <= _MAX_WORKLOADS:
        value.refuse(f"there must be 1 to {_MAX_WORKLOADS} workloads")
    return tuple(_load(name, each, kinds, regions) for name, each in fields.items())


def _load(
    name: str, value: Value, kinds: Collection[str], regions: RegionsSpec | None
) -> WorkloadSpec:
    known = ("kind", "clients", "rate", "options", "region")
    fields = {} if value.is_empty else value.fields(known)
    if "kind" in fields:
        kind = fields["kind"].word(kinds, "kind of workload")
    elif name in kinds:
        kind = name
    else:
        value.refuse(f"workload `{name[:60]}` needs a `kind:`; {suggestion(name, kinds)}")
    options, region = fields.get("options"), fields.get("region")
    rate = parse_rate(fields["rate"], _MAX_DURATION_S) if "rate" in fields else None
    if kind == "pgbench" and isinstance(rate, RateCurve):
        fields["rate"].refuse("pgbench has one rate; give a number, or use the kind `script`")
    return WorkloadSpec(
        name=name,
        kind=kind,
        clients=fields["clients"].count(1, MAX_CLIENTS) if "clients" in fields else 1,
        rate=rate,
        options={k: each.plain() for k, each in options.fields().items()} if options else {},
        place=(options or value).place,
        region=region.word(_required(regions, region, "`region`").names, "region")
        if region
        else "",
    )


def _required(regions: RegionsSpec | None, place: Value, what: str) -> RegionsSpec:
    return regions or place.refuse(f"{what} {_NO_REGIONS}")


# --- faults --------------------------------------------------------------------------------------


def _triggers(value: Value | None, duration_s: float, scope: _Scope) -> tuple[Trigger, ...]:
    items = value.items() if value and not value.is_empty else []
    if value and len(items) > _MAX_TRIGGERS:
        value.refuse(f"these are {len(items)} faults; {_MAX_TRIGGERS} are the limit")
    return tuple(_trigger(each, duration_s, scope) for each in items)


def _trigger(value: Value, duration_s: float, scope: _Scope) -> Trigger:
    fields = value.fields(("at", "every", "one-of", *_ACTION_FIELDS))
    if not fields.keys() & {"at", "every"}:
        value.refuse("the fault has no time; add `at: 10s`, or `every: 10s`")
    every_s = fields["every"].duration_s(1, _MAX_DURATION_S) if "every" in fields else None
    at_s = fields["at"].duration_s(0, _MAX_DURATION_S) if "at" in fields else every_s or 0.0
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


def _action(value: Value, fields: Mapping[str, Value], scope: _Scope) -> Action:
    words = [word for word in _FAULT_WORDS if word in fields]
    if len(words) != 1:
        value.refuse(f"name exactly one of {', '.join(FaultKind)} here, such as `kill: writer`")
    kind, named = _FAULT_WORDS[words[0]], fields[words[0]]
    if kind in _NOT_UNDONE and "for" in fields:
        fields["for"].refuse(f"a {kind} is not undone; leave out `for`")
    default_s = 0.0 if kind in (FaultKind.RESTART, FaultKind.FAILOVER) else _DEFAULT_FAULT_S
    for_s = fields["for"].duration_s(0, _MAX_DURATION_S) if "for" in fields else default_s
    action = replace(_network_action(kind, fields), for_s=for_s)
    if _names_regions(kind, named, scope):
        return _on_regions(action, named, fields, _required(scope.regions, named, "this fault"))
    return _on_processes(action, named, fields, scope)


def _network_action(kind: FaultKind, fields: Mapping[str, Value]) -> Action:
    """Parse `by` and `percent`. Only network faults may have them, or `towards`."""
    found = Action(kind=kind, targets=(), for_s=0.0)
    for word, fault_kinds in _NETWORK_FIELDS.items():
        if word in fields and kind not in fault_kinds:
            fields[word].refuse(
                f"`{word}` goes with {', '.join(sorted(fault_kinds))}, not with {kind}"
            )
    if kind is FaultKind.SLOW_NETWORK:
        by_s = fields["by"].duration_s(0.001, _MAX_DELAY_S) if "by" in fields else _DEFAULT_DELAY_S
        found = replace(found, by_s=by_s)
    if kind is FaultKind.LOSSY_NETWORK:
        percent = (
            fields["percent"].number(0.1, 90) if "percent" in fields else _DEFAULT_LOSS_PERCENT
        )
        found = replace(found, share=percent / 100)
    return found


def _named(value: Value, what: str) -> list[Value]:
    """The words of a fault's target."""
    items = value.items() if value.is_list else [value]
    if not 0 < len(items) <= _MAX_TARGETS:
        value.refuse(f"name 1 to {_MAX_TARGETS} {what}")
    return items


def _towards(fields: Mapping[str, Value], what: str) -> list[Value]:
    if "towards" not in fields:
        return []
    return _named(fields["towards"], f"{what} in `towards`, or leave it out")


def _names_regions(kind: FaultKind, named: Value, scope: _Scope) -> bool:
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
    action: Action, named: Value, fields: Mapping[str, Value], scope: _Scope
) -> Action:
    readers, within = scope.readers, fields.get("in")
    if within:
        targets = _required(scope.regions, within, "`in`").targets
        action = replace(action, within=within.word(targets, "region"))
    return replace(
        action,
        targets=_processes(action.kind, named, scope),
        towards=tuple(
            _target(each, readers, _targets(readers)) for each in _towards(fields, "processes")
        ),
    )


def _processes(kind: FaultKind, named: Value, scope: _Scope) -> tuple[str, ...]:
    readers = scope.readers
    if kind is FaultKind.CLONE:
        return (named.word(("cluster",), "source of a clone"),)
    if kind is FaultKind.FAILOVER:
        if not readers:
            named.refuse(_NO_READER)
        return (_target(named, readers, (READER, *_instances(readers))),)
    if kind in _STORAGE_FAULTS:
        return tuple(
            each.word(_STORAGE_TARGETS, "storage node") for each in _named(named, "processes")
        )
    known = _targets_of(kind, readers)
    if scope.regions and CONTROL in known:
        known = (*known, REPLICATOR)
    return tuple(_target(each, readers, known) for each in _named(named, "processes"))


def _instances(readers: int) -> tuple[str, ...]:
    return INSTANCE_NAMES[: readers + 1]


def _targets(readers: int) -> tuple[str, ...]:
    return (WRITER, READER, CONTROL, ENDPOINTS, *_STORAGE_TARGETS, *_instances(readers))


def _targets_of(kind: FaultKind, readers: int) -> tuple[str, ...]:
    instances = (WRITER, READER, *_instances(readers))
    if kind is FaultKind.LOST_DISK:
        return *_STORAGE_TARGETS, *instances
    return instances if kind in INSTANCE_FAULTS else _targets(readers)


def _target(value: Value, readers: int, known: Collection[str]) -> str:
    word = value.text()
    if not readers and word == READER:
        value.refuse(_NO_READER)
    if word in INSTANCE_NAMES and word not in known:
        value.refuse(f"there is no {word}: with `readers: {readers}` there are {', '.join(known)}")
    return value.word(known, "process or role")


# --- expectations --------------------------------------------------------------------------------


def _expectations(
    value: Value, known: Mapping[str, Expectation], loads: Sequence[WorkloadSpec]
) -> tuple[ExpectationSpec, ...]:
    found = [_expected(each, known, {load.kind for load in loads}) for each in value.items()]
    names = [each.name for each in found]
    if not found or len(set(names)) < len(names):
        value.refuse("name at least one expectation, and each once")
    return tuple(found)


def _expected(
    value: Value, known: Mapping[str, Expectation], kinds: AbstractSet[str]
) -> ExpectationSpec:
    names = (*known, *CLUSTER_EXPECTATIONS)
    bound: Value | None = None
    if value.has_fields:
        fields = value.fields(names)
        if len(fields) != 1:
            value.refuse("put each expectation after a `-` of its own")
        ((name, bound),) = fields.items()
    else:
        name = value.word(names, "known expectation")
    unit = known[name].BOUND if name in known else CLUSTER_EXPECTATIONS[name]
    workloads = {key: each.WORKLOADS for key, each in known.items()}
    workloads[recovery_point.NAME] = recovery_point.WORKLOADS
    workloads[scaling.NO_SESSION_DROPPED] = scaling.SESSION_WORKLOADS
    if kinds.isdisjoint(judged := workloads.get(name, kinds)):
        value.refuse(f"{name} judges only workloads of the kinds {', '.join(sorted(judged))}")
    may_lack = name in CLUSTER_EXPECTATIONS or known[name].DEFAULT_BOUND is not None
    if unit and not may_lack and (bound is None or bound.is_empty):
        example = "10s" if unit == _SECONDS else "100"
        value.refuse(f"{name} needs a number of {unit}: write `- {name}: {example}`")
    return ExpectationSpec(name=name, bound=_bound(name, bound, unit))


def _bound(name: str, bound: Value | None, unit: str) -> float | None:
    if bound is None or bound.is_empty:
        return None
    if not unit:
        bound.refuse(f"{name} takes no bound: write `- {name}`")
    return bound.duration_s(0.1, _MAX_DURATION_S) if unit == _SECONDS else bound.number(1, 1e9)
