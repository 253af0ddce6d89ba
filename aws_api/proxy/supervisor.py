"""Runs a process for each proxy, keeps its configuration current, and stores what it reports."""

from __future__ import annotations

import asyncio
import sqlite3
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NoReturn

from aws_api.cloudwatch.collector import PERIOD_S
from aws_api.cloudwatch.model import Sample
from aws_api.cloudwatch.store import MetricStore
from aws_api.logs.store import Destination, LogStore, deliver
from aws_api.logs.tables import Event, Tables
from aws_api.proxy import metrics, tokens
from aws_api.proxy.configuration import configuration
from aws_api.proxy.model import DEFAULT, DbProxy, DbProxyEndpoint, endpoints_of
from aws_api.proxy.process import ProxyProcess
from aws_api.rds.context import RdsContext
from aws_api.wire.errors import AwsError
from aws_api.wire.server import Handler
from aws_api.wire.signature import Caller
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.generated.proxy_pb2 import ProxyEvent, ProxyReport, TokenAnswer, TokenQuestion

_POLL_S: Final = 1.0
"""For changes without a call to this service: a scheduled rotation, IAM in a linked fleet."""
_APPLY_S: Final = 5.0
_PENDING_EVENTS: Final = 1000
_READING: Final = ("Describe", "Get", "List", "BatchGet", "Download", "Simulate")

_log = logs.Log()


@dataclass(slots=True, kw_only=True)
class _Running:
    process: ProxyProcess
    task: asyncio.Task[NoReturn]
    problems: list[str] = field(default_factory=list)
    sampled: ProxyReport = field(default_factory=ProxyReport)
    """The report of the last metrics."""


