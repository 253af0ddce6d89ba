"""Goal: the maintenance calls and options ask the control plane for the right upgrade.

Method: the handlers on an in-memory catalog, which records the requests.
tests/e2e/serverless/test_aws.py has the real control plane.
"""

from __future__ import annotations

import pytest

from aws_api.rds.events.derivation import derive
from boreal.engines.versions import version_of
from boreal.rpc.generated.catalog_pb2 import ClusterState, EngineBuild, Upgrade, UpgradeRequest
from boreal.rpc.generated.control_pb2 import Event
from tests.support.aws_api.fake_control import ENGINE

APP = {"DBClusterIdentifier": "app"}
AUTO = "AutoMinorVersionUpgrade"
ARN = "arn:aws:rds:us-west-2:111122223333:cluster:app"
OPT_IN = {"ResourceIdentifier": ARN, "ApplyAction": "db-upgrade"}


@pytest.fixture
def entry(rds):
    rds.create("app", EngineVersion="16.6")
    builds = [EngineBuild(engine="postgres", version=each) for each in ("16.9", "16.14")]
    rds.catalog.builds = builds
    entry = rds.catalog.entries["app"]
    entry.state.engine_version = "16.9"
    entry.state.pending_upgrade.build.CopyFrom(builds[1])
    entry.state.pending_upgrade.window_unix_ms = 2_000_000_000
    return entry


def requests(rds):
    return [(UpgradeRequest.When.Name(each.when), each.to) for each in rds.catalog.upgrades]


def test_an_opt_in_can_be_undone_until_the_upgrade_begins(rds, entry):
    def action():
        (found,) = rds("DescribePendingMaintenanceActions")["PendingMaintenanceActions"]
        return found["PendingMaintenanceActionDetails"][0]

    assert action() == {
        "Action": "db-upgrade",
        "Description": "Upgrade PostgreSQL from 16.9 to 16.14",
    }
    rds("ApplyPendingMaintenanceAction", **OPT_IN, OptInType="undo-opt-in")
    assert not requests(rds)
    entry.spec.upgrade.stage = Upgrade.SCHEDULED
    assert action()["CurrentApplyDate"].timestamp() == 2_000_000
    rds("ApplyPendingMaintenanceAction", **OPT_IN, OptInType="undo-opt-in")
    entry.spec.upgrade.stage = Upgrade.APPLYING
    assert (action()["OptInStatus"], rds.cluster("app")["Status"]) == ("immediate", "upgrading")
    refused = rds.refusal("ApplyPendingMaintenanceAction", **OPT_IN, OptInType="undo-opt-in")
    assert (refused.code, requests(rds)) == ("InvalidDBClusterStateFault", [("CANCEL", "")])


@pytest.mark.parametrize(
    ("bad", "code"),
    [
        ({"OptInType": "soon"}, "InvalidParameterValue"),
        ({"ApplyAction": "os-upgrade"}, "InvalidParameterValue"),
        ({"ResourceIdentifier": ARN.replace("cluster", "db")}, "ResourceNotFoundFault"),
    ],
)
def test_a_bad_opt_in_is_refused(rds, entry, bad, code):
    asked = {**OPT_IN, "OptInType": "immediate", **bad}
    assert (rds.refusal("ApplyPendingMaintenanceAction", **asked).code, requests(rds)) == (code, [])


def test_only_a_newer_version_that_the_fleet_has_is_an_upgrade(rds, entry):
    refused = rds.refusal("ModifyDBCluster", **APP, EngineVersion="17.4")
    assert "AllowMajorVersionUpgrade" in refused.message
    asked = {"EngineVersion": "19.1", "AllowMajorVersionUpgrade": True}
    assert "19" in rds.refusal("ModifyDBCluster", **APP, **asked).message
    for version in ("16", "16.8", "16.13", "16.14"):
        shown = rds("ModifyDBCluster", **APP, EngineVersion=version)["DBCluster"]
        assert (shown["EngineVersion"], shown["StatusInfos"][0]["Status"]) == (version, "16.9")
    rds("ModifyDBCluster", **APP, EngineVersion="16.14", ApplyImmediately=True)
    assert requests(rds) == [("NEXT_WINDOW", "16.14"), ("IMMEDIATE", "16.14")]
    (old,) = rds("DescribeDBEngineVersions", EngineVersion="16.9")["DBEngineVersions"]
    targets = {x["EngineVersion"]: x["IsMajorVersionUpgrade"] for x in old["ValidUpgradeTarget"]}
    assert targets == {"16.14": False, "17.10": True, "18.6": True}


def give_builds(rds, entry, own, others):
    rds.catalog.builds = [
        EngineBuild(engine="postgres", version=version_of(each), source=each)
        for each in (own, *others.split())
    ]
    entry.spec.build.CopyFrom(rds.catalog.builds[0])
    entry.state.engine_version = entry.spec.build.version


