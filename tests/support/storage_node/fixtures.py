"""What the storage node's tests share."""

from __future__ import annotations

import pytest

from tests.support.storage_node.node_process import fake_control
from tests.support.storage_node.recorded_run import RecordedRun, record_run


@pytest.fixture(scope="session")
def recorded_run() -> RecordedRun:
    """A stock PostgreSQL's WAL with its own files to compare with; made once, it takes seconds."""
    return record_run()


@pytest.fixture
async def control():
    """A running `FakeControl`, and its address."""
    async with fake_control() as running:
        yield running
