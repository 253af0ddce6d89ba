"""Goal: a cluster's options are changed through the cluster, and refused for its instances.

Method: RDS's handlers on an in-memory catalog.
"""

import pytest

from aws_api.rds.attributes import set_fields
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from tests.support.aws_api.fake_control import ENGINE

APP, ONE = {"DBClusterIdentifier": "app"}, {"DBInstanceIdentifier": "one"}
NEW = {**APP, **ENGINE, "DBInstanceClass": "db.r6g.large"}


@pytest.fixture
def app(rds):
    """The catalog's entry of a cluster at port 6000, whose instance `one` serves."""
    rds.catalog.add(ClusterSpec(name="app", backup_retention_days=7))
    rds("CreateDBInstance", **ONE, **NEW)
    entry = rds.catalog.entries["app"]
    entry.state.instances.add(name="db-1", alive=True, serving=True)
    entry.state.placement.port = 6000
    rds.reconcile()
    return entry


@pytest.mark.parametrize(
    ("option", "words"),
    [
        ({"DBPortNumber": 6001}, "database endpoint port number"),
        ({"MasterUserPassword": "long-enough"}, "master user password"),
        ({"ManageMasterUserPassword": True}, "master user password"),
        ({"BackupRetentionPeriod": 0}, "backup retention"),
        ({"PreferredBackupWindow": "01:00-02:00"}, "backup window"),
        ({"VpcSecurityGroupIds": ["sg-1"]}, "vpc security group"),
    ],
)
def test_an_instance_refuses_its_clusters_options_in_awss_words(rds, app, option, words):
    refused = rds.refusal("ModifyDBInstance", **ONE, PromotionTier=9, **option)
    assert refused.code == "InvalidParameterCombination"
    assert refused.message == (
        f"The specified DB Instance is a member of a cluster. Modify {words} for the DB Cluster "
        "using the ModifyDbCluster API"
    )
    assert rds.instances()["one"]["PromotionTier"] != 9


def test_a_new_instance_may_only_repeat_its_clusters_options(rds, app):
    two = {"DBInstanceIdentifier": "two", **NEW}
    assert rds.refusal("CreateDBInstance", **two, Port=6001).message == (
        "The requested DB Instance will be a member of a DB Cluster. Set database endpoint port "
        "number for the DB Cluster."
    )
    refused = rds.refusal("CreateDBInstance", **two, DeletionProtection=True)
    assert "only be applied on the Cluster level" in refused.message
    rds("CreateDBInstance", **two, BackupRetentionPeriod=7, DBSubnetGroupName="private")


def test_only_another_port_restarts_the_instances(rds, app):
    rds("ModifyDBCluster", **APP, Port=6000)
    assert app.spec.instances[0].restarts == 0
    app.state.phase = ClusterState.STARTING
    rds("ModifyDBCluster", **APP, Port=6001)
    assert (app.spec.port, app.spec.instances[0].restarts) == (6001, 1)
    assert rds.instances()["one"]["DBInstanceStatus"] == "modifying"


def test_an_rds_instance_changes_its_own_port(rds):
    shop = {"DBInstanceIdentifier": "shop"}
    rds.catalog.first_phase = ClusterState.STARTING  # nothing logs in to it
    login = {"MasterUsername": "anna", "MasterUserPassword": "long-enough"}
    size = {"DBInstanceClass": "db.t4g.micro", "AllocatedStorage": 20}
    rds("CreateDBInstance", **shop, Engine="postgres", **login, **size)
    (entry,) = (each for name, each in rds.catalog.entries.items() if name != "main")
    set_fields(entry.spec.instances[0], transition=None)
    entry.state.instances.add(name="db-1", alive=True, serving=True)
    entry.state.observed_generation = entry.spec.generation
    rds("ModifyDBInstance", **shop, DBPortNumber=6001)
    assert entry.spec.port == 6001
