"""Goal: MySQL starts whatever a power cut has left of its files. Method: damage them all."""

import pytest

from tests.e2e.damaged_caches import assert_caches_are_rebuilt
from tests.support.file_damage import garbled


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_up_rebuilds_them(cluster):
    assert_caches_are_rebuilt(cluster, garbled)
    ((_, key),) = cluster.query("show status like 'Caching_sha2_password_rsa_public_key'")
    assert "PUBLIC KEY" in key
