"""Operations on the two servers of these tests."""

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager

from compute_node.engines.mysql.replication.import_channel import ImportChannel
from compute_node.engines.mysql.server.configuration import data_directory
from tests.support.prepared_mysql import run
from tests.support.waiting import until


def as_admin(server, *statements):
    with server.admin() as session:
        return run(session, *statements)


def new_channel(server):
    """The channel of a new writer's agent. Its guard replaces the last, until the test ends."""
    channel = ImportChannel(server.config)
    server.guards.close()
    server.guards.enter_context(_in_thread(channel.guard(server, server.binaries.account)))
    return channel


@contextmanager
def _in_thread(work):
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        loop, started = runner.get_loop(), threading.Event()
        task = loop.create_task(work)
        loop.call_soon(started.set)
        thread = threading.Thread(target=loop.run_until_complete, args=[asyncio.wait({task})])
        thread.start()
        started.wait()
        try:
            yield
        finally:
            loop.call_soon_threadsafe(task.cancel)
            thread.join()
    assert task.cancelled(), task.exception()


def restart_as_clone(server):
    """The writer of another volume has the same files and another `server_uuid`."""
    (data_directory(server.config) / "auto.cnf").unlink()
    server.start()


def purge_binlogs(source):
    """MySQL keeps a binlog while a dump reads it, so the purge is repeated."""
    ((newest, *_),) = source.run("flush binary logs", "show binary log status")
    purge = f"purge binary logs to '{newest}'"
    until(lambda: len(source.run(purge, "show binary logs")) == 1, "the purge")
