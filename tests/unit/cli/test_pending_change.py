"""Goal: what `boreal up` was asked reaches the catalog once, however many starts fail first.

Method: the steps of `up` and of the control plane on a fleet's directory, without processes.
"""

import json

import pytest

from boreal.errors import BadUsage
from boreal.local import allocation, cluster, pending_change
from boreal.local.pending_change import PendingChange
from boreal.model.capacity import CapacityRange
from boreal.operations.prepare import change_asked_for
from boreal.operations.up_options import BackupOptions, UpOptions
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

RANGE = CapacityRange.parse("0.5:4")


@pytest.fixture
def fleet(tmp_path):
    allocation.create(tmp_path, postgres_port=5432).save()
    return tmp_path


def up(fleet, retention_days=None, **options):
    before = cluster.load(fleet)
    config = before.with_fleet(retention_days=retention_days or before.fleet.retention_days)
    backups = BackupOptions(retention_days=retention_days)
    pending_change.write(
        fleet,
        change_asked_for(UpOptions(data_dir=fleet, backups=backups, **options), config, before),
    )
    config.save()
    return pending_change.read(fleet)


def test_the_options_of_failed_starts_add_up(fleet):
    taken = up(fleet, capacity=RANGE, settings={"work_mem": "8MB", "jit": "on"})
    up(fleet, retention_days=14, settings={"jit": "off"})
    pending_change.remove(fleet, taken)
    change, spec = up(fleet), ClusterSpec(backup_retention_days=3)
    change.apply_to(spec)
    assert change.settings == {"work_mem": "8MB", "jit": "off"}
    assert spec.capacity.max_acu == 4
    assert spec.backup_retention_days == spec.fleet.default_retention_days == 14
    pending_change.remove(fleet, change)
    assert not up(fleet)


def test_what_an_earlier_release_left_pending_is_taken_once(fleet):
    path = fleet / "cluster.json"
    left = {"pending_capacity": "0.5:4", "retention_pending": True, "retention_days": 7}
    path.write_text(json.dumps(json.loads(path.read_text()) | left))
    change = up(fleet)
    assert change == PendingChange(capacity=RANGE, default_retention_days=7)
    pending_change.remove(fleet, change)
    assert not up(fleet)


@pytest.mark.parametrize("content", [b"", bytes(40), b"\xff", b"[]", b'{"format": 2}'])
def test_an_unreadable_change_is_not_taken_for_none(fleet, content):
    (fleet / pending_change.FILE).write_bytes(content)
    with pytest.raises(BadUsage, match=pending_change.FILE):
        up(fleet)
