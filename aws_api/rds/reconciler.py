"""Background work that follows the catalog, whichever front end changed it.

The control plane starts and stops instances. What is left here needs the service's own records:
master passwords, the end of a transitional status, and the cleanup after a deleted entry. Every
step can be repeated, so a restart of the service needs no recovery.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from typing import Final, NoReturn

from aws_api.proxy.auto_pause import mark_target
from aws_api.rds import backup_deletions, backups, blue_green, major_upgrade, master_user
from aws_api.rds.attributes import fields_of, set_fields
from aws_api.rds.context import RdsContext
from aws_api.rds.inventory import Inventory
from aws_api.rds.operations import APPLYING
from aws_api.rds.parameter_groups import apply_first_group, follow_instance_groups
from aws_api.rds.resources import Cluster
from aws_api.records import Backtrack, ClusterRoles, Private
from aws_api.wire.errors import AwsError
from boreal.errors import BadUsage, BorealError
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState
from boreal.system.wall_clock import SettledClock

_BACKTRACK_WINDOW: Final = "BacktrackWindow"
_RETRY_S: Final = 1.0
_LONGEST_RETRY_S: Final = 30.0
_BACKUP_CHECK_S: Final = 600.0
_ARCHIVE_CHECK_S: Final = 30.0

_log = logs.Log()


async def watch_catalog(context: RdsContext) -> NoReturn:
    """Keep `context.watched` current, and wake `run` after every change."""
    while True:
        with suppress(BorealError):  # the control plane is down
            async with aclosing(context.control.catalog.watch()) as listings:
                previous = None
                async for listing in listings:
                    context.publish(listing, previous)
                    previous = context.watched
        await asyncio.sleep(_RETRY_S)


async def watch_archive(context: RdsContext) -> NoReturn:
    """Keep `context.archive` current for IAM's rules and the events, which do not ask for it."""
    await context.wait_for_listing(after=None)
    while True:
        await context.refresh_archive()
        await asyncio.sleep(_ARCHIVE_CHECK_S)


async def run(context: RdsContext) -> NoReturn:
    """Reconcile after every change of the catalog, and again after a failure."""
    failures = 0
    while True:
        with suppress(TimeoutError):
            async with asyncio.timeout(min(failures * _RETRY_S, _LONGEST_RETRY_S) or None):
                await context.changed.wait()
        context.changed.clear()
        if context.watched:
            failures = 0 if await reconcile(context, context.watched) else failures + 1


async def keep_backups(context: RdsContext) -> NoReturn:
    """Take and expire the daily snapshots."""
    settled = SettledClock(context.clock)
    while True:
        try:
            await backups.maintain(context, settled())
        except BorealError as error:
            _log.warning("cannot maintain the backups", why=error.message)
        await asyncio.sleep(_BACKUP_CHECK_S)


async def reconcile(context: RdsContext, inventory: Inventory) -> bool:
    """Reconcile every cluster once, and delete the records of deleted entries.

    Return False if a step failed; the other steps are taken regardless.
    """
    clusters = [each for each in inventory.clusters.values() if not each.spec.deleting]
    steps = [_reconcile_cluster(context, each) for each in clusters]
    results = await asyncio.gather(*steps, _clean_up(context, inventory), return_exceptions=True)
    for each in results:
        if isinstance(each, BorealError | AwsError):
            _log.warning("cannot reconcile", why=each.message)
        elif isinstance(each, BaseException):
            _log.error("cannot reconcile", exc_info=each)
    return all(each is True for each in results)


async def _reconcile_cluster(context: RdsContext, cluster: Cluster) -> bool:
    if cluster.key in context.creating:
        return True
    await _forget_failed_deletion(context, cluster)
    master_user.follow_rename(context, cluster)
    if cluster.state.phase == ClusterState.CREATING:
        return True
    cluster = await major_upgrade.settle(context, cluster)
    await blue_green.exchange_options(context, cluster)
    await _apply_group(context, cluster)
    await follow_instance_groups(context, cluster)
    await mark_target(context, cluster)
    if cluster.spec.backtrack_window_s != cluster.options.get(_BACKTRACK_WINDOW, 0):
        cluster = await context.update(cluster, _apply_backtrack_window)
    if any(each.transition and not each.transition.since for each in cluster.instances):
        cluster = await context.update(cluster, partial(_start_transitions, now=context.clock()))
    if cluster.spec.power == ClusterSpec.PAUSED and any(i.transition for i in cluster.instances):
        await context.update(cluster, _resume)
    if cluster.state.phase != ClusterState.AVAILABLE:
        return True
    await master_user.follow_first_password(context, cluster)
    succeeded = await master_user.reconcile(context, cluster)
    await _resolve_backtracks(context, cluster)
    if cluster.is_secondary or not master_user.is_pending(context, cluster):
        await _end_transitions(context, cluster)
    return succeeded


