"""Unlogged relations packed after a clean stop are complete after the next promotion.

Uses stock PostgreSQL at both ends, without storage. test_switchover.py has whole instances.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from boreal.engines.postgres.wal import last_record_end
from boreal.types import PAGE_BYTES, Lsn
from compute_node.engines.postgres.bundles.unlogged_transfer import clean_end
from compute_node.engines.postgres.server import control_file, unlogged
from tests.support.compute_node.stock_standby import stock_standby
from tests.support.stock_postgres import StockPostgres, stock_postgres

_GIST = "u_at_idx"


@pytest.fixture(scope="module")
def primary() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        yield server


def content(server: StockPostgres) -> list[list[tuple[Any, ...]]]:
    """By the heap and TOAST, each index, and the sequence."""
    return [
        server.run("select count(*), sum(hashtext(filler)) from u"),
        server.run("set enable_seqscan = off", "select filler from u where id = 77"),
        server.run(
            "set enable_seqscan = off",
            "select count(*) from u where at <@ box '((100, 100), (199, 199))'",
        ),
        server.run("select last_value, is_called from numbers"),
    ]


def stamps(file: Path) -> set[tuple[int, int]]:
    """The NSNs of a GiST index's pages."""
    pages = file.read_bytes()
    return {
        struct.unpack_from("<II", pages, at + PAGE_BYTES - 16)
        for at in range(0, len(pages), PAGE_BYTES)
    }


def the_log_ends_with_its_last_checkpoint(stopped: StockPostgres) -> None:
    start, log = stopped.wal()
    end = last_record_end(log, start)
    checkpoint = control_file.shut_down_at((stopped.data / control_file.PATH).read_bytes())
    assert end is not None
    assert checkpoint is not None
    assert clean_end(stopped.data, end) == end
    assert clean_end(stopped.data, checkpoint) is None


def test_only_relations_with_content_are_worth_a_slower_stop(primary: StockPostgres) -> None:
    assert unlogged.find(primary.data) == unlogged.Unlogged(
        files=(), size_bytes=0, has_content=False
    )
    primary.run("create unlogged table e (id int primary key, t text)", "checkpoint")
    assert not unlogged.find(primary.data).has_content
    primary.run("create unlogged sequence s")
    assert unlogged.find(primary.data).has_content
    primary.run("drop sequence s", "insert into e values (1, 'one')")
    assert unlogged.find(primary.data).has_content
    primary.run("drop table e", "checkpoint")


def test_all_of_it_is_there_after_a_promotion(primary: StockPostgres) -> None:
    primary.run(
        "create unlogged table u (id serial primary key, at point, filler text)",
        "create index on u using gist (at)",
        "create unlogged sequence numbers",
        "select nextval('numbers') from generate_series(1, 40)",
        "insert into u (at, filler) select point(g, g), g::text from generate_series(1, 5000) g",
        "insert into u (filler) select string_agg(md5(g::text), '') from generate_series(1, 999) g",
        "delete from u where id between 150 and 160",
        "vacuum u",
    )
    expected = content(primary)
    relation = primary.data / primary.run(f"select pg_relation_filepath('{_GIST}')")[0][0]
    assert clean_end(primary.data, Lsn(2**63)) is None  # it runs
    primary.stop()
    the_log_ends_with_its_last_checkpoint(primary)
    found = unlogged.find(primary.data)
    assert found.has_content
    assert stamps(relation) != {(0, 0)}
    archive = unlogged.pack(primary.data, found).read_bytes()
    assert stamps(relation) == {(0, 0)}

    half = len(archive) // 2
    account = primary.engine.account
    for source in ("archive", "links", None):
        with stock_standby(primary) as standby:
            standby.start({"recovery_end_command": unlogged.PLACE_COMMAND})
            if source == "archive":
                staged = unlogged.stage(standby.data, [archive[:half], archive[half:]], account)
                assert staged == found.size_bytes
            elif source == "links":
                unlogged.link(primary.data, found, primary.data / "links")
                unlogged.stage_linked(standby.data, primary.data / "links", account)
            standby.run("select pg_promote()")
            if source:
                assert content(standby) == expected
            else:
                assert standby.run("select count(*) from u") == [(0,)]
            standby.run(
                "insert into u (at, filler) select point(g, g), 'more' "
                "from generate_series(1, 1000) g"
            )
