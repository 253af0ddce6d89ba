"""The cluster that was there before this service, and its instances: this account's, too."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NoReturn

from aws_api import names
from aws_api.fleet import Member
from aws_api.rds import clusters
from aws_api.rds.context import AVAILABLE, RdsContext
from aws_api.records import Cluster, Instance
from aws_api.secrets import store
from boreal.errors import BorealError
from boreal.names import FIRST, MASTER_USER
from boreal.observability import logs

_LOOK_S: Final = 5.0

_log = logs.Log()


def adopt(context: RdsContext) -> None:
    """Have a record of the first cluster, and of its instances. Without those that come and go by
    themselves, which `keep_company` finds.
    """
    record = Cluster(
        name=FIRST,
        home=FIRST,
        resource_id=names.resource_id("cluster"),
        created_at=context.clock(),
        status=AVAILABLE,
        master_username=MASTER_USER,
        flags={**clusters.DEFAULTS, "DeletionProtection": True},
    )
    if password := context.fleet.master_password:
        secret = store.put_managed(
            context.records, context.region, record, password, context.clock()
        )
        record = replace(record, secret=secret)
    context.records.put(record)
    if not context.fleet.makes_instances:
        return
    try:
        meet(context, context.fleet.members(FIRST))
    except BorealError as error:
        _log.warning("the first cluster's instances are not known", why=error.message)


def meet(context: RdsContext, members: Sequence[Member]) -> None:
    """Have records of these instances of the first cluster, and of no others."""
    known = {each.member: each for each in context.instances_of(FIRST)}
    for each in members:
        record = known.pop(each.name, None) or Instance(
            name=f"{FIRST}-{each.name}",
            cluster=FIRST,
            member=each.name,
            resource_id=names.resource_id("db"),
            created_at=context.clock(),
            status="",
            flags={"DBInstanceClass": "db.serverless", "PromotionTier": each.tier},
        )
        if record.status != each.status:
            context.records.put(replace(record, status=each.status))
    for gone in known.values():
        context.records.drop(gone)


async def keep_company(context: RdsContext) -> NoReturn:
    """Go on knowing the instances, where they come and go without this service."""
    told = ""
    while True:
        try:
            meet(context, await asyncio.to_thread(context.fleet.members, FIRST))
            told = ""
        except BorealError as error:
            if error.message != told:
                _log.warning("the instances are as they were when last seen", why=error.message)
            told = error.message
        await asyncio.sleep(_LOOK_S)
