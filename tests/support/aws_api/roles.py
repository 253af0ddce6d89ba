"""IAM roles that AWS's services may assume."""

from __future__ import annotations

import json


def trusting(service="monitoring.rds.amazonaws.com", name="monitoring"):
    """The parameters of CreateRole."""
    statement = {"Effect": "Allow", "Principal": {"Service": service}, "Action": "sts:AssumeRole"}
    document = {"Version": "2012-10-17", "Statement": [statement]}
    return {"RoleName": name, "AssumeRolePolicyDocument": json.dumps(document)}
