"""An instance's part in an auto-pause: it reports its use, and readies itself to be stopped."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import psutil
import psycopg

from boreal.errors import NotNow, OversizeRequest
from compute_node.engines.postgres.bundles.unlogged_keeping import check_size
from compute_node.engines.postgres.server import activity, sequences, unlogged
from compute_node.engines.postgres.server.activity import Activity
from compute_node.instance import Instance


async def activity_of(instance: Instance | None) -> Activity:
    """The use of an instance. One that cannot tell counts as busy."""
    if instance is None or not instance.takes_clients:
        return Activity(busy="it is starting, stopping or changing its role", client_sessions=0)
    try:
        return await activity.look(instance.postgres)
    except (psycopg.Error, psutil.Error) as error:
        return Activity(busy=f"PostgreSQL does not answer: {error}", client_sessions=0)


@asynccontextmanager
async def prepared(instance: Instance | None, seen: Activity) -> AsyncIterator[None]:
    """Within it no client is connected or can connect, and a clean stop loses nothing.

    NotNow if the instance was used since `seen`, or has more unlogged data than a stop keeps.
    """
    if instance is None or not instance.takes_clients:
        raise NotNow("it does not serve")
    if instance.writer:
        await _check_unlogged(instance)
    # First, so that no session can begin between the check and the stop.
    instance.postgres.refuse_clients()
    try:
        now = await activity_of(instance)
        if now.busy or now != seen:
            raise NotNow(now.busy or "a client was connected a moment ago")
        if instance.writer:
            await sequences.log_positions(instance.postgres)
        yield
    finally:
        if instance.takes_clients:
            instance.postgres.admit_clients()


async def _check_unlogged(instance: Instance) -> None:
    try:
        check_size(await asyncio.to_thread(unlogged.find, instance.pgdata))
    except OversizeRequest as error:
        raise NotNow(f"its unlogged tables would be emptied: {error.message}") from error
