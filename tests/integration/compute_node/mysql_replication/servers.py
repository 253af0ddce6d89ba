"""Operations on the two servers of these tests."""

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace

from boreal.concurrency.tasks import task_group
from compute_node.engines.mysql.reader import Reader
from compute_node.engines.mysql.replication.follower import Source
from compute_node.engines.mysql.replication.import_channel import ImportChannel
from compute_node.engines.mysql.server.configuration import data_directory
from compute_node.replay_delay import ReplayDelay
from compute_node.storage.volume_client import VolumeClient
from tests.support.prepared_mysql import run
from tests.support.waiting import until, until_async

LSN = 100
TEMPORARY_DDL = (
    "create temporary table d.t (n int)",  # it hides the real table
    "alter table d.t add m int",
    "create index i on d.t (m)",
    "drop index i on d.t",
    "truncate d.t",
    "optimize local table d.t",
    "alter table d.t rename d.scratch",
    "drop table d.scratch",
)


def as_admin(server, *statements):
    with server.admin() as session:
        return run(session, *statements)


@contextmanager
def with_global(server, name, value):
    """Within it, the server's global variable has this value."""
    ((former,),) = as_admin(server, f"select @@global.{name}")
    as_admin(server, f"set global {name} = {value!r}")
    try:
        yield
    finally:
        as_admin(server, f"set global {name} = {former!r}")


def opted_out(server):
    """Within it, the server runs as with boreal.like_aurora=0."""
    return with_global(server, "aurora_like_aurora", 0)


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


def statements_of(script):
    """Within a stored program, `|` stands for a semicolon."""
    return [each.replace("|", ";") for each in script.split(";")]


async def replay(script, server, replica, charset="utf8mb4"):
    """Run the script at the writer, and return once the reader has applied it."""
    with server.admin() as session:
        session.set_character_set(charset)
        ((gtids,),) = run(session, "use d", *statements_of(script), "select @@gtid_executed")
    context = SimpleNamespace(
        config=replace(replica.config, tls_dir=None),
        binaries=replica.binaries,
        storage=VolumeClient("vol-1", 0),
        view=SimpleNamespace(is_secondary=False),
        report_now=lambda: None,
        write_replica_status=lambda: None,
    )
    reader = Reader(context, ReplayDelay())
    reader.following(Source(host="127.0.0.1", port=server.config.postgres_port, password="secret"))
    reader.marked(LSN, gtids)
    async with task_group() as tasks:
        tasks.spawn(reader._apply_binlog(replica), "replication")
        await until_async(lambda: reader.replayed == LSN, "the script to be applied")
        await tasks.end()
