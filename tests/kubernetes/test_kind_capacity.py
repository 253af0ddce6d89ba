"""Goal: real kubelets resize the pods of a serverless `main` while it serves.

Method: the installation of kind.py under a ledger; the limits that the kubelets report.
"""

import pytest

from tests.kubernetes import kind
from tests.support.waiting import until

pytestmark = pytest.mark.kubernetes

_INSTANCES = ("db-1", "db-2", "db-3")


def containers():
    pods = kind.objects("pods")
    return [pods[name]["status"]["containerStatuses"][0] for name in _INSTANCES]


def test_main_becomes_serverless_without_a_restart(client):
    def limits():
        return {each["resources"]["limits"]["memory"] for each in containers()}

    before = [each["containerID"] for each in containers()]
    try:
        kind.boreal("capacity", "0.5:16")
        until(lambda: limits() == {"32Gi"}, "the limits of the maximum")
        client.progress()
        assert [each["containerID"] for each in containers()] == before
    finally:
        kind.boreal("capacity", "none")
        kind.kubectl("delete", "pods", *_INSTANCES)  # new ones have the manifests' resources
        kind.wait_healthy()
