"""Goal: OpenTofu manages integrations, namespaces and workgroups, and a second plan has no changes.

Method: it applies `opentofu.tf`, changes it and destroys it. AWS's command line reads the result.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.opentofu import opentofu

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

FILTER = "include: orders.*.*, exclude: orders.public./^tmp_/"


def test_apply_plan_modify_and_destroy(fleet, account, tmp_path):
    def described():
        arn = tofu("output", "-raw", "integration")
        (found,) = account.aws(f"rds describe-integrations --integration-identifier {arn}")[
            "Integrations"
        ]
        return found

    configuration = Path(__file__).with_name("opentofu.tf")
    endpoint = account.variables["AWS_ENDPOINT_URL"]
    with opentofu(configuration, fleet.boreal("aws-env"), tmp_path, endpoint=endpoint) as tofu:
        tofu("apply", "-auto-approve")
        tofu("plan", "-detailed-exitcode")
        changes = ("-var=stage=live", "-var=capacity=16", f"-var=filter={FILTER}")
        tofu("apply", "-auto-approve", *changes)
        tofu("plan", "-detailed-exitcode", *changes)
        found = described()
        assert (found["Status"], found["DataFilter"]) == ("active", FILTER)
        assert found["Tags"] == [{"Key": "stage", "Value": "live"}]
        inbound = account.aws(
            f"redshift describe-inbound-integrations --target-arn {found['TargetArn']}"
        )
        assert [each["Status"] for each in inbound["InboundIntegrations"]] == ["active"]
        tofu("destroy", "-auto-approve")
    assert "tofu-orders" not in account.text("rds describe-integrations")
    assert "reports" not in account.text("redshift-serverless list-namespaces")
