"""Goal: once there is a log key, no file of CloudWatch Logs or Performance Insights has a user's
text, not even one that was stored or deleted before; and every text still reads.

Method: real stores, whose files are searched while they are open, as a kill would leave them.
"""

from __future__ import annotations

import asyncio
import secrets
import sqlite3
from contextlib import closing
from types import SimpleNamespace

import pytest

from aws_api import log_encryption
from aws_api.logs.reading import filter_events
from aws_api.logs.store import Destination, LogStore, deliver
from aws_api.logs.tables import Event
from boreal.security.encryption import Keys
from boreal.security.log_key import UNREADABLE, LogKey
from tests.support.aws_api.insights import Insights, sessions
from tests.support.leaks import files_with

WORD = "zebrafinch"


@pytest.fixture
def master(tmp_path):
    (tmp_path / "master-key").write_text(secrets.token_hex(32))
    return Keys(file=tmp_path / "master-key")


def open_logs(directory):
    key = LogKey.in_directory(directory)
    return closing(LogStore(directory / "logs.sqlite", lambda: 2e9, key=key))


async def put(store, group, message):
    to = Destination(group=group, stream="s")
    await store.run(lambda tables: deliver(tables, to, [Event(1000, message)]))


async def messages(store, pattern=""):
    asked = {"logGroupName": "kept", "filterPattern": pattern}
    found = await store.run(lambda tables: filter_events(tables, asked))
    return [each["message"] for each in found["events"]]


def format_of(path):
    with closing(sqlite3.connect(path)) as file:
        return file.execute("pragma user_version").fetchone()[0]


@pytest.mark.parametrize("restarts", [True, False], ids=["of release 2.0", "while it runs"])
async def test_plain_log_events_are_encrypted_when_the_key_arrives(tmp_path, master, restarts):
    async def check(store):
        await put(store, "kept", f"{WORD} 2")
        assert files_with(tmp_path, WORD) == []
        assert await messages(store, WORD) == [f"{WORD} 1 é", f"{WORD} 2"]

    with open_logs(tmp_path) as store:
        await put(store, "kept", f"{WORD} 1 é")
        await put(store, "deleted", WORD * 5000)
        await store.run(lambda tables: tables.connection.execute("pragma secure_delete = off"))
        await store.run(lambda tables: tables.delete_group(tables.group("deleted")))
        assert files_with(tmp_path, WORD)
        assert format_of(tmp_path / "logs.sqlite") == 1
        LogKey.in_directory(tmp_path).store(master)
        if not restarts:
            await check(store)
    with open_logs(tmp_path) as store:
        if restarts:
            await check(store)
    assert format_of(tmp_path / "logs.sqlite") == 2
    master.file.unlink()
    with open_logs(tmp_path) as store:
        assert await messages(store) == [UNREADABLE] * 2


async def test_statements_are_encrypted_and_still_found(tmp_path, master):
    key = LogKey.in_directory(tmp_path)
    insights = Insights(tmp_path / "insights.sqlite", None, key=key)
    try:
        insights.add(0, sessions(), texts={"a": f"select '{WORD}'"})
        await insights.store.flush()
        assert files_with(tmp_path, WORD)
        key.store(master)
        insights.add(1, sessions(sql="b"), texts={"b": f"select '{WORD}s'"})
        await insights.pass_to(2)
        assert files_with(tmp_path, WORD) == []
        for text in (f"select '{WORD}'", f"select '{WORD}s'"):
            found = await insights.keys(0, 2, "db.sql", Filter={"db.sql.statement": text})
            assert [each["Dimensions"]["db.sql.statement"] for each in found["Keys"]] == [text]
    finally:
        await insights.close()


async def test_a_container_gets_its_key_with_the_first_encrypted_cluster(tmp_path, master):
    async def wait_for_listing(after):
        assert not key.exists()
        cluster.state.encrypted = True

    key = LogKey.in_directory(tmp_path)
    cluster = SimpleNamespace(**{x: SimpleNamespace(encrypted=False) for x in ("spec", "state")})
    watched = SimpleNamespace(clusters={"clone": cluster})
    context = SimpleNamespace(watched=watched, wait_for_listing=wait_for_listing)
    keeping = asyncio.create_task(log_encryption.keep_key(context, key, master.file))
    await asyncio.sleep(0)
    keeping.cancel()
    assert cluster.state.encrypted
    assert key.unlock()
