"""Goal: instance and custom endpoints are Services that come and go with the catalog.

Method: as in test_runtime.py, which checks those of a further cluster.
"""

import psycopg
import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from tests.deploy.reported_endpoints import CREATE_USER, DROP_USER
from tests.e2e.rds import available
from tests.kubernetes.api_server import CORE
from tests.support.waiting import until


def test_each_reported_endpoint_leads_to_its_instance(k8s):
    k8s.query("boreal-writer", CREATE_USER["postgres"])
    k8s.reported_endpoints("main").check("db-1")
    k8s.query("boreal-writer", DROP_USER)
    until(lambda: "boreal-custom-1" not in k8s.api.objects(f"{CORE}/services"))


def test_a_root_keys_token_opens_only_the_cluster_that_it_names(k8s):
    rds = k8s.account().client("rds")

    def log_in(host, port=5432):
        token = rds.generate_db_auth_token(host, port, "jane")
        return k8s.query("boreal-writer", "select user::text", user="jane", password=token)

    rds.modify_db_cluster(DBClusterIdentifier="main", EnableIAMDatabaseAuthentication=True)
    k8s.query("boreal-writer", "create role jane login; grant rds_iam to jane")
    for host in ("boreal-writer.boreal.svc", "main.cluster-boreal.us-west-2.rds.amazonaws.com"):
        assert log_in(host) == [("jane",)]
    for address in (("shop-writer.boreal.svc", 5432), ("boreal-writer.boreal.svc", 5433)):
        with pytest.raises(psycopg.OperationalError, match="authentication failed"):
            log_in(*address)
    k8s.query("boreal-writer", "drop role jane")


def test_awss_drivers_are_told_the_instances_services(k8s):
    from aws_advanced_python_wrapper.database_dialect import AuroraPgDialect

    rows = k8s.query("boreal-writer", AuroraPgDialect().topology_query)
    assert "db-1.boreal.svc" in {row[0] for row in rows}


@pytest.mark.long
@pytest.mark.expects("restart")
def test_a_new_port_replaces_the_former_in_all_services(k8s):
    def ports():
        services = k8s.api.objects(f"{CORE}/services")
        own = (services[f"moved-{name}"] for name in ("writer", "reader", "db-1"))
        return {port["port"] for each in own for port in each["spec"]["ports"]}

    new = ClusterSpec(name="moved", origin={"source": "main"}, instances=[{"tier": 1}])
    k8s.catalog(lambda catalog: catalog.create(new))
    k8s.wait_serving("moved", "moved-db-1")
    rds = k8s.account().client("rds")
    assert (
        rds.modify_db_cluster(DBClusterIdentifier="moved", Port=6543)["DBCluster"]["Port"] == 6543
    )
    until(lambda: 6543 in ports() and 5432 not in ports(), "the Services' new port")
    available(rds, "moved")
    assert k8s.query("moved-writer", "select 1", port=6543) == [(1,)]
    k8s.boreal("drop", "moved", "--yes")
    k8s.wait_gone("moved")


@pytest.mark.long
def test_an_endpoint_waits_while_a_foreign_service_has_its_name(k8s):
    rds, name = k8s.account().client("rds"), {"DBClusterEndpointIdentifier": "reports"}

    def status():
        return rds.describe_db_cluster_endpoints(**name)["DBClusterEndpoints"][0]["Status"]

    k8s.api.apply("v1", "Service", "boreal-custom-1", spec={"clusterIP": "None"})
    # The runtime lists the Services again after it has created one.
    k8s.kubectl("delete", "service/db-1")
    k8s.update("main", lambda spec: spec.tags.update(wakes="the reconciler"))
    k8s.update("main", lambda spec: spec.tags.pop("wakes"))
    until(lambda: "db-1" in k8s.api.objects(f"{CORE}/services"))
    rds.create_db_cluster_endpoint(**name, DBClusterIdentifier="main", EndpointType="ANY")
    until(lambda: "boreal-custom-1 already" in k8s.entries()["main"].state.error)
    assert status() == "creating"
    k8s.kubectl("delete", "service/boreal-custom-1")
    rds.modify_db_cluster_endpoint(**name, EndpointType="READER")
    until(lambda: status() == "available")
    rds.delete_db_cluster_endpoint(**name)
    until(lambda: "boreal-custom-1" not in k8s.api.objects(f"{CORE}/services"))
