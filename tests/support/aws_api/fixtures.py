"""The RDS service on an in-memory control plane."""

import pytest

from tests.support.aws_api.fake_control import FakeRds


@pytest.fixture
def rds(tmp_path):
    service = FakeRds(tmp_path)
    yield service
    service.records.close()
