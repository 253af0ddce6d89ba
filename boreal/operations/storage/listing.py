"""Asks the control plane for its storage nodes, once or until a change has ended."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator
from typing import Final

from boreal.client.control import ControlClient, Place, if_reachable, of_control_plane
from boreal.client.storage import listed_nodes
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BadUsage, NotNow
from boreal.rpc.generated.fleet_pb2 import ListNodesResponse, NodeSummary

_POLL_S: Final = 0.25
_CONTROL_AWAY_S: Final = 60.0
"""How long to wait for a control plane that does not answer: enough for it to be restarted, or for
another one to take over.
"""


async def fetch(remote: ControlClient, place: Place) -> ListNodesResponse:
    """List the storage nodes. Raises BadUsage if the control plane does not answer."""
    return await of_control_plane(remote.storage.nodes(), place)


async def follow(
    remote: ControlClient, goes_on: str, timeout_s: float = math.inf
) -> AsyncIterator[ListNodesResponse]:
    """Poll the control plane, and yield the list of storage nodes each time.

    Raises NotNow, with a message that ends in `goes_on`, after `timeout_s` or if the control plane
    stays unreachable.
    """
    began = answered = time.monotonic()
    while True:
        if (found := await if_reachable(remote.storage.nodes())) is not None:
            answered = time.monotonic()
            yield found
        elif time.monotonic() - answered > stretched_s(_CONTROL_AWAY_S):
            raise NotNow(f"the control plane no longer answers. Once it does, {goes_on}")
        if time.monotonic() - began > timeout_s:
            raise NotNow(f"not done after {timeout_s:g} s; {goes_on}")
        await asyncio.sleep(_POLL_S)


def find(found: ListNodesResponse, name: str) -> NodeSummary | None:
    """The storage node called `name`, even if it is removed; None if there is none."""
    return next((node for node in found.nodes if node.name == name), None)


def named(found: ListNodesResponse, name: str) -> NodeSummary:
    """The storage node of that name. Raises BadUsage, listing the nodes, if there is none."""
    if (node := find(found, name)) is None:
        names = ", ".join(each.name for each in present(found))
        raise BadUsage(f"there is no storage node {name[:80]!r}; they are {names}")
    return node


def present(found: ListNodesResponse) -> list[NodeSummary]:
    """The nodes that are not removed, in display order."""
    return [node for node in listed_nodes(found) if node.state != NodeSummary.REMOVED]
