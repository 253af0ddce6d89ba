"""Progress is reported only between transactions, and malformed input is never misread.

Feeds the decoder and the CSV parser by hand, and with seeded random input.
"""

from __future__ import annotations

import json
import random
import struct
from contextlib import suppress

from boreal.errors import CorruptData
from warehouse.model import UNCHANGED, Change, Column, Commit, Kind, Table, TableId
from warehouse.sources.postgres.decoder import Decoder
from warehouse.sources.postgres.snapshot import parse_csv

TABLE = Table(
    id=TableId("7"),
    schema="public",
    name="t",
    columns=(Column(id=1, name="k", kind=Kind.TEXT), Column(id=2, name="v", kind=Kind.TEXT)),
    key=(0,),
)
EPOCH_S = 946_684_800


def data(*records):
    return b"w" + bytes(24) + json.dumps(records).encode()


def keepalive(sent, at_s):
    return struct.pack("!cQq?", b"k", sent, at_s * 1_000_000, False)


def fed(decoder, *messages):
    for message in messages:
        decoder.feed(message)
    return decoder.take()


def new_decoder():
    return Decoder(100, [TABLE], lambda _schema, _table: True)


def test_a_keepalive_does_not_end_a_transaction():
    decoder = new_decoder()
    rows = data(["part", "7", ["a"], ["b", False]], ["row", "8", None, ["excluded"]])
    events = fed(decoder, keepalive(110, 1), rows, keepalive(120, 2))
    assert events == [Change(TABLE.id, ("a",), ["b", UNCHANGED])]
    assert fed(decoder, data(["commit", 130, 5.0])) == [Commit(offset=130, unix_s=5.0)]


def test_the_position_never_goes_back_while_the_server_reads_earlier_wal():
    assert fed(new_decoder(), keepalive(50, 1)) == []


def test_a_busy_server_does_not_claim_to_have_sent_all_commits_until_now():
    decoder = new_decoder()
    assert fed(decoder, keepalive(110, 1)) == [Commit(offset=110, unix_s=EPOCH_S + 1)]
    decoder.status(0)
    assert fed(decoder, keepalive(120, 2)) == [Commit(offset=120, unix_s=EPOCH_S + 1)]
    decoder.status(0)
    assert fed(decoder, keepalive(120, 3)) == [Commit(offset=120, unix_s=EPOCH_S + 3)]


def test_damaged_messages_raise_only_corrupt_data():
    dice = random.Random(1)
    sound = data(["row", "7", ["a"], ["b", None]], ["table", {"oid": 7}, True], ["commit", 1, 1])
    for _ in range(3000):
        message = bytearray(dice.choice((sound, keepalive(1, 1))))
        message[dice.randrange(len(message))] = dice.choice(b'[]{},"0n\xff')
        with suppress(CorruptData):
            fed(new_decoder(), bytes(message[: dice.choice((None, dice.randrange(60)))]))


def test_csv_keeps_every_text_and_null():
    dice = random.Random(2)
    pieces = ['"', ",", "\n", "\r", "\\", ".", "N", " ", "\ufeff", "é"]

    def field(text):
        if text is None:
            return ""
        needs_quotes = not text or set(text) & set('",\r\n')
        return '"' + text.replace('"', '""') + '"' if needs_quotes else text

    for _ in range(300):
        texts = ["".join(dice.choices(pieces, k=dice.randrange(4))) for _ in range(6)]
        rows = [(texts[n], dice.choice((None, texts[n + 3]))) for n in range(3)]
        lines = "".join(f"{field(key)},{field(value)}\n" for key, value in rows)
        (batch,) = parse_csv(bytearray(f"\n{lines}".encode()), ["k", "v"])
        assert list(zip(*batch.to_pydict().values(), strict=True)) == rows
