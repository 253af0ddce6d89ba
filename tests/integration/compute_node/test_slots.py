"""Logical slot files are parsed correctly, survive storage, and are refused if damaged.

A stock PostgreSQL creates the slots, and restarts from a state file changed here.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from boreal.errors import CorruptData
from boreal.types import Lsn, parse_lsn
from compute_node.engines.postgres.server import slots
from compute_node.engines.postgres.server.slots import Slot, Slots
from tests.support.stock_postgres import StockPostgres, stock_postgres

POSITIONS = """
    select slot_name::text, restart_lsn::text, confirmed_flush_lsn::text from pg_replication_slots
    where slot_type = 'logical' order by 1"""


@pytest.fixture(name="server", scope="module")
def _server() -> Iterator[StockPostgres]:
    with stock_postgres({"wal_level": "logical"}) as server:
        server.run(
            "select pg_create_physical_replication_slot('physical', true)",
            "select pg_create_logical_replication_slot('fresh', 'pgoutput')",
            "select pg_create_logical_replication_slot('moved', 'pgoutput')",
            "create table t (i int)",
            "checkpoint",  # logs which transactions run: from there on a slot can begin again
            "insert into t values (1)",
            "select pg_replication_slot_advance('moved', pg_current_wal_lsn())",
            "checkpoint",
            "select pg_replication_slot_advance('moved', pg_current_wal_lsn())",
            "checkpoint",
        )
        yield server


def parsed(found: Slots) -> list[tuple[str, Lsn, Lsn]]:
    read = [Slot.parse(state) for _, state in sorted(found.states.items())]
    return [(slot.name, slot.restart, slot.confirmed) for slot in read]


def shown(server: StockPostgres) -> list[tuple[str, Lsn, Lsn]]:
    return [(name, parse_lsn(a), parse_lsn(b)) for name, a, b in server.run(POSITIONS)]


def test_the_logical_slots_are_read_as_postgresql_shows_them(server: StockPostgres) -> None:
    found = slots.read(server.data)
    assert parsed(found) == shown(server)
    assert found.gc_horizon == min(restart for _, restart, _ in shown(server))
    restart = {name: lsn for name, lsn, _ in shown(server)}["moved"]
    assert list(found.others) == [
        f"pg_logical/snapshots/{restart >> 32:X}-{restart & 0xFFFFFFFF:X}.snap"
    ]
    assert Slots.unpack(found.pack()) == found


def test_confirmations_only_grow_and_postgresql_takes_them(server: StockPostgres) -> None:
    found = slots.read(server.data)
    (_, _, fresh), (_, _, moved) = parsed(found)
    later = found.confirmed({"fresh": moved, "moved": Lsn(1), "unknown": Lsn(2)})
    assert [confirmed for _, _, confirmed in parsed(later)] == [moved, moved]
    server.stop()
    for name, state in later.states.items():
        (server.data / slots.DIRECTORY / name / "state").write_bytes(state)
    server.start()
    assert shown(server) == parsed(later)
    assert fresh < moved


@pytest.mark.parametrize("at", [0, 4, 8, 12, 20, 100, 190])
def test_a_damaged_state_is_refused(server: StockPostgres, at: int) -> None:
    found = slots.read(server.data)
    state = bytearray(found.states["moved"])
    state[at] ^= 1
    for damaged in (bytes(state), bytes(state[:-1])):
        with pytest.raises(CorruptData):
            Slots.unpack(Slots(states={"moved": damaged}).pack())
    with pytest.raises(CorruptData):
        Slots.unpack(Slots(states={"another": found.states["moved"]}).pack())
