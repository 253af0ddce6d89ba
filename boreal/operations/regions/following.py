"""Waits until a secondary follows its primary, and shows the progress of its seeding."""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Final

from boreal.client.control import ControlClient, if_reachable
from boreal.client.wait_reasons import ClusterReasons, Reason, explained
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.errors import ProcessFailed
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from boreal.rpc.generated.catalog_pb2 import ClusterState
from boreal.rpc.generated.regions_pb2 import MemberState

_POLL_S: Final = 0.1
_STALLED_S: Final = 90.0
"""How long the seeding of a secondary may make no progress before the wait fails."""
_LASTING_S: Final = 5.0
"""How long the primary must be silent to count as away. A new replicator has yet to call it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Seen:
    state: ClusterState
    own: MemberState
    primary: MemberState

    @property
    def problem(self) -> str:
        if reason := self.state.restore.error or self.own.error or self.state.error:
            return printable(reason)
        if not self.state.HasField("membership"):
            return "it has not joined yet"
        return "" if self.primary.reachable else f"{self.primary.region} does not answer"

    @property
    def has_volume(self) -> bool:
        return bool(self.state.volume_id) and not self.state.HasField("restore")


async def await_following(control: ControlClient, reporter: Reporter) -> bool:
    """Wait until a secondary has a volume that its readers can serve, and return True.

    Returns False if the volume must first be compared with a primary region that does not answer.
    Raises ProcessFailed if it gets none.
    """
    began = changed = time.monotonic()
    timeout, progress = LoadAwareTimeout(_STALLED_S), None
    seen = await _look(control)

    async def why() -> Reason:
        reason = await control.catalog.reason(control.cluster, ClusterReasons())
        return reason if reason.is_final else Reason(seen.problem)

    async with explained("the secondary", why), AsyncExitStack() as stack:
        show = stack.enter_context(reporter.progress())
        while not _follows(seen):
            restore = seen.state.restore
            if restore.step:
                show(f"seeding: {restore.step}", restore.done_bytes, restore.total_bytes)
            if (now := (seen.own.stage, restore.step, restore.done_bytes)) != progress:
                timeout, progress, changed = LoadAwareTimeout(_STALLED_S), now, time.monotonic()
            if restore.failed or timeout.is_over():
                raise ProcessFailed(
                    f"the secondary does not follow its primary: {seen.problem or 'no progress'}. "
                    "Its processes were left running; see `boreal global status`"
                )
            is_lasting = time.monotonic() - changed > stretched_s(_LASTING_S)
            if is_lasting and seen.has_volume and not seen.primary.reachable:
                reporter.notice(_away(seen, "it rejoins when that region is back"))
                return False
            await asyncio.sleep(_POLL_S)
            seen = await _look(control)
    primary = seen.state.membership.primary_region
    reporter.phase(f"a secondary of {primary}, with a copy of its volume", time.monotonic() - began)
    return True


def _follows(seen: _Seen) -> bool:
    return seen.own.stage == MemberState.FOLLOWING and seen.has_volume


def _away(seen: _Seen, consequence: str) -> str:
    return (
        f"this is a secondary of {seen.primary.region}, which does not answer; {consequence}. If "
        "that region is lost, `boreal global failover` makes this one the primary"
    )


async def _look(control: ControlClient) -> _Seen:
    entry = await if_reachable(control.catalog.get(control.cluster))
    state = entry.state if entry else ClusterState(error="the control plane does not answer")
    name, primary = state.membership.global_cluster, state.membership.primary_region
    listing = await if_reachable(control.regions.listing(name, local=True)) if name else None
    members = {m.region: m for each in (listing.clusters if listing else ()) for m in each.members}
    return _Seen(
        state=state,
        own=members.get(listing.region if listing else "", MemberState()),
        primary=members.get(primary, MemberState(region=primary)),
    )
