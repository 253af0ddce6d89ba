"""Finds the branches that a member lacks and can make from its own copy of an ancestor. Pure.

The other members keep the parents of those branches, even abandoned ones, because the member needs
their WAL (boreal.quorum.page_copies). Nothing is stored for this: it follows from the node's last
report.
"""

from collections.abc import Iterable, Mapping

from boreal.types import VolumeId
from control_plane.cluster.branches import Branch
from control_plane.fleet.model import Copy


def missed_branches(
    wanted: Iterable[VolumeId],
    branches: Mapping[VolumeId, Branch],
    copies: Mapping[VolumeId, Copy] | None,
) -> dict[VolumeId, Branch]:
    """Return the branches that a member must make to have the `wanted` volumes, parents first.

    `copies` are those that it last reported. With None they are unknown, and it may lack any.
    """

    def counts(volume: VolumeId) -> bool:
        return copies is not None and volume in copies and bool(copies[volume].promised)

    missed: dict[VolumeId, Branch] = {}
    for volume in wanted:
        lacking, ancestor = [], volume
        while ancestor in branches and ancestor not in missed and not counts(ancestor):
            lacking.append(ancestor)
            ancestor = branches[ancestor].parent
        if copies is None or ancestor in missed or counts(ancestor):
            missed |= {each: branches[each] for each in reversed(lacking)}
    return missed
