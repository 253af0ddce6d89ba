"""The writer's lease: how long it may serve reads without hearing from storage.

The quorum keeps a deposed writer from acknowledging commits, but it could still serve stale reads.
So a writer serves only while it holds its lease, and its successor admits no client until that
lease has expired.

The lease is not granted: it follows from the storage nodes' acknowledgements. A successor fences
`rule.write` nodes and leaves at most `copies - write`. Any set one larger than that includes a
fenced node, which received the writer's message before the fence. So:
- the writer holds its lease for LEASE_S after the (copies - write + 1)-th latest *send* time of
  acknowledged messages;
- each node's answer to Fence says how long ago it last accepted a writer's message; the shortest of
  these times bounds the fenced writer's lease.

`membership` shows why this also holds when the two have different member lists.

Each side reads only its own monotonic clock. The clocks' rates must agree to within DRIFT. Times
are seconds of the caller's clock.
"""

from __future__ import annotations

from collections.abc import Iterable

from boreal.quorum.rule import QuorumRule

LEASE_S = 1.5
DRIFT = 0.01
"""The writer's clock may be slower than its successor's by this share."""


def held_until(rule: QuorumRule, contacts: Iterable[float]) -> float | None:
    """Until when a writer holds its lease; None if too few nodes acknowledged anything.

    `contacts` has for each node when the last message was *sent* that the node acknowledged.
    """
    latest = sorted(contacts, reverse=True)
    needed = rule.copies - rule.write + 1
    return latest[needed - 1] + LEASE_S * (1 - DRIFT) if len(latest) >= needed else None


def cut_off(rule: QuorumRule, heard: Iterable[float], now: float) -> bool:
    """Whether too few nodes answer a writer for any commit to be acknowledged.

    `heard` has each node's last answer time. A node silent for LEASE_S counts as unreachable: a
    healthy connection is used several times within that.
    """
    return sum(now - at <= LEASE_S for at in heard) < rule.write


def former_holds_until(answered_at: float, silent_s: Iterable[float]) -> float:
    """The latest time at which a fenced writer's lease can expire.

    `answered_at` is when a write quorum had answered Fence. `silent_s` has each node's lower bound
    on the time since it last heard from the fenced writer.
    """
    return answered_at + max(0.0, LEASE_S - min(silent_s, default=0.0))
