"""Goal: each event of a server's log is exported once and whole, and a loss is said.

Method: the test writes log files as the servers do. The agent's real service streams them over
gRPC to the real exporter, which is restarted, while the files are rotated.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import time
from contextlib import asynccontextmanager

import pytest

from aws_api.logs import exports
from aws_api.logs.splitting import GAP, MAX_EVENT_BYTES, Splitter
from aws_api.logs.store import LogStore
from aws_api.rds import db_log_files
from aws_api.rds.attributes import set_options
from aws_api.wire.errors import AwsError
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
        set_options(self.entry.spec, {"EnabledCloudwatchLogsExports": ["instance", "postgresql"]})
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
    assert len(list(export.directory.glob("*.log*"))) == server_logs.FULL_FILES_KEPT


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


def _entry(at, text):
    return f"2026-01-02 {at} UTC::@:[7]:LOG:  {text}\n"


def _append(directory, log_type, text):
    log = ServerLog(directory, log_type)
    with log.path.open("a") as file:
        file.write(text)
    return log


@pytest.mark.parametrize("log_type", EVENTS)
async def test_a_log_is_rotated_when_the_hour_of_its_first_entry_has_passed(
    tmp_path, monkeypatch, log_type
):
    log = _append(tmp_path, log_type, "/bin/mysqld, Version: 8.4\n" * (log_type != "postgresql"))
    assert not await log.rotate_if_due()
    _append(tmp_path, log_type, EVENTS[log_type])
    for later_s, is_due in ((55 * 60, False), (56 * 60, True)):
        monkeypatch.setattr(time, "time", lambda later_s=later_s: AT_MS / 1000 + later_s)
        assert await log.rotate_if_due() == is_due


def test_small_files_are_kept_for_three_days_of_starts(tmp_path):
    for _ in range(server_logs.FILES_KEPT + 2):
        log = _append(tmp_path, "postgresql", _entry("03:04:05", "a"))
        prepare_directory(tmp_path, Account.current())
    assert [each.is_rotated for each in log.files()] == [True] * server_logs.FILES_KEPT


class Downloads:
    """The RDS calls for the log files of a running instance."""

    def __init__(self, context):
        self._context = context
        self._instance = {"DBInstanceIdentifier": "main-db-1"}

    async def sizes(self, **filters):
        found = await db_log_files.describe_all(self._context, {**self._instance, **filters})
        return {each["LogFileName"]: each["Size"] for each in found["DescribeDBLogFiles"]}

    async def portion(self, name, **more):
        asked = {**self._instance, "LogFileName": name, **more}
        return await db_log_files.download(self._context, asked)

    async def portions(self, name, marker="0", **more):
        found = [{"Marker": marker, "AdditionalDataPending": True}]
        while found[-1]["AdditionalDataPending"]:
            found.append(await self.portion(name, Marker=found[-1]["Marker"], **more))
        return [each["LogFileData"] for each in found[1:]]


@pytest.fixture
async def downloads(export):
    export.context.control.open_channel = open_channel
    async with export.agent() as address:
        export.entry.state.instances.add(name="db-1", alive=True, agent_address=address)
        yield Downloads(export.context)


async def test_postgresql_has_one_file_for_each_hour(export, downloads):
    a, b, c, d = map(_entry, ("03:04:05", "03:30:00", "03:59:59", "04:00:01"), "abcd", strict=True)
    for text in (a + b, c):
        _append(export.directory, "postgresql", text).rotate()
    _append(export.directory, "postgresql", d)
    _append(export.directory, "csvlog", "2026-01-02 04:00:01.000 UTC,\n")
    third, fourth = (f"error/postgresql.log.2026-01-02-{hour}" for hour in ("0300", "0400"))
    assert await downloads.sizes() == {third: 3 * len(a), fourth: len(d), f"{fourth}.csv": 29}
    assert await downloads.sizes(FilenameContains="-03") == {third: 3 * len(a)}
    assert await downloads.portions(third, NumberOfLines=1) == [a, b, c]
    assert await downloads.portions(fourth) == [d]
    last = await downloads.portion(fourth, NumberOfLines=1)
    assert (last["LogFileData"], last["AdditionalDataPending"]) == (d, False)
    _append(export.directory, "postgresql", "more\n")
    assert await downloads.portions(fourth, last["Marker"]) == ["more\n"]
    with pytest.raises(AwsError, match="no log file"):
        await downloads.portion("error/postgresql.log")


async def test_a_portion_does_not_end_within_a_character(export, downloads):
    text = _entry("03:04:05", "ü" * 1001) * 1200
    _append(export.directory, "postgresql", text)
    portions = await downloads.portions("error/postgresql.log.2026-01-02-0300")
    assert len(portions) == 3
    assert all(each.endswith("\n") for each in portions)
    assert "".join(portions) == text


async def test_mysql_dates_only_rotated_files_and_a_marker_outlasts_a_rotation(export, downloads):
    a, b, c = (EVENTS["general"].format(each) + "\n" for each in "abc")
    name = "general/mysql-general.log"
    _append(export.directory, "general", a)
    marker = (await downloads.portion(name))["Marker"]
    _append(export.directory, "general", b).rotate()
    assert await downloads.sizes() == {name: 0, f"{name}.2026-01-02.03": len(a + b)}
    assert await downloads.portions(name) == [""]
    _append(export.directory, "general", c)
    assert await downloads.portions(name) == [c]
    assert await downloads.portions(name, marker) == [b, c]
    _append(export.directory, "error", EVENTS["error"])
    assert "error/mysql-error-running.log" in await downloads.sizes()
    assert await downloads.portions("error/mysql-error.log") == [""]
