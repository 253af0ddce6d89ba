"""What AWS refuses in the calls of the services around RDS."""

from __future__ import annotations

import json
import re
from typing import Final

from aws_api.refusals.rule import VALUE, Request, Rule, outside, unlike, where, without
from aws_api.refusals.sources import DOCS, report

_CLOUDWATCH: Final = f"{DOCS}/AmazonCloudWatch/latest/APIReference"
_SCALING: Final = f"{DOCS}/autoscaling/application/APIReference"
_DIMENSIONS: Final = ("Dimensions", "MetricData.Dimensions", "Metrics.MetricStat.Metric.Dimensions")
_ASCII_WITH_TEXT: Final = r"(?=.*[!-~])[ -~]+"


def _bad_metric_name(request: Request) -> object:
    names, values = ([f"{x}.{member}" for x in _DIMENSIONS] for member in ("Name", "Value"))
    return unlike(f"(?!:){_ASCII_WITH_TEXT}", *names)(request) or unlike(
        _ASCII_WITH_TEXT, "Namespace", "Metrics.MetricStat.Metric.Namespace", *values
    )(request)


def _repeated_dimension(request: Request) -> bool:
    metrics = [request.parameters, *request.values("Metrics.MetricStat.Metric")]
    lists = (each.get("Dimensions", ()) for each in metrics)
    return any(len({x["Name"] for x in each}) < len(each) for each in lists)


def _bad_statement_id(request: Request) -> str:
    try:
        given = json.loads(request.parameters["PolicyDocument"])["Statement"]
        statements = given if isinstance(given, list) else [given]
        ids = [each["Sid"] for each in statements if each.get("Sid")]
        wrong = (x for x in ids if ids.count(x) > 1 or not re.fullmatch("[0-9A-Za-z]+", x))
        return next(map(repr, wrong), "")
    except ValueError, LookupError, TypeError, AttributeError, RecursionError:
        return ""  # the handler refuses a malformed document


REFUSALS: Final = (
    Rule(
        what="A secret's name with other characters than letters, digits and `/_+=.@-`",
        calls="secretsmanager:CreateSecret",
        when=unlike(r"[A-Za-z0-9/_+=.@-]+", "Name"),
        code="ValidationException",
        message="Invalid name: {}. Use only ASCII letters, digits and /_+=.@-.",
        source=report("secretsmanager", "secret-name"),
    ),
    Rule(
        what="An IAM policy with a `Sid` that is repeated, or is not alphanumeric",
        calls="iam:CreatePolicy(Version)?|iam:Put(Group|Role|User)Policy",
        when=_bad_statement_id,
        code="MalformedPolicyDocumentException",
        message="Invalid Sid: {}. Statement IDs must be alphanumeric, and unique in a policy.",
        source=report("iam", "policy-sid-format"),
    ),
    Rule(
        what="A role with a path under `/aws-service-role/`",
        calls="iam:CreateRole",
        when=where(lambda path: path.startswith("/aws-service-role/"), "Path"),
        code="InvalidInputException",
        message="The path {} is reserved for AWS's service-linked roles. Choose another.",
        source=report("iam", "path-service-role-reserved"),
    ),
    Rule(
        what="A log group whose name begins with `aws/`",
        calls="logs:CreateLogGroup",
        when=where(lambda name: name.lower().startswith("aws/"), "logGroupName"),
        code="InvalidParameterException",
        message="Log groups starting with AWS/ are reserved for AWS. Choose another name than {}.",
        source=report("logs", "log-group-name-aws-prefix"),
    ),
    Rule(
        what="A metric's namespace or dimension that is blank or not ASCII, or a dimension's name "
        "that begins with `:`",
        calls="monitoring:PutMetric(Data|Alarm)",
        when=_bad_metric_name,
        code=VALUE,
        message="Invalid namespace or dimension: {}. Use printable ASCII characters, and begin no "
        "dimension's name with a colon.",
        source=f"{_CLOUDWATCH}/API_Dimension.html",
    ),
    Rule(
        what="An alarm on a metric that has a dimension twice",
        calls="monitoring:PutMetricAlarm",
        when=_repeated_dimension,
        code="ValidationError",
        message="Dimension names must be unique. Remove the repeated one.",
        source=report("cloudwatch", "alarm-dimension-names-unique"),
    ),
    Rule(
        what="`EvaluateLowSampleCountPercentile` in an alarm with a `Statistic`",
        calls="monitoring:PutMetricAlarm",
        when=lambda x: x.values("Statistic") and any(x.values("EvaluateLowSampleCountPercentile")),
        code="ValidationError",
        message="EvaluateLowSampleCountPercentile is only for percentiles. Leave it out.",
        source=report("cloudwatch", "alarm-low-sample-percentile"),
    ),
    Rule(
        what="A list of auto scaling with a `ScalableDimension` but no resource id",
        calls="application-autoscaling:Describe(ScalableTargets|ScalingPolicies|ScheduledActions)",
        when=without("ScalableDimension", "ResourceId", "ResourceIds"),
        code="ValidationException",
        message="Scalable dimension cannot be provided without a resource ID. Give both or none.",
        source=f"{_SCALING}/API_DescribeScalingPolicies.html",
    ),
    Rule(
        what="A `ResourceLabel` in a scaling policy for readers",
        calls="application-autoscaling:PutScalingPolicy",
        when=where(
            bool,
            "TargetTrackingScalingPolicyConfiguration.PredefinedMetricSpecification.ResourceLabel",
        ),
        code="ValidationException",
        message="A ResourceLabel is only for a load balancer's metric. Leave it out.",
        source=f"{_SCALING}/API_PredefinedMetricSpecification.html",
    ),
    Rule(
        what="A workgroup's price-performance level other than 1, 25, 50, 75 or 100",
        calls="redshift-serverless:(Create|Update)Workgroup",
        when=outside({1, 25, 50, 75, 100}, "pricePerformanceTarget.level"),
        code="ValidationException",
        message="Invalid level: {}. It is 1, 25, 50, 75 or 100.",
        source=f"{DOCS}/redshift-serverless/latest/APIReference/API_PerformanceTarget.html",
    ),
)
