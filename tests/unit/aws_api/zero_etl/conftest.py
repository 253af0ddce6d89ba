"""The guarded handlers with an in-memory warehouse, a namespace and a way to make integrations."""

import pytest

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
    """Parameters of CreateIntegration."""
    return {
        "IntegrationName": "orders",
        "SourceArn": rds.context.arn("cluster", "main"),
        "TargetArn": namespace["namespaceArn"],
    }
