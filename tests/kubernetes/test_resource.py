"""Goal: a BorealCluster means the right catalog entry, and manages no foreign one.

Method: resources and entries as values.
"""

from datetime import UTC, datetime, timedelta

import pytest

from boreal.errors import BadUsage
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec
from boreal.rpc.generated.replicator_pb2 import BackupListing
from kubernetes_operator.resource import Resource
from kubernetes_operator.status import described

NOW = datetime(2026, 12, 20, 12, tzinfo=UTC)
NOW_MS = int(NOW.timestamp() * 1000)


def resource(status=(), **spec):
    metadata = {"name": "dev", "uid": "1", "generation": 1, "creationTimestamp": NOW.isoformat()}
    return Resource({"metadata": metadata, "spec": {"instances": 1} | spec, "status": dict(status)})


def test_a_relative_time_counts_from_the_creation_of_the_resource():
    origin = resource(**{"from": {"cluster": "main", "at": "10 minutes ago"}}).new_entry().origin
    assert (origin.source, origin.unix_us) == ("main", (NOW_MS - 600_000) * 1000)
    assert not resource().new_entry().HasField("origin")


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"from": {"cluster": "main", "at": "soon"}}, "soon"),
        ({"lastSnapshot": "Final_1"}, "`lastSnapshot`"),
        ({"lastSnapshot": "dev"}, "`lastSnapshot`"),
    ],
)
def test_an_invalid_spec_is_refused(spec, why):
    with pytest.raises(BadUsage, match=why):
        resource(**spec).new_entry()


LISTING = BackupListing(
    backups=[
        {"spec": {"name": "shop", "uid": "u1", "engine": "mysql"}, "master_key": "fingerprint"},
        {"spec": {"name": "main", "uid": "u2", "engine": "postgres"}},
        {"spec": {"name": "main", "uid": "u3", "engine": "postgres"}},
    ]
)


@pytest.mark.parametrize(
    ("spec", "stored"),
    [
        ({}, 17),
        ({"engineVersion": "16"}, 0),
        ({"engine": "mysql"}, 0),
        ({"from": {"cluster": "main"}}, 0),  # the control plane fills in the source's
        ({"from": {"backup": "u2"}}, 0),  # a backup of 16
    ],
)
def test_only_an_empty_cluster_gets_the_default_major(spec, stored):
    assert resource(**spec).new_entry(LISTING).major == stored


def test_a_restore_has_the_engine_and_the_encryption_of_its_backup():
    restored = resource(**{"from": {"backup": "shop", "archive": "s3://b", "at": "1 hour ago"}})
    assert restored.archive.url == "s3://b"
    entry = restored.new_entry(LISTING)
    assert (entry.engine, entry.encrypted, len(entry.instances)) == ("mysql", True, 1)
    assert (entry.origin.archive.url, entry.origin.archive.backup) == ("s3://b", "u1")
    assert (entry.origin.source, entry.origin.unix_us) == ("", (NOW_MS - 3_600_000) * 1000)
    assert resource(**{"from": {"backup": "u2"}}).new_entry(LISTING).origin.archive.backup == "u2"


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"from": {"backup": "main"}}, "2 backups are named main.*u2, u3"),
        ({"from": {"backup": "other"}}, "no backup 'other'"),
        ({"from": {"backup": "shop"}, "engine": "postgres"}, "has the engine mysql"),
    ],
)
def test_a_restore_that_is_unclear_is_refused(spec, why):
    with pytest.raises(BadUsage, match=why):
        resource(**spec).new_entry(LISTING)


def test_a_retention_period_stays_unless_the_resource_has_one():
    entry = resource(backupRetentionDays=14, instances=0).new_entry()
    resource(instances=0).apply_to(entry)
    assert entry.backup_retention_days == 14
    resource(backupRetentionDays=0).apply_to(entry)
    assert entry.backup_retention_days == 0


def test_the_status_shows_a_restore_and_the_backup():
    def condition(**restore):
        (found,) = described(CatalogEntry(state={"restore": restore}), {}, NOW)["conditions"]
        return found["reason"], found["message"]

    assert condition(step="WAL", done_bytes=1, total_bytes=4) == ("Restoring", "WAL, 25%")
    assert condition(error="x is missing", failed=True)[0] == "RestoreFailed"
    backup = {"windows": [{"from_unix_us": 1, "to_unix_us": NOW_MS * 1000 + 7}], "error": "full"}
    shown = described(CatalogEntry(state={"backup": backup}), {}, NOW)["backup"]
    assert shown["latestRestorableTime"] == "2026-12-20T12:00:00.000007+00:00"
    assert (len(shown["windows"]), shown["error"]) == (1, "full")


