"""How many members must be able to materialize a volume's pages.

The WAL is on six members, but the pages may be on only three. WAL is useless without the pages that
it changes, so the pages must outlast the same loss as a commit: a zone and one more node. That
takes *enough page copies*: four of six, or all three.

A member with pages need not be present to count. It counts for as long as the others keep all that
it needs to bring its own pages up to date. Two rules make sure of that:

1. WAL is deleted only once enough members with pages hold it (`DurabilityTracker.evict`).
2. A branch is used only if enough members with pages have it, or can still make it from their own
   copies of its parent (`why_branch_waits`). The others keep the parent until they have.
"""

from collections.abc import Set as AbstractSet

from boreal.quorum.rule import QuorumRule
from boreal.types import NodeName


def enough_page_copies(rule: QuorumRule, with_pages: AbstractSet[NodeName]) -> int:
    """How many of the members `with_pages` must be able to materialize every page."""
    return min(rule.write, len(with_pages))


def why_branch_waits(
    rule: QuorumRule,
    *,
    made: AbstractSet[NodeName],
    with_pages: AbstractSet[NodeName],
    absent: AbstractSet[NodeName],
    past_point: AbstractSet[NodeName],
) -> str:
    """The reason why a new branch must not be used yet; empty if it may be.

    The members in `made` have the branch. Those in `absent` make it when they return, unless they
    are `past_point`: known to have deleted the state that it starts from.

    One member with pages may be present without having made the branch, as one is that rebuilds its
    parent. It copies the branch from the others as soon as that is in use.
    """
    if len(made) < rule.write:
        return f"only {len(made)} storage nodes could make that state"
    needed, unable = enough_page_copies(rule, with_pages), with_pages & absent & past_point
    if len(with_pages - unable) < needed:
        return (
            f"the pages of that state must be on {needed} storage nodes, and it is no longer on "
            f"{', '.join(sorted(unable))}. Start what is down, or name a later state"
        )
    holders = with_pages & (made | absent - past_point)
    if not with_pages & made or len(holders) < needed - 1:
        return (
            f"the pages of that state must be on {needed} storage nodes, and "
            f"{', '.join(sorted(with_pages - made))} could not make it"
        )
    return ""
