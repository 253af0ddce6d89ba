"""The status of the incarnation that was assigned a task: creating or writing the volume. Pure."""

from __future__ import annotations

from enum import Enum

from control_plane.cluster.view import Appointment, ClusterView, Creation, InstanceView


class Fate(Enum):
    """Whether the incarnation that holds a task still runs."""

    LIVES = "lives"
    """It sends heartbeats, or still has time to send its first since the control plane started."""
    LOST = "lost"
    """Its heartbeats stopped. It may still run."""
    GONE = "gone"
    """None of its processes run any more."""


def is_holder(instance: InstanceView, holder: Creation | Appointment) -> bool:
    """Whether this incarnation holds the task."""
    return (instance.name, instance.incarnation) == (holder.instance, holder.incarnation)


def fate_of(view: ClusterView, holder: Creation | Appointment | None) -> Fate:
    """The status of the task's holder; GONE if there is none.

    An instance that was removed while lost stays lost, because its end was never observed.
    """
    if holder is None:
        return Fate.GONE
    instance = view.instance(holder.instance)
    if instance is None:
        return Fate.LOST
    if instance.incarnation not in {None, holder.incarnation}:
        return Fate.GONE
    return Fate.LOST if instance.lost else Fate.LIVES
