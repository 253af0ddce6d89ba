"""The cluster that was there before this service, and its instances: this account's, too."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NoReturn

from aws_api import names, vault
from aws_api.fleet import Member
from aws_api.rds import clusters
from aws_api.rds.desk import AVAILABLE, Desk
from aws_api.records import Cluster, Instance
from boreal.errors import BorealError
from boreal.names import FIRST, MASTER_USER
from boreal.observability import logs

_LOOK_S: Final = 5.0

_log = logs.Log()


def adopt(desk: Desk) -> None:
    """Have a record of the first cluster, and of its instances. Without those that come and go by
    themselves, which `keep_company` finds.
    """
    record = Cluster(
        name=FIRST,
        home=FIRST,
        resource_id=names.resource_id("cluster"),
        created_at=desk.clock(),
        status=AVAILABLE,
        master_username=MASTER_USER,
        flags={**clusters.DEFAULTS, "DeletionProtection": True},
    )
    if password := desk.fleet.master_password:
        secret = vault.put_managed(desk.records, desk.region, record, password, desk.clock())
        record = replace(record, secret=secret)
    desk.records.put(record)
    if not desk.fleet.makes_instances:
        return
    try:
        meet(desk, desk.fleet.members(FIRST))
    except BorealError as error:
        _log.warning("the first cluster's instances are not known", why=error.message)


def meet(desk: Desk, members: Sequence[Member]) -> None:
    """Have records of these instances of the first cluster, and of no others."""
    known = {each.member: each for each in desk.instances_of(FIRST)}
    for each in members:
        record = known.pop(each.name, None) or Instance(
            name=f"{FIRST}-{each.name}",
            cluster=FIRST,
            member=each.name,
            resource_id=names.resource_id("db"),
            created_at=desk.clock(),
            status="",
            flags={"DBInstanceClass": "db.serverless", "PromotionTier": each.tier},
        )
        if record.status != each.status:
            desk.records.put(replace(record, status=each.status))
    for gone in known.values():
        desk.records.drop(gone)


async def keep_company(desk: Desk) -> NoReturn:
    """Go on knowing the instances, where they come and go without this service."""
    told = ""
    while True:
        try:
            meet(desk, await asyncio.to_thread(desk.fleet.members, FIRST))
            told = ""
        except BorealError as error:
            if error.message != told:
                _log.warning("the instances are as they were when last seen", why=error.message)
            told = error.message
        await asyncio.sleep(_LOOK_S)
