"""The rules for DB clusters that have an internet access gateway instead of a VPC.

Boreal has one network, so the two options are only stored, and decide what is refused.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from aws_api.engines.interface import Engine
from aws_api.rds.context import Parameters, RdsContext
from aws_api.rds.master_user import AUTHENTICATION
from aws_api.rds.options import GATEWAY, IAM_AUTHENTICATION, IN_VPC
from aws_api.rds.resources import Cluster
from aws_api.refusals.access import NEEDS_VPC, NETWORK
from boreal.engines import POSTGRES

_OF_A_VPC: Final = ("DBSubnetGroupName", "VpcSecurityGroupIds", "GlobalClusterIdentifier")
_OF_A_PASSWORD: Final = ("MasterUserPassword", "ManageMasterUserPassword")


def check(
    context: RdsContext, engine: Engine, options: Mapping[str, Any], parameters: Parameters
) -> None:
    """Raise AwsError if AWS refuses the `parameters` that give a cluster these `options`."""
    if problem := _problem(engine, options, parameters):
        NETWORK.enforce(problem, like_aurora=context.like_aurora())


def check_change(
    context: RdsContext, cluster: Cluster, options: Mapping[str, Any], parameters: Parameters
) -> None:
    """Raise AwsError if AWS refuses the change. To leave its VPC, a cluster asks for IAM logins."""
    implied = {AUTHENTICATION: "password"} if cluster.options.get(IN_VPC, True) else {}
    check(context, cluster.engine, options, {**implied, **parameters})


def _problem(engine: Engine, options: Mapping[str, Any], parameters: Parameters) -> str:
    in_vpc = options.get(IN_VPC, True)
    if in_vpc == options.get(GATEWAY, False):
        return "Set one of EnableVPCNetworking and EnableInternetAccessGateway, and not the other."
    return "" if in_vpc else _problem_without_vpc(engine, options, parameters)


def _problem_without_vpc(engine: Engine, options: Mapping[str, Any], parameters: Parameters) -> str:
    if engine.catalog_name != POSTGRES:
        return "Only Aurora PostgreSQL has DB clusters without VPC networking."
    if not options.get(IAM_AUTHENTICATION):
        return "A DB cluster without VPC networking needs EnableIAMDatabaseAuthentication."
    if parameters.get(AUTHENTICATION) == "password":
        return "A DB cluster without VPC networking needs MasterUserAuthenticationType iam-db-auth."
    if given := [name for name in (*_OF_A_VPC, *_OF_A_PASSWORD) if parameters.get(name)]:
        return f"A DB cluster without VPC networking has no {given[0]}. Leave it out."
    return ""


def require_vpc(context: RdsContext, cluster: Cluster, feature: str) -> None:
    """Raise AwsError if the cluster has no VPC networking, which `feature` needs on AWS."""
    if not cluster.options.get(IN_VPC, True):
        NEEDS_VPC.enforce(
            f"{feature} needs VPC networking, which {cluster.name} lacks. Modify the DB cluster "
            "with EnableVPCNetworking true and EnableInternetAccessGateway false.",
            like_aurora=context.like_aurora(),
        )
