"""Bundles hold files of any size in bounded memory. Uses huge sparse files."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from boreal.errors import NotNow
from boreal.types import PAGE_BYTES
from compute_node.engines.postgres.bundles.files import (
    HELD_BYTES,
    MAPS_BYTES,
    PIECE_BYTES,
    Piece,
    collect_files,
    share_out,
)
from storage_node.log.bundles import MAX_CONTENT_BYTES
from tests.support.stock_postgres import stock_postgres

MIB = 1024 * 1024
LEAST = 3 * PAGE_BYTES


def sparse(path: Path, size_bytes: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("wb") as file:
        file.truncate(size_bytes)


def held(pieces: list[Piece]) -> int:
    return sum(len(piece.held or b"") for piece in pieces)


def test_the_free_space_map_of_a_table_of_many_terabytes(tmp_path: Path) -> None:
    sparse(tmp_path / "base/5/16384_fsm", 1024 * MIB)
    sparse(tmp_path / "base/5/16384_fsm.1", 200 * MIB)
    sparse(tmp_path / "base/5/16400_fsm", LEAST)
    pieces = [piece for piece in collect_files(tmp_path) if piece.sha256]
    assert held(pieces) == MAPS_BYTES
    assert max(piece.size_bytes for piece in pieces) == PIECE_BYTES <= MAX_CONTENT_BYTES
    sizes = {piece.path: piece.offset + piece.size_bytes for piece in pieces}
    assert sizes == {"base/5/16384_fsm": MAPS_BYTES - LEAST, "base/5/16400_fsm": LEAST}


def test_much_else_is_whole_and_only_the_newest_is_held(tmp_path: Path) -> None:
    members = tmp_path / "pg_multixact/members"
    for number in range(4):
        sparse(members / f"{number:04X}", HELD_BYTES // 2)
        os.utime(members / f"{number:04X}", (number, number))
    pieces = [piece for piece in collect_files(tmp_path) if piece.sha256]
    assert sum(piece.size_bytes for piece in pieces) == 2 * HELD_BYTES
    assert {piece.path[-1] for piece in pieces if piece.held is not None} == {"2", "3"}
    assert held(pieces) == HELD_BYTES


def test_what_is_not_held_is_read_again_and_proved(tmp_path: Path) -> None:
    file = tmp_path / "pg_xact" / "0000"
    file.parent.mkdir()
    file.write_bytes(b"a" * PIECE_BYTES + b"b" * 10)
    first, last = [piece for piece in collect_files(tmp_path, held_bytes=0) if piece.sha256]
    assert (first.held, last.held) == (None, None)
    assert last.content() == b"b" * 10
    file.write_bytes(b"c" + b"a" * (PIECE_BYTES - 1) + b"b" * 10)
    assert last.content() == b"b" * 10
    with pytest.raises(NotNow, match="pg_xact/0000 changed"):
        first.content()
    file.unlink()
    with pytest.raises(NotNow):
        last.content()


def test_small_maps_are_whole_and_large_ones_share_the_rest() -> None:
    sizes = {"small": LEAST, "large": 100 * LEAST, "larger": 200 * LEAST}
    assert share_out(sizes, 301 * LEAST) == sizes
    assert share_out(sizes, 101 * LEAST) == {
        "small": LEAST,
        "large": 50 * LEAST,
        "larger": 50 * LEAST,
    }
    assert share_out({}, MIB) == {}


def test_postgres_goes_on_with_the_beginning_of_a_map() -> None:
    with stock_postgres() as server:
        server.run(
            "create table t (i int, wide text) with (fillfactor = 10)",
            "alter table t alter wide set storage plain",
            "insert into t select i, repeat('x', 700) from generate_series(1, 9000) i",
            "delete from t",
            "insert into t values (0, '')",
            "vacuum (truncate off) t",
        )
        [(blocks,)] = server.run("select pg_relation_size('t') / 8192")
        [(path,)] = server.run("select pg_relation_filepath('t')")
        server.stop()
        file = server.data / f"{path}_fsm"
        assert file.stat().st_size > LEAST
        os.truncate(file, LEAST)
        server.start()
        server.run("insert into t select i, repeat('x', 700) from generate_series(1, 9000) i")
        [(after,)] = server.run("select pg_relation_size('t') / 8192")
        assert blocks <= after < 2 * blocks  # what the map still told of was filled


def test_where_there_are_too_many_maps_the_smallest_go() -> None:
    sizes = {f"{number:03}": (3 + number) * PAGE_BYTES for number in range(100)}
    shares = share_out(sizes, 10 * LEAST)
    assert set(shares) == {f"{number:03}" for number in range(90, 100)}
    assert set(shares.values()) == {LEAST}
