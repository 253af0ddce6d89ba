"""What boto3 needs to reach the AWS API of a throwaway cluster."""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from boreal.local.aws import environment
from boreal.local.cluster import ClusterConfig
from boreal.names import FIRST, MASTER_USER
from boreal.operations.aws import serve

_SECRET: Final = "boreal-testing"  # noqa: S105 - its name


@dataclass(frozen=True, slots=True, kw_only=True)
class AwsApi:
    """The address and the root key of a cluster's AWS API, and the ARNs for its Data API."""

    endpoint_url: str
    access_key_id: str
    secret_access_key: str = field(repr=False)
    region: str
    cluster_arn: str
    secret_arn: str
    """The secret with the master user's name and password."""

    @property
    def client_options(self) -> dict[str, str]:
        """The keyword arguments of `boto3.client` and `boto3.resource`."""
        return {
            "endpoint_url": self.endpoint_url,
            "aws_access_key_id": self.access_key_id,
            "aws_secret_access_key": self.secret_access_key,
            "region_name": self.region,
        }

    @property
    def environment(self) -> dict[str, str]:
        """The variables of `boreal aws-env`, for code that makes its own clients."""
        return environment(
            self.endpoint_url, self.access_key_id, self.secret_access_key, self.region
        )


def start_api(config: ClusterConfig) -> AwsApi:
    """Start the fleet's AWS API, and store the master password in a secret. Idempotent."""
    from boreal.client.aws import AwsClient, AwsRefusal  # loads botocore

    service = serve(config)
    # A managed secret would replace the password, and so break the connection strings.
    login = json.dumps({"username": MASTER_USER, "password": config.password})
    with closing(AwsClient(service.environment(config.fleet.region))) as client:
        (cluster,) = client.call("rds", "describe_db_clusters", DBClusterIdentifier=FIRST)[
            "DBClusters"
        ]
        try:
            secret = client.call(
                "secretsmanager", "create_secret", Name=_SECRET, SecretString=login
            )
        except AwsRefusal as refusal:
            if refusal.aws_code != "ResourceExistsException":
                raise
            secret = client.call("secretsmanager", "describe_secret", SecretId=_SECRET)
    return AwsApi(
        endpoint_url=client.url,
        access_key_id=service.access_key,
        secret_access_key=service.secret_key,
        region=client.region,
        cluster_arn=cluster["DBClusterArn"],
        secret_arn=secret["ARN"],
    )
