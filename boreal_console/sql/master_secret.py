"""Finds the managed secret that holds a cluster's master password.

A clone or a restored cluster has no secret of its own. It has the password that its source had at
the time of the copy.
"""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from dataclasses import dataclass

from boreal.client.aws import AwsClient
from boreal.model.identifiers import identifier_of
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal_console.fleet import Fleet, described


@dataclass(frozen=True, slots=True, kw_only=True)
class MasterSecret:
    """A version of a secret in Secrets Manager."""

    arn: str
    former_version: str = ""
    """The version's id; empty for the current version."""


async def find(fleet: Fleet, cluster: str) -> MasterSecret | None:
    """Find the secret of a cluster, or of its nearest ancestor with one. Raises BorealError."""
    ancestry = list(fleet.ancestry(cluster))
    return await fleet.with_aws(lambda client: _find(client, ancestry))


def _find(client: AwsClient, ancestry: Sequence[ClusterSpec]) -> MasterSecret | None:
    copied_s = math.inf
    for spec in ancestry:
        found = {} if spec.snapshot else described(client, identifier_of(spec))
        if arn := found.get("MasterUserSecret", {}).get("SecretArn"):
            version = "" if copied_s == math.inf else _version_at(client, arn, copied_s)
            return MasterSecret(arn=arn, former_version=version)
        copied_s = min(copied_s, spec.origin.unix_us / 1e6 or spec.created_unix_ms / 1e3)
    return None


def _version_at(client: AwsClient, arn: str, unix_s: float) -> str:
    """The id of the version that a secret had at a time; empty if that is the current one."""
    listed = client.call(
        "secretsmanager", "list_secret_version_ids", SecretId=arn, IncludeDeprecated=True
    )["Versions"]
    earlier = [
        each
        for each in listed
        if each["CreatedDate"].timestamp() <= unix_s and each.get("VersionStages") != ["AWSPENDING"]
    ]
    version = max(earlier, key=lambda each: each["CreatedDate"], default=None)
    if version is None or "AWSCURRENT" in version.get("VersionStages", ()):
        return ""
    return str(version["VersionId"])


async def credentials(fleet: Fleet, secret: MasterSecret) -> tuple[str, str]:
    """Fetch the user and the password in a secret. Raises BorealError."""
    version = {"VersionId": secret.former_version} if secret.former_version else {}
    stored = await fleet.aws("secretsmanager", "get_secret_value", SecretId=secret.arn, **version)
    value = json.loads(stored["SecretString"])
    return value["username"], value["password"]
