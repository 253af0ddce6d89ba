"""Goal: `main` has instance and custom endpoints, also without the Docker runtime.

Method: a client on the host. test_docker_runtime.py checks those of other clusters and of MySQL.
"""

from tests.deploy.compose.stack import INSTANCES
from tests.deploy.reported_endpoints import CREATE_USER, DROP_USER, ReportedEndpoints


def test_each_reported_endpoint_leads_to_its_instance(running):
    cluster = running.cluster
    cluster.query(CREATE_USER["postgres"])
    rds = cluster.account().client("rds")
    ReportedEndpoints(rds, "main", cluster.secrets / "tls/ca.crt").check(*INSTANCES)
    cluster.query(DROP_USER)
