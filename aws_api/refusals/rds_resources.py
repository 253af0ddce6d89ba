"""What AWS refuses in RDS's calls for lists, tags, subnet groups, events and proxies."""

from __future__ import annotations

from typing import Final

from aws_api.refusals.rule import COMBINATION, VALUE, Request, Rule, unlike, where, without
from aws_api.refusals.sources import CFN_LINT, rds_call, report

_SUBNET_GROUP_CALLS: Final = "rds:(Create|Modify)DBSubnetGroup"
_TAG_TEXT: Final = r"[\w\s.:/=+@-]*"


def _page_size(request: Request) -> str:
    most = 1000 if request.operation == "DescribeOrderableDBInstanceOptions" else 100
    size = request.parameters.get("MaxRecords", most)
    # The handlers refuse a size below 1.
    return f"{size}. It must be between 20 and {most}" if 0 < size < 20 or size > most else ""


def _iam_without_tls(request: Request) -> bool:
    has_tls = request.parameters.get("RequireTLS", request.operation == "ModifyDBProxy")
    return "REQUIRED" in request.values("Auth.IAMAuth") and not has_tls


REFUSALS: Final = (
    Rule(
        what="`MaxRecords` below 20 or above 100; for instance options, above 1,000",
        calls="rds:Describe(?!DBLogFiles).*|redshift:Describe.*",
        when=_page_size,
        code=VALUE,
        message="Invalid MaxRecords: {}.",
        source=rds_call("DescribeDBClusters"),
    ),
    Rule(
        what="A tag of RDS with other characters than letters, digits, spaces and `_.:/=+-@`, or "
        "a key that begins with `aws:`",
        calls="rds:(Create|Copy|Restore|AddTags).*",
        when=lambda request: (
            unlike(f"(?!(?i:aws:)){_TAG_TEXT}", "Tags.Key", "TagSpecifications.Tags.Key")(request)
            or unlike(_TAG_TEXT, "Tags.Value", "TagSpecifications.Tags.Value")(request)
        ),
        code=VALUE,
        message="Invalid tag: {}. Tags may only contain letters, digits, whitespace and "
        "_ . : / = + - @, and keys cannot begin with aws:.",
        source=rds_call("Tag"),
    ),
    Rule(
        what="Creating a subnet group named `default`, or with other characters than letters, "
        "digits, spaces and `._-`",
        calls="rds:CreateDBSubnetGroup",
        when=unlike(r"(?!(?i:default)\Z)[A-Za-z0-9 ._-]+", "DBSubnetGroupName"),
        code=VALUE,
        message="Invalid subnet group name: {}. Use letters, digits, spaces, periods, underscores "
        "and hyphens. The name default is reserved.",
        source=rds_call("CreateDBSubnetGroup"),
    ),
    Rule(
        what="A subnet group with fewer than two subnets",
        calls=_SUBNET_GROUP_CALLS,
        when=lambda request: len({*request.values("SubnetIds")}) < 2,
        code="DBSubnetGroupDoesNotCoverEnoughAZs",
        message="A DB subnet group must cover two availability zones. Name at least two subnets.",
        source=rds_call("CreateDBSubnetGroup"),
    ),
    Rule(
        what="A group's description with other than printable ASCII characters",
        calls=f"{_SUBNET_GROUP_CALLS}|rds:CreateDB(Cluster)?ParameterGroup",
        when=where(
            lambda text: not (text.isascii() and text.isprintable()),
            *("DBSubnetGroupDescription", "Description"),
        ),
        code=VALUE,
        message="The description {} must not contain non-printable control characters. RDS takes "
        "only ASCII there.",
        source=report("rds", "description-printable"),
    ),
    Rule(
        what="An event subscription with `EventCategories` but no `SourceType`",
        calls="rds:CreateEventSubscription",
        when=without("EventCategories", "SourceType"),
        code=COMBINATION,
        message="If SourceType is null, Categories must also be null. Give a SourceType.",
        source=report("rds", "event-subscription-categories-require-type"),
    ),
    Rule(
        what="DescribeEvents with a `SourceIdentifier` but no `SourceType`",
        calls="rds:DescribeEvents",
        when=without("SourceIdentifier", "SourceType"),
        code=COMBINATION,
        message="Cannot specify source identifier without source type. Give a SourceType.",
        source=rds_call("DescribeEvents"),
    ),
    Rule(
        what="A proxy with `IAMAuth=REQUIRED` but without `RequireTLS`",
        calls="rds:(Create|Modify)DBProxy",
        when=_iam_without_tls,
        code=VALUE,
        message="Must enable TLS, when IAM Auth is required. Set RequireTLS.",
        source=report("rds", "proxy-iam-auth-requires-tls"),
    ),
    Rule(
        what="A proxy or a proxy's endpoint with only one subnet",
        calls="rds:CreateDBProxy(Endpoint)?",
        when=lambda request: len({*request.values("VpcSubnetIds")}) == 1,
        code="InvalidSubnet",
        message="A proxy must cover two availability zones. Name at least two subnets.",
        source=CFN_LINT,
    ),
)