def test_the_engine_is_given_once():
    assert resource().new_entry().engine == ""  # the catalog takes the source's, or the default
    entry = resource(engine="mysql", instances=0).new_entry()
    resource(instances=0).apply_to(entry)
    assert entry.engine == "mysql"
    with pytest.raises(BadUsage, match="dev has the engine mysql"):
        resource(engine="postgres").apply_to(entry)


def test_scaling_down_removes_the_highest_numbers():
    entry = ClusterSpec(instances=[{"name": f"dev-db-{n}"} for n in (10, 1, 2)])
    resource(instances=2).apply_to(entry)
    assert [each.name for each in entry.instances if each.deleting] == ["dev-db-10"]


@pytest.mark.parametrize(
    ("status", "entry", "manages", "deletes"),
    [
        ({}, {"owner": "BorealCluster/1"}, True, True),
        ({}, {}, False, False),
        ({}, {"owner": "BorealCluster/1", "snapshot": True}, False, False),
        ({"selector": ""}, {"owner": "BorealCluster/2"}, False, False),
        # Its own cluster was deleted, and another one has the name.
        ({"selector": "", "clusterId": "BorealCluster/1"}, {}, False, False),
        # Clusters of releases that recorded no owner.
        ({"selector": ""}, {}, True, True),
        ({"selector": "", "clusterId": str(NOW_MS)}, {}, True, True),
        ({"selector": "", "clusterId": str(NOW_MS - 1)}, {}, False, False),
        ({"selector": ""}, {"created_unix_ms": NOW_MS - 3_600_000}, True, False),
    ],
)
def test_ownership(status, entry, manages, deletes):
    spec = ClusterSpec(**{"name": "dev", "uid": "u", "created_unix_ms": NOW_MS} | entry)
    assert (resource(status).manages(spec), resource(status).may_delete(spec)) == (manages, deletes)


def test_the_status_shows_which_instances_serve_and_since_when():
    entry = CatalogEntry(spec={"instances": [{"name": f"dev-db-{n}"} for n in (1, 2, 3)]})
    before = described(entry, {}, NOW)
    assert (before["writer"], before["readers"]) == ("", "0/2")
    assert before["conditions"][0]["reason"] == "Starting"
    entry.state.writer = "dev-db-2"
    for name in ("dev-db-1", "dev-db-2"):
        entry.state.instances.add(name=name, serving=True)
    later = NOW + timedelta(seconds=30)
    after = described(entry, before, later)
    assert (after["writer"], after["readers"]) == ("dev-db-2", "1/2")
    (condition,) = after["conditions"]
    assert (condition["status"], condition["lastTransitionTime"]) == ("True", later.isoformat())
    assert described(entry, after, later + timedelta(hours=1)) == after
    assert described(CatalogEntry(), after, later)["conditions"][0]["reason"] == "Resting"


def test_a_secondary_serves_without_a_writer():
    entry = CatalogEntry(spec={"instances": [{"name": "dev-db-1"}]})
    entry.state.membership.primary_region = "us-east-1"
    entry.state.instances.add(name="dev-db-1", serving=True)
    status = described(entry, {}, NOW)
    assert (status["readers"], status["conditions"][0]["reason"]) == ("1/1", "Serving")


@pytest.mark.parametrize(
    ("spec", "after_s"),
    [
        ({"pauseAfterSeconds": 60}, 60),
        ({"capacity": {"min": 0, "max": 4}}, 300),
        ({"capacity": {"min": 0, "max": 4}, "pauseAfterSeconds": 0}, 0),
        ({"capacity": {"min": 1, "max": 4}}, 0),
        ({}, 0),
    ],
)
def test_a_paused_cluster_resumes_only_if_its_resource_ends_auto_pause(spec, after_s):
    entry = resource(pauseAfterSeconds=5).new_entry()
    entry.power, entry.instances[0].name = ClusterSpec.PAUSED, "dev-db-1"
    resource(**spec).apply_to(entry)
    assert entry.pause_after_s == after_s
    (ready,) = described(CatalogEntry(spec=entry), {}, NOW)["conditions"]
    assert (ready["reason"], ready["status"]) == (
        ("Paused", "True") if after_s else ("Starting", "False")
    )


def test_auto_pause_from_another_front_end_outlasts_a_change_of_the_resource():
    entry = ClusterSpec(pause_after_s=60)
    resource(instances=2).apply_to(entry)
    assert entry.pause_after_s == 60


def test_a_clone_that_names_version_16_does_not_ask_for_its_sources():
    clone = {"from": {"cluster": "main"}}
    assert resource(**clone, engineVersion="16").new_entry().major == 16
    assert resource(**clone).new_entry().major == 0


def test_the_status_shows_the_setting_like_aurora():
    spec = resource(instances=0).new_entry()
    for is_on in (False, True):
        entry = CatalogEntry(spec=spec, state={"like_aurora": is_on})
        assert described(entry, {}, NOW)["likeAurora"] is is_on
