"""Goal: each event of a server's log is exported once and whole, and a loss is said.

Method: the test writes log files as the servers do. The agent's real service streams them over
gRPC to the real exporter, which is restarted, while the files are rotated.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
from contextlib import asynccontextmanager

import pytest

from aws_api.logs import exports
from aws_api.logs.splitting import GAP, MAX_EVENT_BYTES, Splitter
from aws_api.logs.store import LogStore
from aws_api.rds import db_log_files
from aws_api.rds.attributes import set_options
from boreal.rpc.edge import listen, make_server, open_channel
from boreal.rpc.generated import logs_pb2_grpc
from boreal.system.accounts import Account
from compute_node import server_logs
from compute_node.monitoring.logs_service import LogsService
from compute_node.server_logs import ServerLog, prepare_directory

EVENTS = {
    "postgresql": "2026-01-02 03:04:05 UTC::@:[7]:LOG:  {}\n\t2026-01-02 03:04:05 UTC::@:[7]:LOG:",
    "error": "2026-01-02T03:04:05.000000Z 0 [ERROR] [MY-1] [Server] {}\nstack_bottom = 0",
    "slowquery": "# Time: 2026-01-02T03:04:05.000000Z\n# User@Host: a[a]\nselect {}\n# Time: x;",
    "general": "2026-01-02T03:04:05.000000Z\t    9 Query\tselect {},\n2026;",
}
AT_MS = 1_767_323_045_000


@pytest.mark.parametrize("log_type", EVENTS)
def test_events_do_not_depend_on_where_pieces_end(log_type):
    chance = random.Random(log_type)
    texts = [EVENTS[log_type].format("ü" * chance.choice([1, 30, 900])) for _ in range(40)]
    data, splitter, at, events = "\n".join([*texts, ""]).encode(), Splitter(log_type), 0, []
    while at < len(data):
        if chance.random() < 0.1:  # a restart
            at, splitter = splitter.position, Splitter(log_type)
        piece = data[at : at + chance.choice([1, 7, 3000])]
        events += splitter.feed(at, piece, after_gap=False, settled=at + len(piece) == len(data))
        at += len(piece)
    assert events == [(AT_MS, text) for text in texts]


def test_a_long_event_is_truncated():
    first, second = (EVENTS["general"].format(each).encode() for each in ("x" * 900_000, "y"))
    data, splitter, events = first + b"\n" + second + b"\n", Splitter("general"), []
    for at in range(0, len(data), 100_000):
        assert splitter.position == 0
        events += splitter.feed(at, data[at : at + 100_000], after_gap=False, settled=False)
    (event,) = events
    cut = f" [{len(first) - MAX_EVENT_BYTES} bytes truncated]"
    assert event.message == first[:MAX_EVENT_BYTES].decode() + cut
    assert splitter.position == len(first) + 1


class Export:
    """A PostgreSQL instance's log and the service's store."""

    def __init__(self, directory, rds):
        self.directory = directory / "logs"
        prepare_directory(self.directory, Account.current())
        self.log = ServerLog(self.directory, "postgresql", rotate_at_bytes=1)
        self.store = LogStore(directory / "logs.sqlite", lambda: 2e9)
        self.entry = rds.catalog.entries["main"]
        self.entry.spec.instances.add(name="db-1")
        set_options(self.entry.spec, {"EnabledCloudwatchLogsExports": ["postgresql"]})
        self.context = rds.context

    def write(self, *texts):
        with self.log.path.open("a") as file:
            file.writelines(f"{text}\n" for text in texts)

    @asynccontextmanager
    async def agent(self):
        """One that has stopped: it sends what it has, and ends the stream."""
        server, stopped = make_server(), asyncio.Event()
        stopped.set()
        logs_pb2_grpc.add_LogsServicer_to_server(LogsService(self.directory, None, stopped), server)
        address = f"127.0.0.1:{listen(server, '127.0.0.1:0')}"
        await server.start()
        try:
            yield address
        finally:
            await server.stop(None)

    async def run(self):
        """Restart both sides until nothing more arrives; return all exported messages."""
        instance, before = await self.context.instance("main-db-1"), None
        async with self.agent() as address, open_channel(address) as channel:
            while before != (before := await self.store.run(_messages)) or not before:
                await exports.export_instance(self.store, instance, channel)
        return before


def _messages(tables):
    return [row[0] for row in tables.connection.execute("select message from events order by id")]


@pytest.fixture
def export(tmp_path, rds, monkeypatch):
    monkeypatch.setattr(server_logs, "_CLOSED_S", 0)
    made = Export(tmp_path, rds)
    yield made
    made.store.close()


async def test_a_restart_and_a_rotation_lose_and_repeat_nothing(export):
    export.write("a", "b")
    assert await export.run() == ["a", "b"]
    export.write("c")
    with export.log.path.open("a") as late:
        assert await export.log.rotate_if_due()
        export.write("e")
        late.write("d\n")
    assert await export.run() == list("abcde")


async def test_what_was_rotated_away_is_said(export):
    export.write("a")
    await export.run()
    for text in "bcdef":
        export.write(text)
        await export.log.rotate_if_due()
    assert await export.run() == ["a", GAP, "d", "e", "f"]
    assert len(list(export.directory.glob("*.log*"))) == server_logs.ROTATED_FILES


async def test_another_disk_is_read_from_its_start(export):
    export.write("a")
    await export.run()
    shutil.rmtree(export.directory)
    prepare_directory(export.directory, Account.current())
    export.write("b", "c")
    assert await export.run() == ["a", GAP, "b", "c"]


async def test_a_file_that_a_crash_has_shortened_goes_on(export):
    export.write("a", "b")
    await export.run()
    os.truncate(export.log.path, 2)
    await export.run()
    export.write("c")
    assert await export.run() == ["a", "b", GAP, "c"]


def test_a_link_is_not_followed(export, tmp_path):
    (tmp_path / "secret").write_text("the node's key\n")
    export.log.path.symlink_to(tmp_path / "secret")
    with pytest.raises(OSError, match="symbolic link"):
        export.log.read(0, 100)


async def test_the_agent_serves_the_log_file_of_an_instance_in_a_container(export):
    export.write("a", "b")
    await export.log.rotate_if_due()
    export.write("c", "d")
    export.context.control.open_channel = open_channel
    file = {"DBInstanceIdentifier": "main-db-1", "LogFileName": "error/postgresql.log"}
    async with export.agent() as address:
        export.entry.state.instances.add(name="db-1", alive=True, agent_address=address)
        (listed,) = (await db_log_files.describe_all(export.context, file))["DescribeDBLogFiles"]
        last = await db_log_files.download(export.context, {**file, "NumberOfLines": 1})
        portions = [{"Marker": "0", "AdditionalDataPending": True, "LogFileData": ""}]
        while portions[-1]["AdditionalDataPending"]:
            asked = {**file, "Marker": portions[-1]["Marker"], "NumberOfLines": 1}
            portions.append(await db_log_files.download(export.context, asked))
    assert listed["Size"] == 8
    assert last == portions[-1]
    assert [each["LogFileData"] for each in portions[1:]] == ["a\n", "b\n", "c\n", "d\n"]
