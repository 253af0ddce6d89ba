from __future__ import annotations

import pytest

from tests.unit.warehouse.replica.database import Database


@pytest.fixture
def database():
    with Database() as opened:
        yield opened
