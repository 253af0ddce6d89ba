"""What boto3 needs to reach the AWS API of a throwaway cluster or clone."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from boreal.local import cluster
from boreal.local.aws import environment
from boreal.local.cluster import ClusterConfig
from boreal.names import DATABASES, FIRST, MASTER_USER, SERVICE_ENDPOINTS
from boreal.operations.aws import serve
from boreal.operations.program_environment import api_variables, overrides
from boreal.system.environment import AWS_PROFILES, Overrides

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
    """The ARN of the secret with the master user's name and password."""
    database: str = ""
    """The name of the test's own database, or of the cluster's default one."""
    _variables: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)

    @property
    def data_api_options(self) -> dict[str, str]:
        """The keyword arguments that the Data API's calls, such as `execute_statement`, share."""
        return {
            "resourceArn": self.cluster_arn,
            "secretArn": self.secret_arn,
            "database": self.database,
        }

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
        """The variables of `boreal aws-env`, for code that makes its own clients.

        Merged into an environment they cannot remove a variable, so they outrank it instead. Only a
        profile stays, since an empty one is an error. It does not outrank these endpoints.
        """
        return {
            name: value or (self.endpoint_url if name in SERVICE_ENDPOINTS else "")
            for name, value in overrides_of(self).items()
            if name not in AWS_PROFILES
        }


def overrides_of(api: AwsApi) -> Overrides:
    """The changes to this process's environment after which AWS's clients reach `api`."""
    own = environment(api.endpoint_url, api.access_key_id, api.secret_access_key, api.region)
    with overrides(api=api._variables or own) as changes:  # noqa: SLF001
        return changes


def start_api(config: ClusterConfig, secret_name: str = _SECRET) -> AwsApi:
    """Start the AWS API, enable the Data API, and store the password in a secret. Idempotent."""
    from boreal.client.aws import AwsClient, AwsRefusal  # loads botocore

    service = serve(cluster.load(config.fleet.directory))
    # A managed secret would replace the password, and so break the connection strings.
    login = json.dumps({"username": MASTER_USER, "password": config.password})
    with closing(AwsClient(service.environment(config.fleet.region))) as client:
        found = client.call("rds", "describe_db_clusters", DBClusterIdentifier=config.name or FIRST)
        (described,) = found["DBClusters"]
        if not described.get("HttpEndpointEnabled"):  # the AWS API has created the cluster
            client.call("rds", "enable_http_endpoint", ResourceArn=described["DBClusterArn"])
        try:
            secret = client.call(
                "secretsmanager", "create_secret", Name=secret_name, SecretString=login
            )
        except AwsRefusal as refusal:
            if refusal.aws_code != "ResourceExistsException":
                raise
            secret = client.call("secretsmanager", "describe_secret", SecretId=secret_name)
    return AwsApi(
        endpoint_url=client.url,
        access_key_id=service.access_key,
        secret_access_key=service.secret_key,
        region=client.region,
        cluster_arn=described["DBClusterArn"],
        secret_arn=secret["ARN"],
        database=DATABASES[config.engine],
        _variables=api_variables(config),
    )


def delete_secret(first: ClusterConfig, name: str) -> None:
    """Delete a secret of a running fleet for good, if it exists."""
    from boreal.client.aws import AwsClient

    with closing(AwsClient(serve(first).environment(first.fleet.region))) as client:
        client.call(
            "secretsmanager", "delete_secret", SecretId=name, ForceDeleteWithoutRecovery=True
        )
