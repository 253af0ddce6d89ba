"""A second engine for tests: 16 KiB pages, and records that write one byte of one page.

Run as a module, it is a storage node that knows this engine.
"""

from __future__ import annotations

import struct
from types import SimpleNamespace

from boreal import engines
from boreal.engines.interface import EntryKind, PageFormat
from boreal.engines.postgres.wal import Rmgr
from boreal.types import Fork, PageKey, RelationFork
from tests.support.wal_builder import body

PAGE_BYTES = 16384
FILE = RelationFork(1, 0, 7, Fork.MAIN)
_WRITE = struct.Struct("<IHB")


def write(wal, block, offset, byte):
    """Append a record that sets one byte."""
    wal.add(Rmgr.LOGICALMSG, 0, body(_WRITE.pack(block, offset, byte)))


class ToyRedo:
    def index(self, record, into):
        page = PageKey(FILE, _WRITE.unpack(record.main_data)[0])
        into.add(page, record.start, EntryKind.CHANGE)
        into.extend(page, record.end)

    def apply(self, page, key, record, kind):
        _, offset, page[offset] = _WRITE.unpack(record.main_data)

    def batch(self, segment_at):
        return None


_FRAMING = engines.lookup().log
ENGINE = SimpleNamespace(
    name="toy",
    wal_magic=engines.lookup().wal_magic,
    log=SimpleNamespace(
        **{name: getattr(_FRAMING, name) for name in _FRAMING.__all__}
        | {"index_decoder": lambda start, _on_batch: _FRAMING.decoder(start)}
    ),
    pages=PageFormat(PAGE_BYTES),
    redo=ToyRedo(),
)
ENGINES = {ENGINE.name: ENGINE}

if __name__ == "__main__":
    from storage_node.__main__ import main

    engines.MODULES["toy"] = "__main__"
    main()