async def _apply_group(context: RdsContext, cluster: Cluster) -> None:
    try:
        await apply_first_group(context, cluster)
    except BadUsage as error:  # it would be refused again, and keep the instances from finishing
        _log.error("cannot apply the parameter group", cluster=cluster.name, why=error.message)
        context.change_private(cluster.key, needs_group=False)


async def _forget_failed_deletion(context: RdsContext, cluster: Cluster) -> None:
    """Clear the flag to delete a cluster's backups, if its DeleteDBCluster had no effect.

    A later `boreal drop` must keep the backups.
    """
    if context.private(cluster.key).delete_backups:
        spec = (await context.control.catalog.find(cluster.spec.name) or CatalogEntry()).spec
        if spec.uid == cluster.spec.uid and not (spec.deleting or cluster.key in context.creating):
            context.change_private(cluster.key, delete_backups=False, backup_uid="")


def _start_transitions(spec: ClusterSpec, now: float) -> None:
    """Start the timeout of the transitional status, such as `creating`, for the instances that were
    created during a restore that has now ended.
    """
    for each in spec.instances:
        if (transition := fields_of(each).transition) and not transition.since:
            set_fields(each, transition=replace(transition, since=now))


def _apply_backtrack_window(spec: ClusterSpec) -> None:
    """Copy the option BacktrackWindow to the spec's field.

    The option also comes by a restore or a switchover, and from earlier releases.
    """
    spec.backtrack_window_s = fields_of(spec).options.get(_BACKTRACK_WINDOW, 0)


def _resume(spec: ClusterSpec) -> None:
    if spec.power == ClusterSpec.PAUSED:
        spec.power = ClusterSpec.RUNNING


async def _end_transitions(context: RdsContext, cluster: Cluster) -> None:
    """End the transitional status of the instances that serve, which makes them `available`.

    It is called once the master user can log in.
    """
    serving = {each.name for each in cluster.state.instances if each.serving}
    done = {each.spec.name: each.transition for each in cluster.instances if each.transition}

    def change(spec: ClusterSpec) -> None:
        for each in spec.instances:
            if each.name in serving and fields_of(each).transition == done.get(each.name, 0):
                set_fields(each, transition=None)

    if serving & done.keys():
        await context.update(cluster, change)


async def _resolve_backtracks(context: RdsContext, cluster: Cluster) -> None:
    """Mark each interrupted backtrack as completed or failed, by whether the volume changed.

    It is not repeated, since that would undo later writes.
    """
    for each in context.records.every(Backtrack):
        interrupted = each.status == APPLYING and cluster.key not in context.operations
        if interrupted and each.cluster == cluster.key:
            now = await context.control.catalog.get(cluster.spec.name)
            moved = each.volume not in {"", now.state.volume_id}
            context.records.put(replace(each, status="completed" if moved else "failed"))


async def _clean_up(context: RdsContext, inventory: Inventory) -> bool:
    """Delete the records of entries that are known to have been deleted.

    Absence from the catalog proves nothing: it may be an older copy, or a new and empty one.
    """
    records = context.records
    keys = {each.name for each in records.every(Private)}
    keys |= {each.cluster for each in records.every(Backtrack)}
    keys |= {each.name for each in records.every(ClusterRoles)}
    keys &= set(context.deleted_keys)
    keys |= {each.name for each in records.every(Private) if each.delete_backups}
    if orphans := keys - context.creating - inventory.record_keys().keys():
        # Only a listing that is newer than the records proves that their entries are gone.
        inventory = context.view(await context.control.catalog.listing())
        for key in orphans - inventory.record_keys().keys():
            if (private := context.private(key)).delete_backups:
                await backups.delete_snapshots(context, inventory.backups(key))
            if private.backup_uid:
                backup_deletions.request(context, private.backup_uid)
            records.drop(Private(name=key))
            records.drop(ClusterRoles(name=key))
            for each in records.every(Backtrack):
                if each.cluster == key:
                    records.drop(each)
    master_user.delete_unused_secrets(records)
    return True
