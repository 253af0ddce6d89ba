"""A cluster's role in its global cluster, which can change at any time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any, Final

from boreal.client.control import ControlClient, if_reachable
from boreal.errors import UnknownOutcome, Unreachable
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.model.password_salt import salt_of
from boreal.rpc.generated.catalog_pb2 import CatalogEntry

_POLL_S: Final = 0.2

Work = Callable[[], Coroutine[Any, Any, None]]


def is_secondary(entry: CatalogEntry) -> bool:
    """Whether the cluster is a secondary of a global cluster, or is waiting to join as one."""
    if entry.state.HasField("membership"):
        return not entry.state.membership.primary
    return bool(entry.spec.origin.global_cluster) and not entry.state.volume_id


async def refresh(config: ClusterConfig, control: ControlClient) -> ClusterConfig:
    """Save the role and the password in cluster.json, for when the control plane is down."""
    try:
        entry = await control.catalog.get(config.name)
        foreign = entry.state.membership.foreign_password
        password = await control.regions.master_password(entry.spec.name) if foreign else ""
    except Unreachable, UnknownOutcome:
        return cluster.load(config.data_dir)
    config = cluster.load(config.data_dir)
    secondary, salt = is_secondary(entry), salt_of(entry.spec)
    if (config.secondary, config.foreign_password, config.password_salt) == (
        secondary,
        password,
        salt,
    ):
        return config
    with cluster.editing(config.data_dir) as before:
        config = replace(before, secondary=secondary, foreign_password=password, password_salt=salt)
        config.save()
    return config


async def in_current_role(control: ControlClient, *, as_primary: Work, as_secondary: Work) -> None:
    """Run `as_primary` or `as_secondary`, by the cluster's role, to its end. If the role changes,
    cancel it and run the other.
    """
    while True:
        secondary = is_secondary(await control.catalog.get(control.cluster))
        work = asyncio.create_task(as_secondary() if secondary else as_primary())
        try:
            if await _ends_in_role(work, control, secondary=secondary):
                return work.result()
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)


async def _ends_in_role(
    work: asyncio.Task[None], control: ControlClient, *, secondary: bool
) -> bool:
    while True:
        await asyncio.wait([work], timeout=_POLL_S)
        entry = await if_reachable(control.catalog.get(control.cluster))
        if entry and is_secondary(entry) != secondary:
            return False
        if work.done():
            return True