class Supervisor:
    """Invariant: when a call returns, running proxies act on what it changed, if they respond."""

    def __init__(self, context: RdsContext, metric_store: MetricStore, log_store: LogStore) -> None:
        self._context = context
        self._metric_store = metric_store
        self._log_store = log_store
        self._running: dict[str, _Running] = {}
        self._stopping: set[asyncio.Task[NoReturn]] = set()
        self._events: deque[tuple[str, ProxyEvent]] = deque(maxlen=_PENDING_EVENTS)
        self._certified: tuple[frozenset[str], str] | None = None
        self._has_proxies = asyncio.Event()

    def report_of(self, proxy: DbProxy) -> ProxyReport | None:
        """None while its process starts."""
        running = self._running.get(proxy.name)
        return running.process.report if running else None

    def problems_of(self, proxy: DbProxy) -> list[str]:
        """Why some of its secrets cannot be used."""
        return self._running[proxy.name].problems if proxy.name in self._running else []

    async def following(
        self, handler: Handler, operation: str, parameters: dict[str, Any], caller: Caller
    ) -> Mapping[str, Any]:
        """Handle a call that may change a proxy, a secret or a role."""
        result = await handler(operation, parameters, caller)
        if not operation.startswith(_READING):
            await self.apply()
        return result

    async def apply(self) -> None:
        """Bring the processes in line with the records, and wait a moment for that."""
        self._synchronize()
        with suppress(TimeoutError):
            async with asyncio.timeout(_APPLY_S):
                for each in list(self._running.values()):
                    await each.process.applied()
                if self._stopping:
                    await asyncio.wait(self._stopping)

    def tls_directory(self) -> str:
        """Of the certificate for all endpoints; empty without TLS. Raises BadUsage."""
        hosts = frozenset(each.host for each in self._context.records.every(DbProxyEndpoint))
        if self._certified is None or self._certified[0] != hosts:
            self._certified = hosts, self._context.deployment.proxy_network.tls_directory(hosts)
        return self._certified[1]

    def _synchronize(self) -> None:
        proxies = {each.name: each for each in self._context.records.every(DbProxy)}
        for gone in self._running.keys() - proxies.keys():
            task = self._running.pop(gone).task
            task.cancel()
            self._stopping.add(task)
            task.add_done_callback(self._stopping.discard)
        if proxies:
            self._has_proxies.set()
        # Until the catalog has answered, a new process would tell clients that it has no target.
        for proxy in proxies.values() if self._context.watched else ():
            try:
                self._configure(proxy)
            except BorealError as error:
                _log.error("a proxy cannot be configured", proxy=proxy.title, why=error.message)

    def _configure(self, proxy: DbProxy) -> None:
        config, problems = configuration(self._context, proxy)
        config.tls_directory = self.tls_directory()
        if proxy.name not in self._running:
            process = ProxyProcess(
                partial(self._answer, proxy.name), partial(self._note, proxy.name)
            )
            task = asyncio.create_task(process.run())
            self._running[proxy.name] = _Running(process=process, task=task)
        running = self._running[proxy.name]
        running.process.configure(config)
        for each in problems:
            if each not in running.problems:
                self._warn(proxy.name, f"Credentials couldn't be retrieved. {each}")
        running.problems = problems

    def _answer(self, proxy_id: str, question: TokenQuestion) -> TokenAnswer:
        answer = TokenAnswer(id=question.id)
        try:
            if (proxy := self._context.records.get(DbProxy, proxy_id)) is None:
                answer.refusal = "The proxy is deleted."
            elif question.issue:
                answer.token = tokens.issue(self._context, proxy, question.user)
            else:
                tokens.check(self._context, proxy, question.user, question.check)
        except (BorealError, AwsError) as error:
            answer.refusal = error.message
            self._warn(
                proxy_id, f"IAM authentication of {question.user!r} failed: {error.message!r}"
            )
        except sqlite3.Error as error:  # IAM's records may be those of a linked fleet
            answer.refusal = f"IAM cannot be read: {error}"
        return answer

    def _note(self, proxy_id: str, report: ProxyReport) -> None:
        self._events.extend((proxy_id, each) for each in report.events)

    def _warn(self, proxy_id: str, text: str) -> None:
        now_ms = int(self._context.clock() * 1000)
        self._events.append((proxy_id, ProxyEvent(unix_ms=now_ms, text=f"[WARN] {text}")))

    async def run(self) -> NoReturn:
        """Follow the catalog and the records. Without a proxy it does no work."""
        context = self._context
        while True:
            seen = context.watched
            self._has_proxies.clear()
            self._synchronize()
            await self._has_proxies.wait()
            with suppress(TimeoutError):
                async with asyncio.timeout(_POLL_S):
                    await context.wait_for_listing(after=seen)

    async def export(self) -> NoReturn:
        """Store the proxies' logs every second, and their metrics in every period."""
        period = 0.0
        while True:
            await self._has_proxies.wait()
            await asyncio.sleep(_POLL_S)
            if self._events:
                await self._log_store.run(partial(_store_events, self._take_events()))
            before, period = period, self._context.clock() // PERIOD_S
            if period != before:
                await self._store_metrics()

    def _take_events(self) -> dict[Destination, list[Event]]:
        records, found = self._context.records, dict[Destination, list[Event]]()
        proxies = {each.name: each.title for each in records.every(DbProxy)}
        endpoints = {each.name: each.title for each in records.every(DbProxyEndpoint)}
        while self._events:
            proxy_id, event = self._events.popleft()
            if proxy := proxies.get(proxy_id):
                endpoint = endpoints.get(event.listener, DEFAULT)
                stream = proxy if endpoint == DEFAULT else f"{proxy}/{endpoint}"
                level, _, text = event.text.partition(" ")
                found.setdefault(
                    Destination(group=f"/aws/rds/proxy/{proxy}", stream=stream), []
                ).append(Event(event.unix_ms, f"{level} [proxyEndpoint={endpoint}] {text}"))
        return found

    async def _store_metrics(self) -> None:
        records, samples = self._context.records, list[Sample]()
        for proxy in records.every(DbProxy):
            if report := self.report_of(proxy):
                running, endpoints = self._running[proxy.name], endpoints_of(records, proxy)
                now = self._context.clock()
                samples += metrics.samples(proxy, endpoints, running.sampled, report, now)
                running.sampled = report
        await self._metric_store.put(samples)

    async def close(self) -> None:
        """Stop the processes."""
        tasks = [each.task for each in self._running.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, *self._stopping, return_exceptions=True)


def _store_events(events: Mapping[Destination, list[Event]], tables: Tables) -> None:
    for destination, its in events.items():
        deliver(tables, destination, its)
