"""CloudFormation's resource types, as calls of Boreal's API. `TYPES` is the table of them."""

import json
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from api import Properties, call, wait

rds, iam, vault = (partial(call, service) for service in ("rds", "iam", "secretsmanager"))


def _unchangeable(name: str, old: Properties, new: Properties) -> None:
    raise ValueError(f"the adapter cannot change {', '.join(_changes(old, new))} of {name}")


@dataclass(frozen=True, kw_only=True)
class ResourceType:
    """The functions that create, update, delete and describe one CloudFormation resource type.

    Each takes the resource's physical id, except that `create` takes its name.
    """

    named_by: str = ""
    """The property in which a template can name the resource. It is not passed to the functions."""
    create: Callable[[str, Properties], str]
    """The function that creates the resource, and returns its physical id."""
    update: Callable[[str, Properties, Properties], object] = _unchangeable
    delete: Callable[[str, Properties], object]
    attributes: Callable[[str], Properties] = lambda _name: {}


def _changes(old: Properties, new: Properties) -> Properties:
    if removed := old.keys() - new.keys():
        raise ValueError(f"the adapter cannot reset {', '.join(removed)}; give it a value")
    return {name: value for name, value in new.items() if old.get(name) != value}


# --- RDS ---


def _cluster(name: str) -> Properties:
    return rds("DescribeDBClusters", DBClusterIdentifier=name)["DBClusters"][0]


def _cluster_attributes(name: str) -> Properties:
    cluster = _cluster(name)
    return {
        "DBClusterArn": cluster["DBClusterArn"],
        "DBClusterResourceId": cluster["DbClusterResourceId"],
        "Endpoint.Address": cluster["Endpoint"],
        "Endpoint.Port": str(cluster["Port"]),
        "ReadEndpoint.Address": cluster["ReaderEndpoint"],
        "MasterUserSecret.SecretArn": cluster.get("MasterUserSecret", {}).get("SecretArn", ""),
    }


def _instance_attributes(name: str) -> Properties:
    (instance,) = rds("DescribeDBInstances", DBInstanceIdentifier=name)["DBInstances"]
    endpoint = {f"Endpoint.{key}": str(value) for key, value in instance["Endpoint"].items()}
    return {"DBInstanceArn": instance["DBInstanceArn"], **endpoint}


def _database(noun: str, attributes: Callable[[str], Properties]) -> ResourceType:
    key, waiter = f"DB{noun}Identifier", f"db_{noun.lower()}"

    def change(verb: str, until: str, name: str, properties: Properties) -> str:
        rds(f"{verb}DB{noun}", **{key: name}, **properties)
        wait(f"{waiter}_{until}", **{key: name})
        return name

    def update(name: str, old: Properties, new: Properties) -> None:
        change("Modify", "available", name, {**_changes(old, new), "ApplyImmediately": True})

    return ResourceType(
        named_by=key,
        create=partial(change, "Create", "available"),
        update=update,
        delete=lambda name, _: change("Delete", "deleted", name, {"SkipFinalSnapshot": True}),
        attributes=attributes,
    )


def snapshot_cluster(name: str, _properties: Properties) -> None:
    """Take the snapshot of `DeletionPolicy: Snapshot`."""
    named = {"DBClusterSnapshotIdentifier": f"{name[:48]}-final-{secrets.token_hex(4)}"}
    rds("CreateDBClusterSnapshot", DBClusterIdentifier=name, **named)
    wait("db_cluster_snapshot_available", **named)


def _create_subnet_group(name: str, properties: Properties) -> str:
    rds("CreateDBSubnetGroup", DBSubnetGroupName=name, **properties)
    return name


def _parameter_group(noun: str) -> ResourceType:
    key = f"{noun}Name"

    def set_values(name: str, old: Properties, new: Properties) -> None:
        gone = [{"ParameterName": each} for each in old.keys() - new.keys()]
        listed = [{"ParameterName": x, "ParameterValue": value} for x, value in new.items()]
        for action, parameters in (("Reset", gone), ("Modify", listed)):
            for start in range(0, len(parameters), 20):  # RDS takes no more in one call
                rds(f"{action}{noun}", **{key: name}, Parameters=parameters[start : start + 20])

    def create(name: str, properties: Properties) -> str:
        values, family = properties.pop("Parameters", {}), properties.pop("Family")
        rds(f"Create{noun}", **{key: name}, DBParameterGroupFamily=family, **properties)
        set_values(name, {}, values)
        return name

    def update(name: str, old: Properties, new: Properties) -> None:
        values = old.pop("Parameters", {}), new.pop("Parameters", {})
        if old != new:
            _unchangeable(name, old, new)
        set_values(name, *values)

    return ResourceType(
        named_by=key,
        create=create,
        update=update,
        delete=lambda name, _: rds(f"Delete{noun}", **{key: name}),
    )


