"""The schema and parser of experiment files. Pure.

`parse` returns an experiment that is valid for the cluster it asks for, or raises BadUsage with the
offending line.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from typing import Any

from boreal.command_line.size import parse_bytes
from boreal.errors import BadUsage
from boreal.model.capacity import (
    DEFAULT_SCALE_DOWN_S,
    SCALE_DOWN_SETTING,
    CapacityRange,
    parse_scale_down,
)
from boreal.model.regions import RPO_SETTING, parse_rpo
from boreal.names import ENGINE_TITLES
from lab.checkers import Expectation, errors_end, recovery_point, scaling
from lab.checkers.expectation import EVERY_KIND
from lab.spec.application_spec import ApplicationSpec, parse_application
from lab.spec.document import Value, read, suggestion
from lab.spec.faults_spec import (
    CREDENTIAL_FAULTS,
    FLEET_CHANGES,
    MAX_DURATION_S,
    MEMBERSHIP_CHANGES,
    MIN_REMAINING_S,
    NETWORK_FAULTS,
    NEW_NODE,
    NO_REGIONS,
    PLANNED_CHANGES,
    ROUTINE_EVENTS,
    FaultKind,
    Scope,
    Trigger,
    parse_triggers,
    required_regions,
)
from lab.spec.rates import RateCurve, parse_rate
from lab.spec.regions_spec import RegionsSpec, parse_regions

MAX_READERS = 5
MAX_CLIENTS = 200
COMMAND = "command"
"""The kind of workload that runs a shell command."""
_MAX_WORKLOADS = 10
_MIN_CACHE_MIB = 16
_FIELDS = (
    *("description", "cluster", "regions", "duration"),
    *("application", "workloads", "faults", "expectations"),
)
_CLUSTER_FIELDS = (
    "engine",
    "like-aurora",
    "readers",
    "capacity",
    "cache-size",
    "history-size",
    "settings",
)
WHOLE_AGAIN, PAGES_AGREE, TABLES_ARE_INTACT = "whole-again", "pages-agree", "tables-are-intact"
NO_SERVER_CRASHED, STORAGE_IS_INTACT = "no-server-crashed", "storage-is-intact"
NO_FAILOVER, BACKUP_RESTORES = "no-failover", "backup-restores"
_OF_CAPACITY = (scaling.CAPACITY_SCALES, scaling.NO_OSCILLATION)
_SECONDS = "seconds"
CLUSTER_EXPECTATIONS = {
    **dict.fromkeys((WHOLE_AGAIN, errors_end.NAME), _SECONDS),
    **dict.fromkeys((STORAGE_IS_INTACT, NO_FAILOVER, BACKUP_RESTORES), ""),
    **dict.fromkeys((PAGES_AGREE, TABLES_ARE_INTACT, NO_SERVER_CRASHED, recovery_point.NAME), ""),
    **dict.fromkeys((scaling.NO_SESSION_DROPPED, *_OF_CAPACITY), ""),
}
"""Expectations that are checked on the cluster, not on the history, with their bounds' units."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadSpec:
    """One workload and its clients."""

    name: str
    kind: str
    clients: int
    rate: float | RateCurve | None
    """The operations per second of all the workload's clients together; None if unlimited."""
    options: Mapping[str, Any]
    place: str
    """The workload's file and line, for errors that it finds in its options."""
    region: str = ""
    """The region whose global endpoint the clients use; empty if they follow the primary."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectationSpec:
    """An entry of an experiment file's `expectations`: a property to check, and its threshold."""

    name: str
    bound: float | None
    """The expectation's threshold, in seconds or as a count; None if it has none or uses the
    default.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Experiment:
    """A parsed experiment file. Every target can exist, and every fault starts before the end."""

    name: str
    description: str
    engine: str | None
    """The database engine.

    None means that of an existing cluster, or PostgreSQL for a temporary one.
    """
    readers: int
    duration_s: float
    loads: tuple[WorkloadSpec, ...]
    triggers: tuple[Trigger, ...]
    expectations: tuple[ExpectationSpec, ...]
    settings: Mapping[str, str] = field(default_factory=dict)
    like_aurora: bool | None = None
    """Whether a temporary cluster refuses what Aurora refuses; None for the default."""
    capacity: CapacityRange | None = None
    """The serverless capacity range of a temporary cluster's instances; None if they are
    unlimited.
    """
    cache_bytes: int | None = None
    """The size limit of the local page cache of a temporary cluster's instances."""
    history_bytes: int | None = None
    """How much WAL a temporary cluster keeps. A small value makes garbage collection run."""
    regions: RegionsSpec | None = None
    """The regions of a global cluster, if any.

    `engine`, `readers` and `settings` are then those of its first primary.
    """
    application: ApplicationSpec | None = None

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

    def bound(self, name: str) -> float | None:
        """The threshold that the experiment file gives for this expectation, if any."""
        return next((each.bound for each in self.expectations if each.name == name), None)

    @property
    def programs(self) -> dict[str, str]:
        """The commands and script files that the experiment runs, by the section that names
        them.
        """
        found = {"the application": self.application.run} if self.application else {}
        for load in self.loads:
            if program := load.options.get("run") or load.options.get("file"):
                found[f"workload {load.name}"] = str(program).strip()
        actions = (action for each in self.triggers for action in each.choices if action.command)
        found |= {f"`run` {number}": each.command for number, each in enumerate(actions, 1)}
        return found

    @property
    def fault_kinds(self) -> frozenset[FaultKind]:
        """Every kind of fault that the experiment may inject."""
        return frozenset(action.kind for each in self.triggers for action in each.choices)

    @property
    def fleet_faults(self) -> frozenset[FaultKind]:
        """The kinds of fault that the experiment may inject into the whole fleet."""
        actions = (action for each in self.triggers for action in each.choices)
        return frozenset(action.kind for action in actions if action.on_fleet)

    @property
    def needs_disk_image(self) -> bool:
        """Whether the experiment cuts the fleet's power or fills its disk."""
        return bool(self.fleet_faults - {FaultKind.WRONG_CLOCK})

    @property
    def own_fleet_features(self) -> list[str]:
        """The experiment's features that work only on a single temporary fleet that the lab has
        created.
        """
        return [
            *(f"{kind}: fleet" for kind in sorted(self.fleet_faults)),
            *([BACKUP_RESTORES] if self.expects(BACKUP_RESTORES) else []),
            *(["history-size"] if self.history_bytes else []),
        ]

    @property
    def needs_proxy(self) -> bool:
        """Whether the experiment has network faults, which need the fault proxy."""
        return bool(self.fault_kinds & NETWORK_FAULTS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Vocabulary:
    """The workload kinds and expectations that an experiment file may name."""

    kinds: Collection[str]
    """The kinds of workload."""
    expectations: Mapping[str, Expectation]


def parse(text: str, source: str, name: str, vocabulary: Vocabulary) -> Experiment:
    """Parse an experiment file. Raises BadUsage, which names `source`, the line and a remedy."""
    root = read(text, source)
    fields = root.fields(_FIELDS)
    has_only_faults = "faults" in fields and "workloads" not in fields
    for needed in () if has_only_faults else ("workloads", "expectations"):
        if needed not in fields:
            root.refuse(f"`{needed}` is missing; `boreal experiment show` has examples")
    given_s = fields["duration"].duration_s(1, MAX_DURATION_S) if "duration" in fields else None
    cluster = fields["cluster"].fields(_CLUSTER_FIELDS) if "cluster" in fields else {}
    engine, readers, settings = _cluster(cluster)
    regions = parse_regions(fields["regions"], MAX_READERS) if "regions" in fields else None
    most_readers = max([readers, *(regions.secondaries.values() if regions else ())])
    scope = Scope(readers=most_readers, regions=regions)
    loads = () if has_only_faults else _loads(fields["workloads"], vocabulary.kinds, regions)
    triggers = parse_triggers(fields.get("faults"), given_s or MAX_DURATION_S, scope)
    experiment = Experiment(
        name=name,
        description=" ".join(fields["description"].text().split())
        if "description" in fields
        else "",
        engine=engine,
        readers=readers,
        duration_s=given_s or _duration_s(triggers, root),
        loads=loads,
        triggers=triggers,
        expectations=_expectations(fields["expectations"], vocabulary.expectations, loads)
        if "expectations" in fields
        else (),
        settings=settings,
        like_aurora=cluster["like-aurora"].flag() if "like-aurora" in cluster else None,
        capacity=_capacity(cluster["capacity"], triggers) if "capacity" in cluster else None,
        cache_bytes=_size_bytes(cluster.get("cache-size"), "cache", _MIN_CACHE_MIB),
        history_bytes=_size_bytes(cluster.get("history-size"), "history", 1),
        regions=regions,
        application=parse_application(fields["application"]) if "application" in fields else None,
    )
    if regions:
        _check_regions(experiment, fields["regions"])
    if experiment.expects(recovery_point.NAME) and not regions:
        fields["expectations"].refuse(f"{recovery_point.NAME} {NO_REGIONS}")
    if experiment.triggers:
        _check_faults(experiment, fields["faults"])
    return experiment


def _duration_s(triggers: Sequence[Trigger], root: Value) -> float:
    """Return the default duration of an experiment: until its last fault has ended."""
    if not triggers or any(each.every_s for each in triggers):
        root.refuse("`duration` is missing; only a file whose faults happen once can do without")
    ends_s = (each.at_s + action.for_s for each in triggers for action in each.choices)
    return min(max(ends_s) + MIN_REMAINING_S, MAX_DURATION_S)


def _check_regions(experiment: Experiment, regions: Value) -> None:
    """Raise BadUsage if the experiment has features that cannot be combined with `regions`."""
    if experiment.capacity or any(map(experiment.expects, _OF_CAPACITY)):
        regions.refuse("capacity is not recorded with `regions`; leave one out")
    for check in filter(experiment.expects, (NO_SERVER_CRASHED, NO_FAILOVER, errors_end.NAME)):
        regions.refuse(f"{check} is not checked with `regions`; leave one out")
    if own := experiment.own_fleet_features:
        regions.refuse(f"`{own[0]}` cannot be combined with `regions`; leave one out")
    if experiment.application:
        regions.refuse("`application` cannot be combined with `regions`; leave one out")
    if any("stored-ids" in load.options for load in experiment.loads):
        regions.refuse("`stored-ids` is not checked with `regions`; leave one out")
    if not experiment.loads:
        regions.refuse("`regions` needs `workloads`; add a `ledger`")


def _check_workloads_fit(experiment: Experiment, faults: Value) -> None:
    """Raise BadUsage if a fault needs other workloads than the experiment's."""
    kinds = experiment.fault_kinds
    if FaultKind.PAUSE in kinds and any(load.kind != COMMAND for load in experiment.loads):
        faults.refuse("`pause` goes only with `command` workloads: the others keep their sessions")
    if FaultKind.CLONE in kinds and all(load.kind != "ledger" for load in experiment.loads):
        faults.refuse("`clone` is checked by reading a `ledger` workload; add one")


def _check_faults(experiment: Experiment, faults: Value) -> None:
    """Raise BadUsage if the faults conflict with each other or with the rest of the file."""
    kinds = experiment.fault_kinds
    for kind in sorted(
        kinds
        & {
            FaultKind.CLONE,
            FaultKind.REBOOT,
            *PLANNED_CHANGES,
            *FLEET_CHANGES,
            *CREDENTIAL_FAULTS,
            *ROUTINE_EVENTS,
        }
    ):
        if experiment.regions:
            faults.refuse(f"`{kind}` cannot be combined with `regions`; leave one out")
        if experiment.needs_proxy:
            faults.refuse(f"`{kind}` cannot be combined with network faults; leave one out")
    if experiment.needs_disk_image and (others := kinds & {*NETWORK_FAULTS, *FLEET_CHANGES}):
        faults.refuse(
            f"`{min(others)}` cannot be combined with a power cut or a full disk of the fleet; "
            "leave one out"
        )
    if FaultKind.BLUE_GREEN in kinds and not experiment.application:
        faults.refuse("only the endpoints of an `application` show `blue-green`; add one")
    if experiment.application and experiment.fleet_faults:
        faults.refuse("faults of the fleet cannot be combined with `application`; leave one out")
    if experiment.needs_proxy and experiment.expects(BACKUP_RESTORES):
        faults.refuse(f"{BACKUP_RESTORES} cannot be combined with network faults; leave one out")
    _check_workloads_fit(experiment, faults)
    actions = (action for each in experiment.triggers for action in each.choices)
    waits = any(each.awaits or NEW_NODE in (*each.targets, *each.towards) for each in actions)
    if waits and not kinds & MEMBERSHIP_CHANGES:
        faults.refuse(
            f"`while` and `{NEW_NODE}` need a membership change; add `replace` or `drain`"
        )


def _parsed[T](value: Value, read_by: Callable[[str], T]) -> T:
    """Parse a value's text with `read_by`, and add the file and line to any BadUsage."""
    text = value.text()
    try:
        return read_by(text)
    except BadUsage as error:
        value.refuse(error.message)


def _capacity(value: Value, triggers: Sequence[Trigger]) -> CapacityRange:
    found = _parsed(value, CapacityRange.parse)
    pauses = any(x.kind is FaultKind.PAUSE for each in triggers for x in each.choices)
    if not (found.min_acu or pauses):
        value.refuse(
            "an experiment's cluster must not pause, except by `pause`; give a MIN of at least 0.5"
        )
    return found


def _size_bytes(value: Value | None, what: str, least_mib: int) -> int | None:
    if value is None:
        return None
    try:
        found = parse_bytes(value.text())
    except ValueError as error:
        value.refuse(f"this is not a size: {error}; write 16MB or 2GB")
    if found < least_mib * 2**20:
        value.refuse(f"the {what} is too small; {least_mib}MB is the least")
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
    rate = parse_rate(fields["rate"], MAX_DURATION_S) if "rate" in fields else None
    if kind == "pgbench" and isinstance(rate, RateCurve):
        fields["rate"].refuse("pgbench has one rate; give a number, or use the kind `script`")
    if kind == COMMAND and isinstance(rate, RateCurve):
        fields["rate"].refuse("a command has one rate; give a number")
    return WorkloadSpec(
        name=name,
        kind=kind,
        clients=fields["clients"].count(1, MAX_CLIENTS) if "clients" in fields else 1,
        rate=rate,
        options={k: each.plain() for k, each in options.fields().items()} if options else {},
        place=(options or value).place,
        region=region.word(required_regions(regions, region, "`region`").names, "region")
        if region
        else "",
    )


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
    workloads[errors_end.NAME] = EVERY_KIND
    if (judged := workloads.get(name)) and kinds.isdisjoint(judged):
        value.refuse(f"{name} judges only workloads of the kinds {', '.join(sorted(judged))}")
    may_lack = name == WHOLE_AGAIN or (name in known and known[name].DEFAULT_BOUND is not None)
    if unit and not may_lack and (bound is None or bound.is_empty):
        example = "10s" if unit == _SECONDS else "100"
        value.refuse(f"{name} needs a number of {unit}: write `- {name}: {example}`")
    return ExpectationSpec(name=name, bound=_bound(name, bound, unit))


def _bound(name: str, bound: Value | None, unit: str) -> float | None:
    if bound is None or bound.is_empty:
        return None
    if not unit:
        bound.refuse(f"{name} takes no bound: write `- {name}`")
    return bound.duration_s(0.1, MAX_DURATION_S) if unit == _SECONDS else bound.number(1, 1e9)
