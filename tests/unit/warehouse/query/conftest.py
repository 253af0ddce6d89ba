from __future__ import annotations

from contextlib import closing

import pytest

from tests.unit.warehouse.query.warehouse import Warehouse, load, table


def _with_orders(directory):
    warehouse = Warehouse(directory)
    with closing(warehouse.namespaces):
        target = warehouse.target()
        load(target, table("orders"), [(1, 10), (2, 25)])
        load(target, table("loading"), [(1, 1)], publish=False)
        yield warehouse


@pytest.fixture
def warehouse(tmp_path):
    """Its database shop has the table orders, and one that is not published."""
    yield from _with_orders(tmp_path)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """The same, for tests that change nothing."""
    yield from _with_orders(tmp_path_factory.mktemp("warehouse"))
