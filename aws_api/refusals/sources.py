"""The addresses of the pages that the rows of the table cite."""

from __future__ import annotations

from typing import Final

DOCS: Final = "https://docs.aws.amazon.com"
AURORA_GUIDE: Final = f"{DOCS}/AmazonRDS/latest/AuroraUserGuide"
CFN_LINT: Final = "https://pypi.org/project/cfn-lint/1.65.0/"


def rds_call(name: str) -> str:
    """The page of RDS's API reference for an operation or a structure."""
    return f"{DOCS}/AmazonRDS/latest/APIReference/API_{name}.html"


def report(service: str, rule: str) -> str:
    """The record of a deployment that AWS refused, in the project cdk-preflight."""
    tree = "https://github.com/badmintoncryer/cdk-preflight/tree/79b6699f"
    return f"{tree}/rules/{service}/pf-{service}-{rule}"
