"""What an experiment needs of a cluster's containers. Pure."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from boreal.errors import BadUsage
from boreal.names import CONTROL, ENDPOINTS, INSTANCE_NAMES, is_storage_node
from lab.spec.experiment import NO_SERVER_CRASHED, STORAGE_IS_INTACT, Experiment
from lab.spec.faults_spec import (
    CREDENTIAL_FAULTS,
    FLEET_CHANGES,
    PLANNED_CHANGES,
    READER,
    ROUTINE_EVENTS,
    WRITER,
    WRITERS_ZONE,
    FaultKind,
)
from lab.workloads.ledger import WATCH_OPTION
from lab.workloads.scan import EVERY_INSTANCE_OPTION

CONTAINER_FAULTS: Final = frozenset({FaultKind.KILL, FaultKind.FREEZE, FaultKind.RESTART})
"""The faults that need no supervisor, because they hit a container as a whole."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """How the lab's supervisor starts a container's service: behind a proxy, or with more
    arguments.
    """

    behind_proxy: bool
    arguments: tuple[str, ...]


def unsupported(experiment: Experiment) -> list[str]:
    """The experiment's faults and options that need a local cluster."""
    return [
        *sorted(experiment.fault_kinds & {FaultKind.CLONE, FaultKind.REBOOT, *FLEET_CHANGES}),
        *sorted(experiment.fault_kinds & {*CREDENTIAL_FAULTS, *PLANNED_CHANGES}),
        *sorted(experiment.fault_kinds & ROUTINE_EVENTS.keys()),
        *(name for name in ("regions", "capacity") if getattr(experiment, name)),
        *experiment.own_fleet_features,
    ]


def check(experiment: Experiment) -> None:
    """Raise BadUsage if the experiment cannot run in containers."""
    if experiment.application:
        raise BadUsage(
            f"{experiment.name} has an `application`, which the lab starts only beside a local "
            "cluster. Start it yourself and leave that section out, or run it without --against"
        )
    if FaultKind.REBOOT in experiment.fault_kinds:
        raise BadUsage(f"{experiment.name} uses reboot; in containers, use `restart` instead")
    if kinds := experiment.fault_kinds & CREDENTIAL_FAULTS.keys():
        raise BadUsage(
            f"{experiment.name} uses {min(kinds)}, which works through files in a local cluster's "
            "directory. Run it without --against"
        )
    if kinds := experiment.fault_kinds & ROUTINE_EVENTS.keys():
        raise BadUsage(
            f"{experiment.name} uses {min(kinds)}, for which the lab keeps calls open to a local "
            "cluster's processes. Run it without --against"
        )
    if words := unsupported(experiment):
        raise BadUsage(
            f"{experiment.name} uses {', '.join(words)}, and the lab creates no containers. "
            "Run it without --against"
        )


def connects_to_instances(experiment: Experiment) -> bool:
    """Whether the experiment has clients that bypass the endpoints."""
    options = (WATCH_OPTION, EVERY_INSTANCE_OPTION)
    return any(load.options.get(option) for load in experiment.loads for option in options)


def names_an_instance(experiment: Experiment) -> bool:
    """Whether a fault targets an instance by name, such as db-1, the writer of a new cluster."""
    actions = (action for trigger in experiment.triggers for action in trigger.choices)
    return any(is_instance(word) for action in actions for word in action.targets)


def targets(
    experiment: Experiment, kinds: Collection[FaultKind], names: Collection[str]
) -> set[str]:
    """Return the processes among `names` that the experiment's faults of these kinds may hit."""
    actions = (action for trigger in experiment.triggers for action in trigger.choices)
    words = {word for action in actions if action.kind in kinds for word in action.targets}
    return {name for name in names if any(_may_mean(word, name) for word in words)}


def setups(experiment: Experiment, names: Collection[str]) -> dict[str, Setup]:
    """Return the supervisor's setup for each of the processes `names` that needs one."""
    arguments = [f"--setting={name}={value}" for name, value in experiment.settings.items()]
    if experiment.cache_bytes:
        arguments.append(f"--cache-size={experiment.cache_bytes}")
    supervised = targets(experiment, {*FaultKind} - {*CONTAINER_FAULTS, FaultKind.FAILOVER}, names)
    if experiment.needs_proxy:
        supervised.update(names)
    if experiment.expects(STORAGE_IS_INTACT):
        supervised.update(filter(is_storage_node, names))
    # A supervised instance keeps its address and its logs when it is killed.
    if arguments or connects_to_instances(experiment) or experiment.expects(NO_SERVER_CRASHED):
        supervised.update(filter(is_instance, names))
    return {
        name: Setup(
            behind_proxy=experiment.needs_proxy,
            arguments=tuple(arguments) if is_instance(name) else (),
        )
        for name in supervised
    }


def is_instance(name: str) -> bool:
    """Whether a process is an instance of the first cluster."""
    return name in INSTANCE_NAMES


def _may_mean(word: str, name: str) -> bool:
    if word in (CONTROL, ENDPOINTS) or is_instance(word) or is_storage_node(word):
        return word == name
    if word == WRITERS_ZONE:
        return is_instance(name) or is_storage_node(name)
    return is_instance(name) if word in (WRITER, READER) else is_storage_node(name)
