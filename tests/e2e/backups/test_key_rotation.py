"""Goal: after `boreal rotate-key` everything opens with the new key alone; `up` takes no other.

Method: an encrypted fleet with a clone, a snapshot and a dropped cluster's backup. The rotation is
killed once, while the disk of one storage node is away.
"""

import secrets
import subprocess

import pytest

from boreal.client.control import RemoteCluster
from boreal.local.master_key import fingerprints_on
from boreal.operations.retention import default_retention
from boreal.rpc.identity import Identity
from boreal.security.encryption import Keys
from tests.e2e.backups.helpers import archive_directory, await_restorable, cluster_of, refused
from tests.e2e.disks import whole
from tests.e2e.local import NODES, local_cluster
from tests.support.command import BOREAL
from tests.support.waiting import until


@pytest.fixture(scope="module")
def encrypted():
    with archive_directory() as archive:
        backups = (f"--archive={archive}", "--archive-timeout=1s", "--retention=14")
        with local_cluster("--encrypt", "--readers=0", "--postgres=bundled", *backups) as fleet:
            fleet.query("create table t as select 1 n")
            yield fleet


@pytest.fixture
def new_key(tmp_path):
    (tmp_path / "new key").write_text(secrets.token_hex(32))
    return tmp_path / "new key"


def test_up_refuses_another_key(encrypted, new_key):
    before = encrypted.config
    assert "boreal rotate-key" in refused(encrypted, "up", f"--master-key={new_key}")
    key = before.fleet.master_key_file
    right = key.read_text()
    try:
        key.write_text(new_key.read_text())
        assert "has another one" in refused(encrypted, "up")
        assert "has another one" in refused(encrypted, "restart", "sn-1")
        key.unlink()
        assert "is missing" in refused(encrypted, "up", "--encrypt")
        assert not key.exists()
    finally:
        key.write_text(right)
    assert encrypted.config == before


def test_the_default_retention_period_holds_with_control(encrypted):
    fleet = encrypted.config.fleet
    identity = Identity.load(fleet.command_tls_dir)
    remote = RemoteCluster(control_address=fleet.control_address, identity=identity)
    assert default_retention(remote, None) == 14


def test_everything_opens_with_the_new_key_alone(encrypted, new_key):
    fleet, before = encrypted, encrypted.config.fleet
    fleet.boreal("snapshot", "monday")
    fleet.boreal("clone", "dev")
    fleet.boreal("clone", "dropped")
    cluster_of(fleet, "dropped").boreal("backups retention", "1")
    await_restorable(fleet, name="dropped")
    fleet.boreal("drop", "dropped", "--yes")
    fleet.boreal("kill", "sn-6")
    away = (fleet.directory / "sn-6").rename(fleet.directory / "away")

    rotated = {Keys(file=new_key).name}
    with subprocess.Popen(
        [BOREAL, "rotate-key", f"--data-dir={fleet.directory}", new_key]
    ) as first:
        until(lambda: fingerprints_on(before, "sn-1") == rotated, "the first node's restart")
        first.kill()
    fleet.boreal("rotate-key", str(new_key))
    assert all(fingerprints_on(before, node) == rotated for node in NODES[:5])
    before.master_key_file.unlink()
    fleet.query("insert into t values (2)")
    await_restorable(fleet)

    fleet.boreal("down")
    away.rename(fleet.directory / "sn-6")
    fleet.boreal("backups verify", f"--archive={before.archive_url}", f"--master-key={new_key}")
    fleet.up()
    whole(fleet)
    assert fingerprints_on(before, "sn-6") == rotated
    assert fleet.query("select sum(n) from t") == [(3,)]
    fleet.boreal("clone", "as-of-monday", "--from=monday")
    archived = (f"--archive={before.archive_url}", f"--master-key={new_key}")
    fleet.boreal("restore", "back", "--from=dropped", *archived)
    for name in ("dev", "as-of-monday", "back"):
        assert cluster_of(fleet, name).query("select n from t") == [(1,)]
