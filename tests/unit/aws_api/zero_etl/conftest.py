"""The guarded handlers with an in-memory warehouse, a namespace and a way to make integrations."""

import pytest

from boreal.engines import POSTGRES
from boreal.engines.required_parameters import for_integration
from tests.support.aws_api.fake_warehouse import FakeWarehouse
from tests.support.aws_api.guarded import aws

__all__ = ["aws"]


@pytest.fixture(autouse=True)
def warehouse(rds):
    rds.context.warehouse = FakeWarehouse()
    return rds.context.warehouse


@pytest.fixture
def namespace(aws):
    return aws("redshift-serverless:CreateNamespace", namespaceName="reports")["namespace"]


@pytest.fixture
def valid(rds, namespace):
    """Parameters of CreateIntegration, for a source that has what Aurora requires."""
    rds.control.settings["main"] = for_integration(POSTGRES, {})
    return {
        "IntegrationName": "orders",
        "SourceArn": rds.context.arn("cluster", "main"),
        "TargetArn": namespace["namespaceArn"],
    }
