"""Decides whether a process that reports a node's name is that node. Pure.

| its id  | its address | it is                                                             |
|---------|-------------|-------------------------------------------------------------------|
| same    | any         | the node, unless that is alive elsewhere: then a copied directory |
| another | same        | the node with a new disk                                          |
| another | another     | a successor of the same name, unless the node is alive            |

A node that was registered without an id counts as having the same.

A new disk's id is registered only once it holds a copy. Until then the former directory is not out
of date, and may be all that is left: the nodes may have started without their disks mounted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from boreal.errors import BadUsage
from boreal.types import NodeName
from control_plane.fleet.model import Node, NodeState, StorageMember

_FORMER_IDS_KEPT: Final = 16


class Claim(Enum):
    """How a reporting process relates to the registered storage node of the same name."""

    NEW = "new"
    SAME = "same"
    MOVED = "moved"
    """The node's own directory reports from another address. The former process must have ended."""
    NEW_DISK = "new disk"
    SUCCESSOR = "successor"
    """Another node has the same name. It takes the former one's place by a membership change, once
    that has timed out.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Registration:
    """The classification of a reporting process, and the record to store if it is admitted."""

    claim: Claim
    node: Node


def register(
    nodes: Mapping[NodeName, Node], member: StorageMember, *, is_empty: bool
) -> Registration:
    """Classify a process by what it reports. Raises BadUsage if it can never be that node.

    `is_empty` says that it holds no copy, not even a partial one.
    """
    known = nodes.get(member.name)
    if known is not None and known.member == member:
        return Registration(claim=Claim.SAME, node=known)
    _check_directory(nodes, member)
    if known is None:
        return Registration(claim=Claim.NEW, node=Node(member=member))
    former = known.member
    moved = member.log_address != former.log_address
    if not (member.id and former.id) or member.id == former.id:
        node = replace(known, member=replace(member, id=member.id or former.id))
        if known.state is NodeState.REMOVED and member.id and not former.id:
            node = replace(node, automatic=True)  # it may be a new node of that name
        return Registration(claim=Claim.MOVED if moved else Claim.SAME, node=node)
    former_ids = (*known.former_ids, former.id)[-_FORMER_IDS_KEPT:]
    if moved or known.state is NodeState.REMOVED:
        node = Node(member=member, former_ids=former_ids)
    elif is_empty:
        node = replace(known, member=replace(member, id=former.id))
    else:
        node = replace(known, member=member, former_ids=former_ids)
    return Registration(claim=Claim.SUCCESSOR if moved else Claim.NEW_DISK, node=node)


def name_in_use(known: StorageMember, member: StorageMember) -> BadUsage:
    """Return the error for a process that claims the name of a storage node that still runs."""
    if member.id and member.id == known.id:
        return BadUsage(
            f"{known.name} runs at {known.log_address}, and the directory of the process at "
            f"{member.log_address} is a copy of its own. Start a new node with an empty directory "
            "and another name"
        )
    return BadUsage(
        f"the storage node {known.name} runs at {known.log_address}, so the process at "
        f"{member.log_address} cannot have that name. Give it another, or stop the first"
    )


def _check_directory(nodes: Mapping[NodeName, Node], member: StorageMember) -> None:
    for node in nodes.values() if member.id else ():
        if member.id in node.former_ids:
            raise BadUsage(
                f"this directory was that of {node.name}, which has had another one since, so its "
                "copies are out of date. Start the node with its present directory or an empty "
                "one. If no other directory has its volumes, delete its file node_id instead"
            )
        if member.id == node.member.id and member.name != node.name:
            raise BadUsage(
                f"this directory is that of {node.name}, or a copy of it. Start {member.name} "
                f"with an empty directory, or this one as {node.name}"
            )
