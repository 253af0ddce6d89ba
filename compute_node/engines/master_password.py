"""Gives a writer's database the password that its cluster has for the user `boreal`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NoReturn

from boreal.concurrency.tasks import Spawn
from compute_node.incarnation import Incarnation
from compute_node.orders import ClusterIdentity, Orders


async def follow_fleet(
    adopt: Callable[[ClusterIdentity], Awaitable[None]],
    orders: Orders,
    incarnation: Incarnation,
    spawn: Spawn,
) -> None:
    """Call `adopt` to set the master password now, and again whenever the cluster's fleet or
    password salt changes.

    The fleet changes, for example, at the end of a global cluster.
    """

    async def apply() -> ClusterIdentity:
        cluster = orders.cluster
        await adopt(cluster)
        incarnation.password_fleet = cluster.fleet
        return cluster

    async def follow(applied: ClusterIdentity) -> NoReturn:
        while True:
            await orders.await_other_password(applied.password_id)
            applied = await apply()

    spawn(follow(await apply()), "master password")
