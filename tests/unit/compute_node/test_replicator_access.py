"""Goal: a granted key serves one restore, which waits for it, and no other.

Method: the replicator's `Access` on a directory.
"""

from __future__ import annotations

import pytest

from boreal.errors import NotNow
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.replicator_pb2 import ArchiveAccess
from boreal.security.encryption import Keys
from compute_node.replicator.access import Access
from compute_node.replicator.config import ReplicatorConfig

OWN, OLD, OTHER = (bytes([n]) * 32 for n in range(3))


@pytest.fixture
def access(tmp_path):
    return Access(
        ReplicatorConfig(control="", host="", port=0, data_dir=tmp_path, keys=Keys(key=OWN))
    )


def uses(access, name, key, *, needs_grant=True):
    spec = ClusterSpec(name=name, origin={"archive": {"needs_grant": needs_grant}})
    return access.for_restore(spec).envelope.keys.name == Keys(key=key).name


def test_a_grant_serves_only_its_restore(access):
    access.grant("one", ArchiveAccess(master_key=OLD))
    access.grant("two", ArchiveAccess(master_key=OTHER))
    assert uses(access, "one", OLD)
    assert uses(access, "two", OTHER)
    assert uses(access, "one", OWN, needs_grant=False)


@pytest.mark.parametrize("loss", ["revoked", "displaced"])
def test_a_restore_waits_for_a_grant_that_is_gone(access, loss):
    access.grant("one", ArchiveAccess(master_key=OLD))
    if loss == "revoked":
        access.revoke("one")
    else:
        for number in range(100):
            access.grant(f"other-{number}", ArchiveAccess())
    with pytest.raises(NotNow) as waiting:
        uses(access, "one", OLD)
    assert waiting.value.retryable
    access.grant("one", ArchiveAccess(master_key=OLD))
    assert uses(access, "one", OLD)
