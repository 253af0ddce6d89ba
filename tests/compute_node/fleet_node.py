"""TEMPORARY."""

from tests.support.fake_storage import LOG_START, running
from tests.support.fake_storage import FakeStorageNode as FleetNode

__all__ = ["LOG_START", "FleetNode", "running"]
