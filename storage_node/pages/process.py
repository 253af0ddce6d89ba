"""The page process, and how the log process starts it (`make_starter`).

It is a child of the log process and never outlives it: the kernel kills it with its parent, and it
exits when the parent's wake-up pipe closes.

The first one is forked before the log process has threads, which saves half a second of imports and
shares their memory. Replacements are spawned.

It runs at its parent's priority. Queries, starts and failovers wait for it, and a process cannot
undo `nice`. Background work is throttled instead (`storage_node.pages.throttle`).
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import json
import os
import signal
import sys
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import uvloop

from boreal import engines
from boreal.concurrency.tasks import TaskGroup, first_of
from boreal.concurrency.waiting import ends_within, process_end, until_beat_s
from boreal.errors import BadUsage
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.observability.process_title import retitle
from boreal.rpc.edge import listen, make_server, stop_server
from boreal.rpc.generated import storage_pb2_grpc
from boreal.rpc.options import take_identity
from boreal.security.encryption import Keys
from boreal.types import NodeName
from boreal_launcher import AS_MODULE
from storage_node.config import StorageConfig
from storage_node.pages.direct import DirectServer, Tickets
from storage_node.pages.metrics import disk_metrics, page_metrics
from storage_node.pages.page_stream import page_server
from storage_node.pages.service import PageService
from storage_node.pages.volumes import PageVolumes

_STOP_S = 5.0
_RELEASE_S = 10.0
_GRACE_S = 0.5
_COLLECT_AFTER = 50_000
"""The threshold of Python's cycle collector. The long-lived objects here have no cycles, and the
default would scan them repeatedly.
"""
_COMMAND = (*AS_MODULE, "storage_node.pages.process")
_PR_SET_PDEATHSIG = 1
_WAKE_UP = b"\1"
_PRELOADED = engines.lookup().log, engines.lookup().redo
"""The engine's modules, imported before any fork so that the processes share their memory."""

_log = logs.Log()


class PageProcess:
    """The parent's handle on the page process. Not thread-safe."""

    def __init__(self, pid: int, pipe: int) -> None:
        """Wrap the child process `pid`. `pipe` is the write end of its wake-up pipe."""
        self.pid = pid
        self._pipe = pipe
        self._status: int | None = None
        os.set_blocking(pipe, False)

    async def ended(self) -> int:
        """Wait for the page process to exit, and return its exit status."""
        await process_end(self.pid)
        return self._reap()

    def notify(self) -> None:
        """Wake the page process, because the WAL grew or the volumes changed. It never blocks."""
        # A full pipe already wakes it, and `ended` reports a closed one.
        if self._pipe >= 0:
            with suppress(BlockingIOError, BrokenPipeError):
                os.write(self._pipe, _WAKE_UP)

    def stop(self) -> None:
        """Terminate the page process, with SIGKILL after a few seconds, and wait for it to exit."""
        if self._status is None:  # otherwise the pid may have been reused
            os.kill(self.pid, signal.SIGTERM)
            if not ends_within(self.pid, _STOP_S):
                os.kill(self.pid, signal.SIGKILL)
            self._reap()
        if self._pipe >= 0:
            os.close(self._pipe)
            self._pipe = -1

    def _reap(self) -> int:
        if self._status is None:
            _, status = os.waitpid(self.pid, 0)
            self._status = os.waitstatus_to_exitcode(status)
        return self._status


def make_starter(config: StorageConfig) -> Callable[[], PageProcess]:
    """Fork the first page process, and return a function that starts it or a replacement.

    Call it from the main thread, before any other thread exists. In the child it raises SystemExit.
    """
    reads, writes = os.pipe()
    pid = os.fork()
    if not pid:
        os.close(writes)
        retitle([*_COMMAND, str(config.data_dir)])
        # Wait for the first wake-up: the parent has not locked the data directory yet.
        if os.read(reads, 1):
            _work(config, reads)
        sys.exit()
    os.close(reads)
    forked = [PageProcess(pid, writes)]

    def start_next() -> PageProcess:
        if not forked:
            return start(config)
        first = forked.pop()
        first.notify()
        return first

    return start_next


