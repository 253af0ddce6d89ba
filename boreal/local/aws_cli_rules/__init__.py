"""Endpoint rules that keep version 1 of AWS's CLI from calling AWS instead of Boreal.

For a few services, such as RDS in us-east-1, that CLI passes a fixed host of AWS to botocore, as if
it were `--endpoint-url`. No variable outranks that. botocore does read a service's endpoint rules
from $AWS_DATA_PATH, though, and the rules that are written here replace those hosts.

A shell can outlive its fleet's directory. This package therefore has rules for RDS, whose calls
carry passwords, that refuse the fixed host.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from boreal.system.files import make_directory, write_atomic

REFUSING: Final = Path(__file__).parent
"""The directory of the rules that apply once a fleet's own are deleted."""

_RDS: Final = ("rds.amazonaws.com",)
_FIXED_HOSTS: Final = {
    "rds/2014-10-31": _RDS,
    "docdb/2014-10-31": _RDS,
    "neptune/2014-10-31": _RDS,
    "sqs/2012-11-05": (
        *("queue.amazonaws.com", "{Region}.queue.amazonaws.com"),
        *("{Region}.queue.amazonaws.com.cn", "{Region}.queue.sc2s.sgov.gov"),
    ),
    "emr/2009-03-31": ("{Region}.elasticmapreduce.amazonaws.com",),
    "health/2016-08-04": (
        "health.us-east-1.amazonaws.com",
        "health.cn-northwest-1.amazonaws.com.cn",
    ),
}
"""The hosts in the CLI's `SSL_COMMON_NAMES`, by botocore's directory for the service's model."""
DOMAINS: Final = sorted(
    {host.removeprefix("{Region}.") for hosts in _FIXED_HOSTS.values() for host in hosts}
)
"""The fixed hosts, for $no_proxy: botocore chooses a proxy before it applies the rules."""

_FILE: Final = "endpoint-rule-set-1.sdk-extras.json"
_NO_ENDPOINT: Final = (
    "AWS_DATA_PATH has Boreal's endpoint rules, which need AWS_ENDPOINT_URL. To call AWS, use "
    "another shell"
)


def write(parent: Path, variables: Mapping[str, str]) -> Path:
    """Write the rules that lead to the endpoints in AWS's environment `variables`, and return their
    directory for $AWS_DATA_PATH.
    """
    directory = parent.absolute() / "aws-cli-rules"
    for model, hosts in _FIXED_HOSTS.items():
        service = model.partition("/")[0].upper()
        url = variables.get(f"AWS_ENDPOINT_URL_{service}", variables["AWS_ENDPOINT_URL"])
        path, text = directory / model / _FILE, json.dumps({"merge": {"rules": _rules(hosts, url)}})
        if not path.exists() or path.read_text() != text:
            make_directory(path.parent)
            write_atomic(path, text)
    return directory


def _rules(hosts: Sequence[str], url: str) -> list[dict[str, Any]]:
    """Rules that replace `hosts` by `url`, and keep any other endpoint."""
    endpoint = {"ref": "Endpoint"}
    is_set = {"fn": "isSet", "argv": [endpoint]}
    replacements = (
        ([is_set, {"fn": "stringEquals", "argv": [endpoint, f"https://{host}"]}], url)
        for host in hosts
    )
    return [
        *(
            {"type": "endpoint", "conditions": conditions, "endpoint": {"url": target}}
            for conditions, target in (*replacements, ([is_set], endpoint))
        ),
        {"type": "error", "conditions": [], "error": _NO_ENDPOINT},
    ]
