"""An event loop on a virtual clock, which runs the callbacks of several simulated processes."""

import asyncio
import contextvars
import heapq
import itertools
from collections import deque

_serial = itertools.count()


class Process:
    """One run of a program on a simulated machine. Its callbacks run only while it lives."""

    def __init__(self, machine, disk=None):
        self.machine, self.disk = machine, disk
        self.pid = 1000 + next(_serial)
        self.is_alive = True
        self.deferred = None
        """The callbacks that became due while the process is frozen; None if it is not."""
        self.after_step = None
        """A function that is called after each of the process's callbacks."""


class _Handle:
    __slots__ = ("arguments", "callback", "context", "process", "time")

    def __init__(self, process, time, callback, arguments, context):
        self.process, self.time = process, time
        self.callback, self.arguments = callback, arguments
        self.context = context or contextvars.copy_context()

    def cancel(self):
        self.callback = None

    def cancelled(self):
        return self.callback is None

    def when(self):
        return self.time


# Sets of these are iterated, so their order must not depend on addresses in memory.
class _Future(asyncio.Future):
    def __hash__(self):
        return self.serial


class _Task(asyncio.Task):
    def __init__(self, coroutine, **options):
        self.serial = next(_serial)
        super().__init__(coroutine, **options)

    def __hash__(self):
        return self.serial


class Loop(asyncio.AbstractEventLoop):
    """Runs callbacks in the order of their virtual times, and never waits.

    A callback belongs to the process that scheduled it. Work for a thread is one later callback.
    """

    def __init__(self, random):
        self.random = random
        self.network = None
        self.process = Process("simulator")
        """The process whose callback is running."""
        self.now = 0.0
        self.steps = 0
        self.is_stopped = False
        self._ready = deque()
        self._timers = []
        # A dead process's coroutines must not be collected, which would run their `finally`.
        self._tasks = []

    def run(self, coroutine):
        """Run until `coroutine` ends, or `is_stopped` is set. Raises a callback's error."""
        asyncio.events._set_running_loop(self)
        main, ready, timers = self.create_task(coroutine), self._ready, self._timers
        while not (main.done() or self.is_stopped):
            if ready:
                handle = ready.popleft()
            else:
                time, _, handle = heapq.heappop(timers)
                self.now = max(self.now, time)
            process = handle.process
            if handle.callback is None or not process.is_alive:
                continue
            if process.deferred is not None:
                process.deferred.append(handle)
                continue
            self.process = process
            self.steps += 1
            handle.context.run(handle.callback, *handle.arguments)
            if process.after_step and process.is_alive:
                process.after_step()
        asyncio.events._set_running_loop(None)
        if main.done():
            main.result()

    def freeze(self, process):
        if process.deferred is None:
            process.deferred = []

    def thaw(self, process):
        deferred, process.deferred = process.deferred or (), None
        self._ready.extend(deferred)

    def call_in(self, process, time, callback, *arguments, context=None):
        """Schedule a callback of `process`."""
        handle = _Handle(process, time, callback, arguments, context)
        heapq.heappush(self._timers, (time, next(_serial), handle))
        return handle

    def spawn(self, process, coroutine):
        """Run a coroutine as a task of `process`."""
        own, self.process = self.process, process
        try:
            return self.create_task(coroutine)
        finally:
            self.process = own

    # --- asyncio's interface ---------------------------------------------------------------------

    def time(self):
        return self.now

    def call_soon(self, callback, *arguments, context=None):
        handle = _Handle(self.process, self.now, callback, arguments, context)
        self._ready.append(handle)
        return handle

    def call_at(self, when, callback, *arguments, context=None):
        return self.call_in(self.process, when, callback, *arguments, context=context)

    def call_later(self, delay, callback, *arguments, context=None):
        return self.call_at(self.now + delay, callback, *arguments, context=context)

    def create_future(self):
        future = _Future(loop=self)
        future.serial = next(_serial)
        return future

    def create_task(self, coroutine, **options):
        self._tasks.append(task := _Task(coroutine, loop=self, **options))
        return task

    def run_in_executor(self, _executor, function, *arguments):
        future = self.create_future()

        def work():
            try:
                outcome, value = future.set_result, function(*arguments)
            except Exception as error:  # noqa: BLE001 - it is the future's result
                outcome, value = future.set_exception, error
            if not future.cancelled():
                outcome(value)

        self.call_later(self.random.expovariate(500), work)
        return future

    async def create_server(self, protocol_factory, host, port):
        return self.network.create_server(protocol_factory, f"{host}:{port}")

    async def create_connection(self, protocol_factory, host, port):
        return await self.network.create_connection(protocol_factory, f"{host}:{port}")

    def add_signal_handler(self, *_):
        """No simulated process gets a signal."""

    def call_exception_handler(self, context):
        """A task's error matters only to whoever awaits it."""

    def get_debug(self):
        return False

    def is_closed(self):
        return False
