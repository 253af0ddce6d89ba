"""The status of the incarnation that was assigned a task: creating or writing the volume. Pure."""

from __future__ import annotations

from enum import Enum

from control_plane.cluster.view import ClusterView, Creation, InstanceView, WriterAssignment


class HolderStatus(Enum):
    """Whether the incarnation that holds a task still runs."""

    ALIVE = "lives"
    """It sends heartbeats, or still has time to send its first since the control plane started."""
    LOST = "lost"
    """Its heartbeats stopped. It may still run."""
    GONE = "gone"
    """None of its processes run any more."""


def is_holder(instance: InstanceView, holder: Creation | WriterAssignment) -> bool:
    """Whether this incarnation holds the task."""
    return (instance.name, instance.incarnation) == (holder.instance, holder.incarnation)


def holder_status(view: ClusterView, holder: Creation | WriterAssignment | None) -> HolderStatus:
    """The status of the task's holder; GONE if there is none.

    An instance that was removed while lost stays lost, because its end was never observed.
    """
    if holder is None:
        return HolderStatus.GONE
    instance = view.instance(holder.instance)
    if instance is None:
        return HolderStatus.LOST
    if instance.incarnation not in {None, holder.incarnation}:
        return HolderStatus.GONE
    return HolderStatus.LOST if instance.lost else HolderStatus.ALIVE