def start(config: StorageConfig) -> PageProcess:
    """Start a node's page process; returns before it serves.

    Call it from the main thread: the kernel ties the child to the thread that made it.
    """
    settings = {name: getattr(config, name) for name in config.__slots__}
    settings |= {
        "key_file": config.keys.file,
        "key_command": config.keys.command,
        "key_history": config.keys.history_file,
    }
    words = {name: str(value) for name, value in settings.items() if value is not None}
    reads, writes = os.pipe()
    try:
        pid = os.posix_spawn(
            sys.executable,
            [*_COMMAND, json.dumps(words)],
            os.environ,
            file_actions=[(os.POSIX_SPAWN_DUP2, reads, 0)],
        )
    except OSError:
        os.close(writes)
        raise
    finally:
        os.close(reads)
    return PageProcess(pid, writes)


def _parse(text: str) -> StorageConfig:
    words = json.loads(text)
    return StorageConfig(
        name=NodeName(words["name"]),
        zone=words["zone"],
        data_dir=Path(words["data_dir"]),
        host=words["host"],
        control=words["control"],
        log_port=int(words["log_port"]),
        frames_port=int(words["frames_port"]),
        pages_port=int(words["pages_port"]),
        page_frames_port=int(words["page_frames_port"]),
        pages_metrics_port=int(port) if (port := words.get("pages_metrics_port")) else None,
        retain_log_bytes=int(words["retain_log_bytes"]),
        chain_records=int(words["chain_records"]),
        tls_dir=Path(path) if (path := words.get("tls_dir")) else None,
        keys=Keys(
            file=Path(path) if (path := words.get("key_file")) else None,
            command=words.get("key_command"),
            history_file=Path(path) if (path := words.get("key_history")) else None,
        ),
    )


async def serve(config: StorageConfig, wake_ups: int) -> None:
    """Serve StoragePages and the page stream until SIGTERM, or until the pipe `wake_ups` closes."""
    loop = asyncio.get_running_loop()
    finished, awake = asyncio.Event(), asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, finished.set)

    def on_wake_up() -> None:
        if os.read(wake_ups, 4096):
            awake.set()
        else:
            finished.set()

    loop.add_reader(wake_ups, on_wake_up)
    server = make_server()
    async with AsyncExitStack() as stack, TaskGroup() as tasks:
        volumes = PageVolumes(config, tasks)
        direct = DirectServer(volumes, Tickets())
        service = PageService(volumes, direct.tickets)
        storage_pb2_grpc.add_StoragePagesServicer_to_server(service, server)
        listen(server, f"{config.host}:{config.pages_port}")
        await server.start()
        stream = page_server(volumes, tasks)
        await stream.start(config.host, config.page_frames_port, direct.ticket_clients)
        await stack.enter_async_context(
            served(
                config.host,
                config.pages_metrics_port,
                lambda: page_metrics(volumes),
                about={"component": "pages", "name": config.name, "zone": config.zone},
                aside=lambda: disk_metrics(config),
            )
        )
        listener = tasks.create_task(_wake(volumes, awake))
        releaser = tasks.create_task(_release_files(volumes, awake))
        async with direct.serving(config.host, config.page_frames_port):
            await finished.wait()
        loop.remove_reader(wake_ups)
        listener.cancel()
        releaser.cancel()
        await stream.stop()
        await stop_server(server, _GRACE_S)
        await volumes.close()


async def _wake(volumes: PageVolumes, awake: asyncio.Event) -> None:
    while True:
        awake.clear()
        await volumes.wake()
        await awake.wait()


async def _release_files(volumes: PageVolumes, awake: asyncio.Event) -> None:
    while True:
        await asyncio.sleep(until_beat_s(_RELEASE_S))
        for volume in volumes:
            volume.release_files()
        awake.set()


def _work(config: StorageConfig, wake_ups: int) -> None:
    """Run the page process. It exits with EX_CONFIG if it cannot run, as when a port is taken."""
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles it
    gc.set_threshold(_COLLECT_AFTER)
    logs.start(f"{config.name}/pages")
    take_identity(config.tls_dir, insecure=config.tls_dir is None)
    try:
        uvloop.run(serve(config, wake_ups))
    except* BadUsage as errors:
        _log.error("page process cannot run", why=str(first_of(errors)))
        sys.exit(os.EX_CONFIG)


if __name__ == "__main__":
    _work(_parse(sys.argv[1]), sys.stdin.fileno())
