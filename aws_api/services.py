"""Assembles the services: their stores, their handlers and their background loops."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn

from aws_api import notifications, rehearsal_addresses, sts
from aws_api.autoscaling.alarms import PolicyAlarms
from aws_api.autoscaling.scaler import Scaler
from aws_api.autoscaling.service import AutoScaling
from aws_api.cloudwatch import global_database, integrations
from aws_api.cloudwatch.alarms.calls import AlarmCalls
from aws_api.cloudwatch.alarms.monitor import Monitor
from aws_api.cloudwatch.collector import Collector as MetricCollector
from aws_api.cloudwatch.service import CloudWatch
from aws_api.cloudwatch.store import MetricStore
from aws_api.data.api import DataApi
from aws_api.data.metrics import CallCounter
from aws_api.iam import authorization, logins, principals, role_copies
from aws_api.iam import service as iam
from aws_api.iam.directory import Directory
from aws_api.insights.collector import Collector
from aws_api.insights.service import PerformanceInsights
from aws_api.insights.store import InsightsStore
from aws_api.logs import exports
from aws_api.logs.service import CloudWatchLogs
from aws_api.logs.store import LogStore
from aws_api.proxy import calls as proxy_calls
from aws_api.proxy.supervisor import Supervisor
from aws_api.rds import backup_deletions, branches, reconciler
from aws_api.rds.context import RdsContext
from aws_api.rds.data_api_targets import is_pause_due, target
from aws_api.rds.events import calls as event_calls
from aws_api.rds.events.collector import EventCollector
from aws_api.rds.service import HANDLERS, handle
from aws_api.redshift import inbound
from aws_api.redshift.data.service import RedshiftData
from aws_api.redshift.serverless import RedshiftServerless
from aws_api.refusals import table
from aws_api.secrets.service import SecretsManager
from aws_api.sns.outbox import Outbox
from aws_api.sns.service import Sns
from aws_api.sql_calls import service as sql_calls
from aws_api.wire.server import Handler, UnsignedHandler
from aws_api.wire.signature import Caller, IssuedSecrets
from boreal.observability import logs
from boreal.observability.metrics import Collect
from boreal.security.log_key import LogKey

Loop = Callable[[], Coroutine[Any, Any, object]]

_FINISH_S: Final = 5.0
_RESTART_S: Final = 5.0

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Services:
    """The entry points of the running services, which the HTTP server calls."""

    handlers: dict[str, Handler]
    """The handler of each service, by signing name. The handlers authorize each call."""
    unsigned: UnsignedHandler
    issued: IssuedSecrets
    metrics: Collect


@asynccontextmanager
async def running(
    context: RdsContext, directory: Path, log_key: LogKey | None = None
) -> AsyncIterator[Services]:
    """Run the services. They keep their files in `directory`, with logs and statements under
    `log_key` once that exists.
    """
    async with AsyncExitStack() as stack:
        stack.callback(context.account.close)
        stack.push_async_callback(context.warehouse.close)
        secrets = SecretsManager(context)
        metrics = MetricStore(directory, context.clock)
        stack.callback(metrics.close)
        samples = InsightsStore(directory / "insights.sqlite", context.clock, key=log_key)
        stack.push_async_callback(samples.close)
        insights = Collector(context, samples, metrics)
        log_store = LogStore(directory / "logs.sqlite", context.clock, key=log_key)
        stack.callback(log_store.close)
        notices = notifications.open_file(directory)
        stack.callback(notices.close)
        outbox = Outbox(
            context.records, notices, context.clock, context.deployment.public_url, context.emulator
        )
        sns = Sns(context.records, outbox, context.region, context.clock)
        alarms = Monitor(context.records, notices, metrics, outbox, context.region)
        events = EventCollector(context, notices, outbox)
        scaler = Scaler(context, PolicyAlarms(alarms, metrics))
        alarms.on_scaling_action = scaler.alarm_fired
        serverless = RedshiftServerless(context)
        statements = RedshiftData(context)
        stack.push_async_callback(statements.close)
        proxies = Supervisor(context, metrics, log_store)
        stack.push_async_callback(proxies.close)
        data_calls = CallCounter(proxies.add_metrics)
        data = DataApi(
            partial(target, context, count=data_calls.count),
            is_pause_due=partial(is_pause_due, context),
        )
        rds_calls = {**HANDLERS, **event_calls.handlers(events), **proxy_calls.handlers(proxies)}
        handlers: dict[str, Handler] = {
            "application-autoscaling": AutoScaling(context, scaler),
            "iam": partial(
                role_copies.copying, context, partial(_account_wide, context, iam.handle)
            ),
            "logs": CloudWatchLogs(log_store, context.region),
            "monitoring": CloudWatch(
                metrics, AlarmCalls(alarms, notices).operations, region=context.region
            ),
            "pi": PerformanceInsights(samples, metrics, context.inventory, insights.limitations),
            "rds": partial(handle, context, handlers=rds_calls),
            "rds-data": data,
            "redshift": partial(inbound.handle, context),
            "redshift-data": statements,
            "redshift-serverless": serverless,
            "secretsmanager": secrets,
            "sns": sns,
            "sts": partial(_account_wide, context, sts.answer),
        }
        for name in handlers.keys() - {"rds"}:  # which checks the rules with its inventory
            handlers[name] = table.checked(name, handlers[name], context.like_aurora)
        for name in ("iam", "rds", "secretsmanager"):
            handlers[name] = partial(proxies.following, handlers[name])
        for name in ("rds", "secretsmanager"):
            handlers[name] = partial(rehearsal_addresses.redirected, context, handlers[name])
        loops: list[Loop] = [
            partial(reconciler.watch_catalog, context),
            partial(reconciler.watch_archive, context),
            partial(reconciler.run, context),
            partial(reconciler.keep_backups, context),
            partial(backup_deletions.run, context),
            partial(branches.run_expiry, context),
            MetricCollector(context, metrics).run,
            partial(global_database.collect, context, metrics),
            partial(integrations.collect, context, metrics),
            serverless.run,
            partial(logins.serve, context),
            partial(sql_calls.serve, context),
            secrets.rotate_on_schedule,
            insights.collect,
            insights.maintain,
            insights.publish,
            outbox.deliver,
            alarms.run,
            scaler.run,
            events.run,
            proxies.run,
            proxies.export,
            proxies.publish,
            log_store.keep_expiring,
            partial(exports.export_logs, context, log_store),
            partial(exports.export_os_metrics, context, log_store),
            partial(exports.forget_deleted, context, log_store),
        ]
        stack.push_async_callback(
            _stop, context, [asyncio.create_task(keep_running(x)) for x in loops]
        )
        stack.push_async_callback(data.close)
        yield Services(
            handlers=authorization.guarded(context, handlers),
            unsigned=sns.answer_unsigned,
            issued=lambda key, token: principals.secret_of(context.identities(), key, token),
            metrics=proxies.metrics,
        )


async def _account_wide(
    context: RdsContext,
    handler: Callable[[Directory, str, dict[str, Any], Caller], Awaitable[Mapping[str, Any]]],
    operation: str,
    parameters: dict[str, Any],
    caller: Caller,
) -> Mapping[str, Any]:
    """Handle a call of IAM or STS, under the lock on the records that linked fleets share."""
    async with context.account.locked():
        return await handler(context.identities(caller.origin), operation, parameters, caller)


async def keep_running(loop: Loop) -> NoReturn:
    """Run a background loop, and restart it when it fails, since its end would go unnoticed."""
    while True:
        try:
            await loop()
        except Exception as error:  # noqa: BLE001
            _log.error("a background task failed", exc_info=error)
        await asyncio.sleep(_RESTART_S)


async def _stop(context: RdsContext, loops: list[asyncio.Task[NoReturn]]) -> None:
    """Give running failovers and backtracks time to finish, then cancel everything."""
    if operations := [*context.tasks, *(task for _, task in context.operations.values())]:
        await asyncio.wait(operations, timeout=_FINISH_S)
    for each in (*loops, *operations):
        each.cancel()
    await asyncio.wait([*loops, *operations])
