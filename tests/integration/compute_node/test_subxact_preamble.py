"""A standby that starts amid overflowed subtransactions is readable at once, and correct.

A stock standby is made from a bundle of a stock PostgreSQL with such transactions. The WAL decoder
checks the preamble's framing.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from boreal.concurrency.waiting import wait_until
from boreal.engines.postgres.timelines import TimelineStart
from boreal.engines.postgres.wal import Rmgr, WalDecoder
from boreal.engines.postgres.wal.rmgr import XactInfo, XlogInfo
from boreal.errors import NotNow
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, Timeline
from compute_node.engines.postgres.bundles import bundle
from compute_node.engines.postgres.bundles.files import read_stable
from compute_node.engines.postgres.server import control_file
from compute_node.engines.postgres.server.subtransactions import find_subtransactions
from compute_node.engines.postgres.walsender.session import label_first_page
from compute_node.engines.postgres.walsender.subxact_preamble import RunningXacts, write_preamble
from tests.support.compute_node.stock_standby import StockStandby
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S

ONE = Timeline(1)
SEGMENT = 5 * WAL_SEGMENT_BYTES


# --- framing -------------------------------------------------------------------------------------


def running(before_redo: int, *xids: int) -> RunningXacts:
    return RunningXacts(
        xids=xids,
        overflowed=True,
        next_xid=90_000,
        oldest_xid=min(xids),
        latest_completed_xid=89_999,
        before_redo=Lsn(before_redo),
    )


@pytest.mark.parametrize(
    ("before", "redo"),
    [
        pytest.param(SEGMENT + 90_000, SEGMENT + 90_024, id="no room for data"),
        pytest.param(SEGMENT + 90_000, SEGMENT + 90_280, id="short data"),
        pytest.param(SEGMENT + 90_000, SEGMENT + 90_288, id="long data"),
        pytest.param(SEGMENT + 90_000, SEGMENT + 990_000, id="many pages"),
        pytest.param(SEGMENT + 10 * PAGE_BYTES + 24, SEGMENT + 11 * PAGE_BYTES + 24, id="a page"),
        pytest.param(SEGMENT + 40, SEGMENT + WAL_SEGMENT_BYTES + 40, id="a segment"),
    ],
)
def test_it_ends_at_the_redo_point_behind_the_same_record(before: int, redo: int) -> None:
    subs = {10_000: list(range(10_001, 20_000)), 20_000: [20_001]}
    written = write_preamble(
        running(before, 20_000, 10_000),
        subs,
        [30_000],
        redo=Lsn(redo),
        timeline=ONE,
        system_identifier=4711,
        checkpoint=lambda lsn: lsn.to_bytes(8, "little") + bytes(80),
    )
    log = b"".join(written.files.values())
    first = min(written.files)
    records = []
    for record in WalDecoder(written.checkpoint).feed(log[written.checkpoint - first :][:redo]):
        records.append(record)
        if record.start == before:
            break
    assert (records[0].start, records[0].info) == (written.checkpoint, XlogInfo.CHECKPOINT_ONLINE)
    assert records[0].main_data[:8] == written.checkpoint.to_bytes(8, "little")
    assert records[1].main_data[24:] == b"".join(
        xid.to_bytes(4, "little") for xid in (10_000, 20_000, 30_000)
    )
    told = [
        xid
        for record in records
        if (record.rmgr, record.info) == (Rmgr.XACT, XactInfo.ASSIGNMENT)
        for xid in memoryview(record.main_data[8:]).cast("I")
    ]
    assert told == [*subs[10_000], 20_001]
    assert records[-1].end in {redo, redo - 24, redo - 40}


@pytest.mark.parametrize(
    ("start", "size_bytes", "changed"),
    [
        (SEGMENT, 3 * PAGE_BYTES, [PAGE_BYTES + 4]),
        (SEGMENT + PAGE_BYTES, 100, [4]),
        (SEGMENT, PAGE_BYTES, []),
        (SEGMENT + PAGE_BYTES + 24, 2 * PAGE_BYTES, []),
    ],
)
def test_the_page_where_a_timeline_begins_is_sent_with_its_number(
    start: int, size_bytes: int, changed: list[int]
) -> None:
    third = TimelineStart(Timeline(3), Lsn(SEGMENT + PAGE_BYTES + 800))
    sent = label_first_page(bytes(size_bytes), Lsn(start), third)
    assert len(sent) == size_bytes
    assert {at: byte for at, byte in enumerate(sent) if byte} == dict.fromkeys(changed, 3)


# --- whose subtransactions ------------------------------------------------------------------------


def write_files(path: Path, unfinished: set[int], parents: dict[int, int]) -> None:
    """All but these are committed."""
    for name in ("pg_xact", "pg_subtrans"):
        (path / name).mkdir()
    statuses = bytearray(b"\x55" * PAGE_BYTES * 32)
    for xid in unfinished:
        statuses[xid // 4] &= ~(3 << 2 * (xid % 4))
    (path / "pg_xact" / "0000").write_bytes(statuses)
    files = {number: bytearray(PAGE_BYTES * 32) for number in (0, 1, 2)}
    for xid, parent in parents.items():
        number, at = divmod(xid, 1 << 16)
        files[number][4 * at : 4 * at + 4] = parent.to_bytes(4, "little")
    for number, content in files.items():
        (path / "pg_subtrans" / f"{number:04X}").write_bytes(content)


def test_unfinished_ones_are_found_with_their_transaction(tmp_path: Path) -> None:
    far = 1 << 16
    write_files(
        tmp_path,
        {100, 101, 102, 104, 9000, far + 5, 2 * far + 7},
        # 103 was aborted by itself; 99, 105 and 9000 belong to one that has ended.
        {101: 100, 102: 101, 103: 100, 99: 98, 105: 98, 9000: 98, far + 5: 102},
    )
    found = find_subtransactions(tmp_path, 100, 3 * far, [100])
    assert found == ({100: [101, 102, 103, far + 5]}, [104, 2 * far + 7])
    assert find_subtransactions(tmp_path, 102, 104, [100]) == ({100: [102, 103]}, [])


def test_of_many_that_a_crash_cut_off_only_the_newest_may_be_running(tmp_path: Path) -> None:
    write_files(tmp_path, {100, *range(200, 5000)}, {})
    found = find_subtransactions(tmp_path, 100, 5000, [100])
    assert found == ({}, list(range(5000 - 1024, 5000)))


def test_xids_wrap_around(tmp_path: Path) -> None:
    last = (1 << 32) - 1
    write_files(tmp_path, {3, 4}, {3: last - 1})
    (tmp_path / "pg_subtrans" / "FFFF").write_bytes(
        bytes(PAGE_BYTES * 32 - 4) + b"\xfe\xff\xff\xff"
    )
    (tmp_path / "pg_xact" / "3FFF").write_bytes(b"\x55" * (PAGE_BYTES * 32 - 1) + b"\x05")
    assert find_subtransactions(tmp_path, last - 1, 5, [last - 1]) == ({last - 1: [last, 3]}, [4])


# --- with PostgreSQL ------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def primary() -> Iterator[StockPostgres]:
    with stock_postgres({"hot_standby_feedback": "on"}) as server:
        server.run("create table nested (id int)", "create table other (id int)")
        yield server


@contextmanager
def standby_of(primary: StockPostgres, taken: bundle.Bundle) -> Iterator[StockStandby]:
    """A standby of the bundle's files, and of the relations' as they are."""
    home = Path(tempfile.mkdtemp(prefix="boreal-pg-"))
    home.chmod(0o755)
    primary.engine.account.own(home)
    conninfo = f"host={primary.socket_directory} port=5432 user=postgres"
    standby = StockStandby(primary.engine, home, {"primary_conninfo": conninfo})
    try:
        shutil.copytree(
            primary.data, standby.data, ignore=shutil.ignore_patterns("postmaster.*", "0000000*")
        )
        for piece in taken.files:
            if piece.sha256:
                with (standby.data / piece.path).open("wb" if piece.offset == 0 else "ab") as file:
                    file.write(piece.content())
        (standby.data / "standby.signal").touch()
        for path in (standby.data, *standby.data.rglob("*")):
            primary.engine.account.own(path)
        yield standby
    finally:
        standby.stop()
        shutil.rmtree(home, ignore_errors=True)


async def take(primary: StockPostgres) -> bundle.Bundle:
    async with await psycopg.AsyncConnection.connect(
        host=str(primary.socket_directory), port=5432, user="postgres", autocommit=True
    ) as connection:
        return await bundle.take(connection, primary.data, ONE)


def insert_by_subtransactions(
    connection: psycopg.Connection[tuple[object, ...]], table: str, count: int
) -> None:
    for number in range(count):
        with connection.transaction():
            connection.execute(f"insert into {table} values ({number})".encode())


async def test_a_standby_that_begins_among_many_subtransactions(primary: StockPostgres) -> None:
    with primary.connect() as first, primary.connect() as second:
        first.execute("begin")
        second.execute("begin")
        insert_by_subtransactions(first, "nested", 150)
        insert_by_subtransactions(second, "other", 70)
        taken = await take(primary)
        control = read_stable(primary.data / control_file.PATH)
        assert bundle.running_at(primary.data, control, ONE).overflowed
        with standby_of(primary, taken) as standby:
            standby.start()  # returns once it can be read
            counts = "select (select count(*) from nested), (select count(*) from other)"
            assert standby.run(counts) == [(0, 0)]
            insert_by_subtransactions(first, "nested", 100)
            first.execute("commit")
            wait_until(
                lambda: standby.run(counts) == [(250, 0)],
                timeout_s=TIMEOUT_S,
                otherwise=lambda: AssertionError(f"the standby reads {standby.run(counts)}"),
            )
            second.execute("rollback")
            primary.run("insert into other values (1)")
            wait_until(
                lambda: standby.run(counts) == [(250, 1)],
                timeout_s=TIMEOUT_S,
                otherwise=lambda: AssertionError(f"the standby reads {standby.run(counts)}"),
            )


def test_log_dropped_by_another_checkpoint_is_told_of(
    primary: StockPostgres, tmp_path: Path
) -> None:
    """`boreal verify` and DROP DATABASE make checkpoints too, and PostgreSQL drops log by them."""
    with pytest.raises(NotNow, match="another checkpoint"):
        bundle.running_at(tmp_path, read_stable(primary.data / control_file.PATH), ONE)