@pytest.mark.parametrize(
    ("own", "others", "targets"),
    [
        ("16.9+postgis", "16.14", []),
        ("16.9+postgis", "16.10+postgis 16.14 18.5+postgis 18.6", ["16.10", "18.5"]),
        ("16.9", "16.10+postgis 16.14 18.5+postgis", ["16.14", "17.10", "18.6"]),
    ],
)
def test_upgrade_targets_have_postgis_if_the_version_has(rds, entry, own, others, targets):
    give_builds(rds, entry, own, others)
    for version in ("16.9", rds.cluster("app")["EngineVersion"]):  # the one that runs, or is shown
        (shown,) = rds("DescribeDBEngineVersions", EngineVersion=version)["DBEngineVersions"]
        listed = [each["EngineVersion"] for each in shown["ValidUpgradeTarget"]]
        assert [each for each in listed if each != "16.9"] == targets


@pytest.mark.parametrize(
    ("own", "asked", "to"),
    [
        ("16.9+postgis", "16.10", "16.10+postgis"),
        ("16.9+postgis", "18.5", "18.5+postgis"),
        ("16.9+postgis", "18.6", "18"),
        ("16.9", "16.10", "16.10"),
        ("16.9", "18.5", "18"),
    ],
)
def test_an_upgrade_neither_drops_nor_adds_postgis(rds, entry, own, asked, to):
    give_builds(rds, entry, own, "16.10 16.10+postgis 18.5+postgis 18.6")
    rds("ModifyDBCluster", **APP, EngineVersion=asked, AllowMajorVersionUpgrade=True)
    assert requests(rds) == [("NEXT_WINDOW", to)]


def test_a_minor_version_without_postgis_is_refused_unless_it_is_shown_already(rds, entry):
    rds("ModifyDBCluster", **APP, EngineVersion="16.13")  # no build, so it is only reported
    give_builds(rds, entry, "16.9+postgis", "16.13 16.14")
    refused = rds.refusal("ModifyDBCluster", **APP, EngineVersion="16.14")
    assert (refused.code, "PostGIS" in refused.message) == ("InvalidParameterCombination", True)
    rds("ModifyDBCluster", **APP, EngineVersion="16.13")
    assert not requests(rds)


def test_one_instance_holds_automatic_upgrades_back(rds, entry):
    window = {"PreferredMaintenanceWindow": "Mon:03:00-Mon:04:00"}
    rds("ModifyDBCluster", **APP, **window)
    assert entry.spec.maintenance_window == "mon:03:00-mon:04:00"
    assert entry.spec.auto_minor_upgrade
    entry.state.phase = ClusterState.STARTING  # no database takes the master password here
    new = {"DBInstanceIdentifier": "one", "DBInstanceClass": "db.t4g.medium", AUTO: False}
    rds("CreateDBInstance", **APP, **ENGINE, **new)
    assert (entry.spec.auto_minor_upgrade, rds.cluster("app")[AUTO]) == (False, True)
    rds("DeleteDBInstance", DBInstanceIdentifier="one")
    assert entry.spec.auto_minor_upgrade
    rds("ModifyDBCluster", **APP, **{AUTO: False})
    assert (entry.spec.auto_minor_upgrade, rds.cluster("app")[AUTO]) == (False, False)


def test_events_have_the_ids_of_aws(rds, entry):
    _, progress = derive(None, rds.context.watched, {}, 0)
    rds.reconcile()
    kinds = (Event.UPGRADE_STARTED, Event.UPGRADE_FAILED, Event.UPGRADE_COMPLETED)
    logs = {rds.cluster("app")["DbClusterResourceId"]: [Event(kind=each) for each in kinds]}
    events, progress = derive(progress, rds.context.watched, logs, 0)
    assert [each.code[-4:] for each in events] == ["0286", "0174", "0173", "0156"]
    assert {each.category for each in events} == {"maintenance"}
    assert events[0].message.startswith("Upgrade started: ")
    assert not derive(progress, rds.context.watched, {}, 0)[0]


def test_events_of_storage_nodes_are_those_of_the_cluster(rds, entry):
    rds.reconcile()
    _, progress = derive(None, rds.context.watched, {}, 0)
    kinds = (Event.STORAGE_REPAIRED, Event.STORAGE_DAMAGED, Event.STORAGE_REPLACEMENT_STARTED)
    logged = [Event(kind=each, instance="sn-1") for each in kinds]
    logs = {rds.cluster("app")["DbClusterResourceId"]: logged}
    events, _ = derive(progress, rds.context.watched, logs, 0)
    assert [(each.source, each.category, each.code) for each in events] == [
        ("app", "notification", "BOREAL-EVENT-0033"),
        ("app", "failure", "BOREAL-EVENT-0034"),
        ("app", "notification", "BOREAL-EVENT-0036"),
    ]