# --- Secrets Manager ---


def _create_secret(name: str, properties: Properties) -> str:
    if (rules := properties.pop("GenerateSecretString", None)) is not None:
        template, key = rules.pop("SecretStringTemplate", ""), rules.pop("GenerateStringKey", "")
        password = vault("GetRandomPassword", **rules)["RandomPassword"]
        properties["SecretString"] = {**json.loads(template), key: password} if key else password
    return vault("CreateSecret", Name=name, **properties)["ARN"]


def _attach_secret(_name: str, properties: Properties) -> str:
    secret, cluster = properties["SecretId"], _cluster(properties["TargetId"])
    value = json.loads(vault("GetSecretValue", SecretId=secret)["SecretString"]) | {
        "engine": "mysql" if "mysql" in cluster["Engine"] else "postgres",
        "host": cluster["Endpoint"],
        "port": cluster["Port"],
        "dbname": cluster.get("DatabaseName"),
        "dbClusterIdentifier": cluster["DBClusterIdentifier"],
    }
    return vault("PutSecretValue", SecretId=secret, SecretString=value)["ARN"]


# --- IAM ---


def _create_role(name: str, properties: Properties) -> str:
    managed, inline = properties.pop("ManagedPolicyArns", ()), properties.pop("Policies", ())
    # The emulator stands in for Lambda, and assumes the role with the account's root key.
    for statement in properties["AssumeRolePolicyDocument"]["Statement"]:
        if statement["Principal"] == {"Service": "lambda.amazonaws.com"}:
            statement["Principal"]["AWS"] = call("sts", "GetCallerIdentity")["Account"]
    iam("CreateRole", RoleName=name, **properties)
    for arn in managed:
        iam("AttachRolePolicy", RoleName=name, PolicyArn=arn)
    for policy in inline:
        iam("PutRolePolicy", RoleName=name, **policy)
    return name


def _delete_role(name: str, properties: Properties) -> None:
    for arn in properties.get("ManagedPolicyArns", ()):
        iam("DetachRolePolicy", RoleName=name, PolicyArn=arn)
    for policy in properties.get("Policies", ()):
        iam("DeleteRolePolicy", RoleName=name, PolicyName=policy["PolicyName"])
    iam("DeleteRole", RoleName=name)


def _put_policy(name: str, properties: Properties) -> str:
    for role in properties.pop("Roles"):
        iam("PutRolePolicy", RoleName=role, PolicyName=name, **properties)
    return name


def _delete_policy(name: str, properties: Properties) -> None:
    for role in properties["Roles"]:
        iam("DeleteRolePolicy", RoleName=role, PolicyName=name)


def _update_policy(name: str, old: Properties, new: Properties) -> None:
    _delete_policy(name, {"Roles": {*old["Roles"]} - {*new["Roles"]}})
    _put_policy(name, new)


TYPES = {
    "AWS::RDS::DBCluster": _database("Cluster", _cluster_attributes),
    "AWS::RDS::DBInstance": _database("Instance", _instance_attributes),
    "AWS::RDS::DBClusterParameterGroup": _parameter_group("DBClusterParameterGroup"),
    "AWS::RDS::DBParameterGroup": _parameter_group("DBParameterGroup"),
    "AWS::RDS::DBSubnetGroup": ResourceType(
        named_by="DBSubnetGroupName",
        create=_create_subnet_group,
        delete=lambda name, _: rds("DeleteDBSubnetGroup", DBSubnetGroupName=name),
    ),
    "AWS::SecretsManager::Secret": ResourceType(
        named_by="Name",
        create=_create_secret,
        delete=lambda arn, _: vault("DeleteSecret", SecretId=arn, ForceDeleteWithoutRecovery=True),
        attributes=lambda arn: {"Id": arn},
    ),
    "AWS::SecretsManager::SecretTargetAttachment": ResourceType(
        create=_attach_secret, delete=lambda _arn, _: None
    ),
    "AWS::IAM::Role": ResourceType(
        named_by="RoleName",
        create=_create_role,
        delete=_delete_role,
        attributes=lambda name: {"Arn": iam("GetRole", RoleName=name)["Role"]["Arn"]},
    ),
    "AWS::IAM::Policy": ResourceType(
        named_by="PolicyName", create=_put_policy, update=_update_policy, delete=_delete_policy
    ),
}
