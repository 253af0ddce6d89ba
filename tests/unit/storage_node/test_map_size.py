"""Goal: the LMDB files of hundreds of volumes fit into one address space.

Method: they are mapped in this process, as on a disk of 4 TiB.
"""

import shutil
from contextlib import ExitStack
from types import SimpleNamespace

import lmdb

from storage_node.index.imported_pages import map_bytes


def test_more_maps_fit_than_terabytes(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=4 << 40))
    with ExitStack() as opened:
        for number in range(200):
            path = tmp_path / str(number)
            path.mkdir()
            environment = opened.enter_context(lmdb.open(str(path), map_size=map_bytes(path)))
            assert environment.info()["map_size"] > 100 << 30
