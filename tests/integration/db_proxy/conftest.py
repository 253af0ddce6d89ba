"""One MySQL for all modules here, since it takes long to initialize."""

from __future__ import annotations

import pytest

from tests.support.prepared_mysql import prepared_mysql


@pytest.fixture(scope="package")
def mysqld():
    with prepared_mysql(require_secure_transport="0") as server:
        yield server
