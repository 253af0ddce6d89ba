"""SNS, alarms, events and auto scaling behind a real HTTP server, on a movable clock."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Future
from contextlib import ExitStack, closing, contextmanager
from functools import cached_property, partial

import pytest
from aiohttp import web
from botocore.exceptions import ClientError

from aws_api import notifications
from aws_api.autoscaling.alarms import PolicyAlarms
from aws_api.autoscaling.scaler import Scaler
from aws_api.autoscaling.service import AutoScaling
from aws_api.cloudwatch.alarms.calls import AlarmCalls
from aws_api.cloudwatch.alarms.monitor import Monitor
from aws_api.cloudwatch.service import CloudWatch
from aws_api.cloudwatch.store import MetricStore
from aws_api.rds.context import Deployment, RdsContext
from aws_api.rds.events import calls
from aws_api.rds.events.collector import EventCollector
from aws_api.rds.service import HANDLERS, handle
from aws_api.records import Records
from aws_api.sns import queues
from aws_api.sns.outbox import Outbox
from aws_api.sns.service import Sns
from aws_api.wire.connections import Runner
from aws_api.wire.server import application
from tests.support.aws_api.fake_control import FakeControl
from tests.support.aws_api.serving import ACCESS_KEY, REGION, SECRET, client
from tests.support.waiting import TIMEOUT_S, until


class LoggingControl(FakeControl):
    """With an event log for each cluster."""

    def __init__(self, clock):
        super().__init__(clock)
        self.logs = {}

    async def events(self, after):
        await self.catalog.listing()
        return [each for each in self.logs.get(self.cluster, ()) if each.id > after]


class NotifyingService:
    """Messages are delivered by themselves. Alarms and events wait for `evaluate` and `collect`."""

    def __init__(self, directory):
        self.directory = directory
        self.now = 1_800_000_000.0
        self.control = LoggingControl(self.clock)
        self.public_url = ""
        self.port = 0
        self.clients = ExitStack()

    def clock(self):
        return self.now

    def start(self):
        started = Future()
        self._thread = threading.Thread(target=asyncio.run, args=(self._serve(started),))
        self._thread.start()
        started.result(TIMEOUT_S)

    def stop(self):
        self._loop.call_soon_threadsafe(self._ended.set)
        self._thread.join()

    def restart(self):
        self.stop()
        self.start()

    async def _serve(self, started):
        self._loop, self._ended = asyncio.get_running_loop(), asyncio.Event()
        with (
            closing(Records(self.directory / "records.sqlite")) as records,
            closing(notifications.open_file(self.directory)) as self.file,
            closing(MetricStore(self.directory, self.clock)) as metrics,
        ):
            records._file.execute("pragma synchronous = off")
            self._context = RdsContext(
                records=records,
                control=self.control,
                deployment=Deployment(password="", parameters={}),
                region=REGION,
                clock=self.clock,
            )
            outbox = Outbox(records, self.file, self.clock, self.public_url)
            runner = Runner(self._application(outbox, metrics))
            await runner.setup()
            await web.TCPSite(runner, "127.0.0.1", self.port).start()
            self.port = runner.addresses[0][1]
            delivering = asyncio.create_task(outbox.deliver())
            started.set_result(None)
            await self._ended.wait()
            await runner.cleanup()
            delivering.cancel()
            await asyncio.wait([delivering])

    def _application(self, outbox, metrics):
        context = self._context
        sns = Sns(context.records, outbox, REGION, self.clock)
        self._monitor = Monitor(context.records, self.file, metrics, outbox, REGION)
        self._events = EventCollector(context, self.file, outbox)
        alarms = AlarmCalls(self._monitor, self.file).operations
        self.metrics, self.scaler = metrics, Scaler(context, PolicyAlarms(self._monitor, metrics))
        self._monitor.on_scaling_action = self.scaler.alarm_fired
        handlers = {
            "application-autoscaling": AutoScaling(context, self.scaler),
            "sns": sns,
            "monitoring": CloudWatch(metrics, alarms, region=REGION),
            "rds": partial(handle, context, handlers={**HANDLERS, **calls.handlers(self._events)}),
        }
        return application(handlers, {ACCESS_KEY: SECRET}.get, unsigned=sns.answer_unsigned)

    def run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(TIMEOUT_S)

    def evaluate(self):
        self.run(self._monitor.evaluate_due())

    def collect(self):
        async def work():
            self._context.publish(await self.control.catalog.listing())
            await self._events.collect()

        self.run(work())

    def drain(self):
        until(lambda: not self.run(self.file.run(queues.waiting)), "empty queues")

    def _client(self, name):
        return self.clients.enter_context(client(name, f"http://127.0.0.1:{self.port}"))

    @cached_property
    def sns(self):
        return self._client("sns")

    @cached_property
    def cloudwatch(self):
        return self._client("cloudwatch")

    @cached_property
    def autoscaling(self):
        return self._client("application-autoscaling")

    @cached_property
    def rds(self):
        return self._client("rds")


@contextmanager
def refused(code, saying=""):
    with pytest.raises(ClientError) as caught:
        yield
    error = caught.value.response["Error"]
    assert error["Code"] == code, error
    assert saying in error["Message"]
