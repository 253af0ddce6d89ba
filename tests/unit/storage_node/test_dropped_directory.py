"""Goal: the page process never recreates the directory of a dropped volume. At its next start the
node would take that for a damaged copy.

Method: the index and the import are begun below a directory that is not there.
"""

from contextlib import closing

import pytest

from boreal.engines.postgres.engine import ENGINE
from boreal.types import Lsn
from storage_node.index.imported_pages import Imported, PageStore
from storage_node.index.page_index import PageIndex


def test_an_index_does_not_recreate_it(tmp_path):
    imported = Imported(lsn=Lsn(1000), forks=())
    with pytest.raises(FileNotFoundError):
        PageIndex.open(tmp_path / "dropped/pages/index", imported, ENGINE.pages, log_start=Lsn(0))
    assert list(tmp_path.iterdir()) == []


def test_an_import_does_not_recreate_it(tmp_path):
    store = PageStore(tmp_path / "dropped/pages", ENGINE.pages)
    with closing(store), pytest.raises(FileNotFoundError):
        store.begin()
    assert list(tmp_path.iterdir()) == []
