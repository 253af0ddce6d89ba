"""Exchanges a global cluster's record and each member's state between the members."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from copy import deepcopy
from typing import Final, NoReturn

from boreal.errors import BorealError, NotNow
from boreal.rpc.generated.region_messages_pb2 import Exchange, RegionRequest
from control_plane.cluster.membership import REJOINING
from control_plane.regions import records, transitions, views
from control_plane.regions.links import Links
from control_plane.regions.member import Member

INTERVAL_S: Final = 1.0
_GONE: Final = (
    "its cluster is no member any more; `boreal global failover` or `boreal global detach` makes "
    "this one writable"
)


async def run(member: Member, links: Links, region: str, uid: str) -> NoReturn:
    """Exchange state with one other member on each change, and at least once a second."""
    service = member.entry.service

    def news() -> object:
        return member.membership, service.settings, service.serving()

    while True:
        sent = news()
        await _call(member, links, region, uid)
        with suppress(TimeoutError):
            async with asyncio.timeout(INTERVAL_S):
                while news() == sent:
                    await service.changed.wait()


async def _call(member: Member, links: Links, region: str, uid: str) -> None:
    peer, message = member.peer(uid), views.exchange(member)
    message.receiver_uid = uid
    try:
        answer = (await links.call(region, RegionRequest(exchange=message))).exchange
        peer.error = _GONE if answer.gone else ""
        if answer.gone:
            _note_gone(member, region, uid, answer)
        else:
            take(member, region, answer)
    except BorealError as error:
        peer.error = error.message
    if not peer.asked:
        peer.asked = True
        member.entry.service.changed.notify()


def take(member: Member, region: str, message: Exchange) -> None:
    """Apply the record, state and settings that the member in `region` has sent."""
    member.learn(message.record)
    sender = records.member_in(message.record, region)
    if sender is None or not records.names(member.record, region, sender.uid):
        return
    peer = member.peer(sender.uid)
    if records.version(message.record) < records.version(peer.heard.record):
        return  # its call and its answer to ours have crossed
    peer.heard = deepcopy(message)
    is_current = region == member.record.primary and message.record == member.record
    # A tail's snapshot needs the settings with which its WAL was written.
    if is_current and member.membership.is_secondary and member.membership.stage not in REJOINING:
        member.follow_settings(message.settings)
        member.follow_password_salt(message.password_salt)
    member.advance()


def _note_gone(member: Member, region: str, uid: str, answer: Exchange) -> None:
    """Handle the answer that a member has detached or was deleted: the primary removes it."""
    member.learn(answer.record)
    if member.membership.is_primary and records.names(member.record, region, uid):
        with suppress(NotNow):  # a switchover ends first
            member.commit(transitions.remove_member(member.membership, region, member.facts()))
