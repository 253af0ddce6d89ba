"""The writer's read point follows what storage can serve.

A missing page is read as of the read point. It has to rise, or storage could forget nothing; but a
page as of an LSN that is not indexed waits for the index and then fails: `Input/output error` in
PostgreSQL, though the page as of the former read point was there all the time. So whoever moves it
asks `servable` first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import NoReturn, Protocol

from boreal.types import Lsn, NodeName
from boreal.waiting import until_beat_s
from compute_node.shipping.floors import GcHorizons
from compute_node.storage.client import IndexState
from compute_node.storage.volume_client import VolumeClient

_SERVING_NODES = 3
"""One of them may be lost and another slow, and pages are still to be had. Where only three make
pages, two will do: else the loss of one would keep storage from forgetting anything."""
_CHECK_S = 1.0


class ReadsPages(Protocol):
    """Who reads the writer's missing pages."""

    def advance_read_point(self, read_point: Lsn) -> None:
        """Read them as of there from now on; one that is not later changes nothing."""
        ...


async def servable(fleet: VolumeClient) -> Lsn:
    """The newest LSN that enough nodes have indexed, of those that answered; 0: too few did."""
    return indexed_by_enough(await fleet.index_states(), len(fleet.with_pages))


def indexed_by_enough(states: Mapping[NodeName, IndexState], copies: int) -> Lsn:
    """The same, of these answers. Pure."""
    enough = min(_SERVING_NODES, copies - 1)
    indexed = sorted((state.indexed for state in states.values()), reverse=True)
    return indexed[enough - 1] if len(indexed) >= enough > 0 else Lsn(0)


async def keep_read_point(floors: GcHorizons, fleet: VolumeClient, pages: ReadsPages) -> NoReturn:
    """Raise the read point whenever it is due and storage has come so far, until cancelled.

    A task of its own: six nodes may take their time to answer, and nothing else waits for them. As
    long as nothing is due nobody is asked. Raises StaleEpoch once the writer is superseded.
    """
    while True:
        if floors.wants_read_point:
            floors.raise_read_point(await servable(fleet))
            pages.advance_read_point(floors.read_point)
        await asyncio.sleep(until_beat_s(_CHECK_S))
