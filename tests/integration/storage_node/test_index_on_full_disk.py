"""Goal: LMDB's errors on a full disk are DiskFull, never damage. Method: a real, small tmpfs."""

from __future__ import annotations

from contextlib import closing

import pytest

from boreal.errors import DiskFull
from storage_node.index.database import Database
from tests.support.small_disk import mounted


async def test_a_short_write_is_a_full_disk_and_can_be_repeated(tmp_path):
    with mounted(tmp_path, 1) as disk, closing(Database(tmp_path, [b"rows"])) as database:

        def put():
            with database.begin(write=True) as transaction:
                transaction.put(b"key", bytes(2 << 20), db=database.tables[b"rows"])

        with pytest.raises(DiskFull):
            await database.write(put)
        disk.resize(8)
        await database.write(put)
        assert database.used_bytes > 2 << 20
