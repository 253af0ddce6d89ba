"""Goal: on a full disk the writer gives up history only on request, and its refusals name that.

Method: the handler with a real lease file, and a record of what it asks of storage.
"""

import asyncio
from types import SimpleNamespace

import pytest

from boreal.errors import DiskFull, NotNow
from boreal.system.advice import Selection
from boreal.types import KEPT_BUNDLES
from compute_node.lease import Lease
from compute_node.shipping import disk_full
from compute_node.shipping.disk_full import DiskFullHandler, ServerSteps
from tests.support.waiting import until_async


class FullStorage:
    """Stands for the shipper and the bundle scheduler."""

    lacks_space, vdl, reclaim_lsn, failure = True, 500, 0, None

    def __init__(self):
        self.bundles = []
        """For each bundle, the LSN below which storage was asked to give up history."""

    def watch_disks(self, on_change):
        self.on_change = on_change

    def set_reclaim_lsn(self, lsn):
        self.reclaim_lsn = lsn

    async def take(self):
        if self.failure:
            raise self.failure
        self.bundles.append(self.reclaim_lsn)


@pytest.fixture
def storage():
    return FullStorage()


@pytest.fixture
def handler(tmp_path, storage, monkeypatch):
    monkeypatch.setattr(disk_full, "_STEP_S", 0)
    lease = Lease(tmp_path / "pages", SimpleNamespace(own=lambda _: None))
    config = SimpleNamespace(cluster="shop", advice=Selection(data_dir="/fleet").complete)
    yield DiskFullHandler(config, storage, storage, lease, ServerSteps())
    lease.close()


async def test_history_is_given_up_only_on_request(tmp_path, storage, handler):
    task = asyncio.create_task(handler.run())
    try:
        await until_async(lambda: len(storage.bundles) > 2 * KEPT_BUNDLES)
        assert not any(storage.bundles)
        remedy = (tmp_path / "pages.lease").read_bytes()
        assert b"`boreal history --discard --cluster shop --data-dir /fleet`\0" in remedy
        await handler.discard_history()
    finally:
        task.cancel()
        await asyncio.wait({task})
    assert storage.bundles.count(storage.vdl) > KEPT_BUNDLES
    assert storage.reclaim_lsn == 0


async def test_a_request_that_fails_is_withdrawn(storage, handler):
    storage.failure = DiskFull("no space for a checkpoint")
    with pytest.raises(NotNow, match="no space for a checkpoint"):
        await handler.discard_history()
    assert storage.reclaim_lsn == 0
