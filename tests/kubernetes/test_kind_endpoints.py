"""Goal: on real kubelets, instance and custom endpoints lead to their instances.

Method: a client outside, through kube-proxy and the NetworkPolicies.
"""

import pytest

from tests.deploy.reported_endpoints import CREATE_USER, DROP_USER, ReportedEndpoints
from tests.kubernetes import kind

pytestmark = pytest.mark.kubernetes

_INSTANCES = ("db-1", "db-2", "db-3")


def test_each_reported_endpoint_leads_to_its_instance(dsn):
    def dial(host, _port):
        return kind.node_port(host.partition(".")[0])

    kind.wait_healthy()
    kind.query(dsn, CREATE_USER["postgres"])
    try:
        with kind.aws_account() as account:
            rds = account.client("rds")
            ReportedEndpoints(rds, "main", kind.SECRETS / "ca.crt", dial).check(*_INSTANCES)
    finally:
        kind.query(dsn, DROP_USER)
        kind.kubectl("patch", "service", *_INSTANCES, '--patch={"spec": {"type": "ClusterIP"}}')
