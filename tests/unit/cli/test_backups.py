"""Goal: the command picks the backup that is meant or refuses, and shows only what is true.

Method: listings and environments made by hand.
"""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from boreal.client.recovery_target import RecoveryTarget, parse
from boreal.errors import BadUsage
from boreal.local import aws
from boreal.operations.reporter import Silent
from boreal.operations.restore_windows import covers, ends
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, RestoreWindow
from boreal.rpc.generated.replicator_pb2 import Backup, BackupListing
from boreal.system import environment
from boreal_cli.backups import choice, restore, view

_T0_US = 1_766_232_000_000_000


def at(seconds):
    return _T0_US + round(seconds * 1e6)


def backup(name, uid, *spans, snapshot=False, **fields):
    windows = [RestoreWindow(from_unix_us=at(one), to_unix_us=at(other)) for one, other in spans]
    spec = ClusterSpec(name=name, uid=uid, snapshot=snapshot, backup_retention_days=7)
    return Backup(spec=spec, windows=windows, **fields)


LISTING = BackupListing(
    url="s3://bucket/prefix",
    backups=[
        backup("main", "lost", (0, 10), (20, 30)),
        backup("main", "new", (40, 50)),
        backup("shop", "shop-1", (0, 50)),
        backup("young", "young-1"),
        backup("monday", "monday-1", (5, 5), snapshot=True),
    ],
)


def shown(report):
    return "\n".join("".join(cell.text for cell in line) for line in view.to_lines(report, 200))


@pytest.mark.parametrize(
    ("name", "seconds", "uid"),
    [("shop", None, "shop-1"), ("lost", None, "lost"), ("main", 25, "lost"), ("", 45, "new")],
)
def test_a_name_an_id_or_a_time_selects_one_backup(name, seconds, uid):
    assert choice.cluster(LISTING, name, at(seconds) if seconds else 0).spec.uid == uid


@pytest.mark.parametrize(
    ("name", "seconds", "words"),
    [
        ("main", None, r"(?s)2 backups are named 'main'.*lost.*new"),
        ("main", 15, r"(?s)cannot be restored.*lost.* to .*, .* to "),
        ("monday", None, "has no backup of a cluster 'monday'"),
        ("young", None, "no state to restore"),
    ],
)
def test_what_is_ambiguous_or_absent_is_refused(name, seconds, words):
    with pytest.raises(BadUsage, match=words):
        choice.cluster(LISTING, name, at(seconds) if seconds else 0)


def test_an_archive_with_one_cluster_needs_no_name():
    assert choice.cluster(BackupListing(backups=LISTING.backups[2::2]), "", 0).spec.name == "shop"


@pytest.mark.parametrize("span", [(0.3, 9.7), (0.2, 0.4), (1, 2)])
def test_the_ends_that_are_shown_can_be_restored(span):
    windows = backup("main", "id", span).windows
    for text in ends(windows[0]):
        assert covers(windows, parse(text, datetime.now().astimezone()).unix_us)


def test_the_list_hides_no_gap_no_error_and_no_risk():
    failing = CatalogEntry(spec=ClusterSpec(name="unborn", uid="u", backup_retention_days=1))
    failing.state.backup.error = "the store is full"
    encrypted = backup("vault", "v", (0, 1), master_key="0a1b2c3d")
    listing = BackupListing(
        in_data_dir=True, backups=[*LISTING.backups, encrypted], problems=["x/\x1b[2Jrecord"]
    )
    report = view.Report(listing=listing, entries=[failing])
    text = shown(report)
    assert text.count("gap: not restorable") == 1
    assert "The backup of unborn fails: the store is full" in text
    assert "does not survive the loss of that disk" in text
    assert "vault needs the master key with the fingerprint 0a1b2c3d" in text
    assert "x/\\x1b[2Jrecord" in text
    lost, *_, unborn = view.to_json(report)["backups"]
    assert lost["gaps"] == [{"from": lost["windows"][0]["to"], "to": lost["windows"][1]["from"]}]
    assert (unborn["windows"], unborn["error"]) == ([], "the store is full")


def test_only_the_replicator_and_its_supervisor_get_credentials(monkeypatch):
    secrets = {"BOREAL_ARCHIVE_SECRET_ACCESS_KEY", "AWS_SECRET_ACCESS_KEY", "AZURE_CLIENT_SECRET"}
    for name in secrets:
        monkeypatch.setenv(name, "secret")
    for process in ("replicator", "control"):
        assert secrets <= environment.for_process(process).keys()
    for process in ("db-1", "sn-1", "endpoints", "aws"):
        assert secrets.isdisjoint(environment.for_process(process))


@pytest.mark.parametrize(
    ("name", "live", "seconds", "uid"),
    [
        ("main", {"uid": "ours"}, 45, "ours"),
        ("main", {"uid": "ours"}, 5, None),  # only the other fleet's has that time
        ("main", {"uid": "ours", "created_unix_ms": at(40) // 1000}, 5, None),
        ("shop", None, 45, "our-shop"),
        ("shop", None, 5, None),
        ("only-theirs", None, 5, "their-other"),
    ],
)
def test_another_fleets_backup_is_not_taken_for_this_fleets(
    monkeypatch, tmp_path, name, live, seconds, uid
):
    backups = [
        backup("main", "theirs", (0, 50), fleet="theirs"),
        backup("shop", "their-shop", (0, 50), fleet="theirs"),
        backup("only-theirs", "their-other", (0, 50), fleet="theirs"),
        backup("main", "ours", (40, 50), fleet="ours"),
        backup("shop", "our-shop", (40, 50), fleet="ours"),
    ]

    async def on_nodes(*_):
        return "ours", live and ClusterSpec(name=name, **live), False

    async def listing(*_):
        return BackupListing(backups=backups)

    def too_old(*_):
        raise BadUsage("the storage nodes do not reach back that far")

    monkeypatch.setattr(restore, "_source_on_nodes", on_nodes)
    monkeypatch.setattr(restore, "_listing", listing)
    monkeypatch.setattr(restore, "_restore", lambda _, chosen, *__: chosen.spec.uid)
    monkeypatch.setattr(restore.clusters, "check_running", lambda _: None)
    monkeypatch.setattr(restore.clusters, "create", too_old)
    target = RecoveryTarget(at=datetime.fromtimestamp(at(seconds) / 1e6, UTC))
    options = restore.RestoreOptions(name="new", data_dir=tmp_path, source=name, target=target)
    if uid:
        assert restore.restore(object(), options, Silent()) == uid
    else:
        with pytest.raises(BadUsage, match="cannot be restored"):
            restore.restore(object(), options, Silent())


def test_a_restart_replaces_only_the_store_variables_that_the_caller_means():
    own = {"BOREAL_ARCHIVE_ENDPOINT": "http://127.0.0.1:1", "BOREAL_ARCHIVE_REGION": "r"}
    keys = {"AWS_ACCESS_KEY_ID": "old", "AWS_SECRET_ACCESS_KEY": "old"}
    had, aws_env = own | keys, aws.environment("http://127.0.0.1:2", "api", "api")
    assert environment.renewed(had, {}) == environment.renewed(had, aws_env) == had
    for new in ({"AWS_PROFILE": "p"}, aws.environment(own["BOREAL_ARCHIVE_ENDPOINT"], "a", "b")):
        assert environment.renewed(had, new) == own | new
    new = {"BOREAL_ARCHIVE_REGION": "other"}
    assert environment.renewed(had, aws_env | new) == keys | new
