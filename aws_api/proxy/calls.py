"""The calls for proxies and their endpoints."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from aws_api.proxy import model, targets
from aws_api.proxy.model import DEFAULT, DbProxy, DbProxyEndpoint, DbProxyTargetGroup
from aws_api.proxy.supervisor import Supervisor
from aws_api.rds.context import Handler, Parameters, RdsContext, Result
from aws_api.rds.describe import VPC, at
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError
from boreal.model.proxy_addresses import PORT_TAG

MAX_PROXIES: Final = 20
MAX_ENDPOINTS: Final = 20
"""The most endpoints of one proxy, besides its default one. Like MAX_PROXIES, it is AWS's quota."""
_DEFAULTS: Final[Mapping[str, Any]] = {
    "DefaultAuthScheme": "NONE",
    "Auth": [],
    "VpcSecurityGroupIds": [],
    "RequireTLS": False,
    "IdleClientTimeout": 1800,
    "DebugLogging": False,
    "EndpointNetworkType": "IPV4",
    "TargetConnectionNetworkType": "IPV4",
}
_METHODS: Final = {
    "POSTGRESQL": ("POSTGRES_SCRAM_SHA_256", "POSTGRES_MD5"),
    "MYSQL": ("MYSQL_CACHING_SHA2_PASSWORD", "MYSQL_NATIVE_PASSWORD"),
}
"""The valid values of ClientPasswordAuthType by EngineFamily, the default first."""
_NETWORK: Final = ("VpcSubnetIds", "VpcSecurityGroupIds", "EndpointNetworkType")
_IDLE_TIMEOUTS_S: Final = range(1, 28_801)
_PORTS: Final = range(1024, 65_536)


def _invalid(message: str) -> AwsError:
    return AwsError("InvalidParameterValue", message)


# --- proxies -------------------------------------------------------------------------------------


async def _create(supervisor: Supervisor, context: RdsContext, parameters: Parameters) -> Result:
    records, now = context.records, context.clock()
    given = {name: value for name, value in parameters.items() if name != "Tags"}
    options = _checked(supervisor, context, {**_DEFAULTS, **given}, own_id="")
    if records.count(DbProxy) >= MAX_PROXIES:
        raise AwsError("DBProxyQuotaExceededFault", f"There can be {MAX_PROXIES} proxies.")
    times: dict[str, Any] = {"created_at": now, "updated_at": now}
    proxy = DbProxy(name=model.new_id("prx"), options=options, tags=given_tags(parameters), **times)
    first = {"DBProxyEndpointName": DEFAULT, "TargetRole": model.READ_WRITE}
    endpoint = _new_endpoint(context, proxy, first, tags={})
    with records.transaction():
        records.put(proxy)
        records.put(endpoint)
        records.put(DbProxyTargetGroup(name=model.new_id("prx-tg"), proxy=proxy.name, **times))
    return {"DBProxy": _shown(supervisor, context, proxy)}


def _checked(
    supervisor: Supervisor, context: RdsContext, options: Parameters, own_id: str
) -> dict[str, Any]:
    """Validate a proxy's options, and return them with their defaults. Raises AwsError."""
    family, title = options["EngineFamily"], model.new_title("DBProxyName", options["DBProxyName"])
    if family not in _METHODS:
        raise _invalid(f"Boreal has proxies for {' and '.join(_METHODS)}.")
    if any(each.title == title and each.name != own_id for each in context.records.every(DbProxy)):
        raise AwsError("DBProxyAlreadyExistsFault", f"The DBProxy '{title}' already exists.")
    if options["IdleClientTimeout"] not in _IDLE_TIMEOUTS_S:
        raise _invalid("IdleClientTimeout must be between 1 and 28800 seconds.")
    _check_network(options)
    auth = [_checked_auth(family, each) for each in options["Auth"]]
    by_default = options["DefaultAuthScheme"] == "IAM_AUTH"
    if not (auth or by_default):
        raise _invalid("Give Auth a secret, or set DefaultAuthScheme to IAM_AUTH.")
    uses_tokens = by_default or any(each.get("IAMAuth") == "REQUIRED" for each in auth)
    if (uses_tokens or options["RequireTLS"]) and not supervisor.tls_directory():
        raise _invalid("This fleet runs without TLS, which RequireTLS and IAM logins need.")
    return {**options, "DBProxyName": title, "Auth": auth}


def _checked_auth(family: str, given: Parameters) -> dict[str, Any]:
    """Validate one member of a proxy's `Auth`, and add the default ClientPasswordAuthType.

    AuthScheme and IAMAuth get no default: Terraform would plan to remove it on every run.
    """
    methods = _METHODS[family]
    auth = {"ClientPasswordAuthType": methods[0], **given}
    if ":secretsmanager:" not in auth.get("SecretArn", ""):
        raise _invalid("Each member of Auth needs the SecretArn of a secret in Secrets Manager.")
    if auth.get("IAMAuth") == "ENABLED":
        raise _invalid("IAMAuth is REQUIRED or DISABLED. ENABLED is only for SQL Server.")
    if auth["ClientPasswordAuthType"] not in methods:
        raise _invalid(f"The ClientPasswordAuthType for {family} is {' or '.join(methods)}.")
    return auth


def _check_network(options: Parameters) -> None:
    if not options["VpcSubnetIds"]:
        raise AwsError("InvalidSubnet", "Name at least one subnet. Any name is accepted.")
    for name in ("EndpointNetworkType", "TargetConnectionNetworkType"):
        if options.get(name, "IPV4") != "IPV4":
            raise _invalid(f"Boreal's proxies have only the {name} IPV4.")


async def _modify(supervisor: Supervisor, context: RdsContext, parameters: Parameters) -> Result:
    proxy = model.find_proxy(context.records, parameters["DBProxyName"])
    renamed = {"NewDBProxyName": "DBProxyName", "SecurityGroups": "VpcSecurityGroupIds"}
    given = {name: value for name, value in parameters.items() if name not in renamed}
    given |= {new: parameters[name] for name, new in renamed.items() if name in parameters}
    options = _checked(supervisor, context, {**proxy.options, **given}, proxy.name)
    proxy = replace(proxy, options=options, updated_at=context.clock())
    context.records.put(proxy)
    return {"DBProxy": _shown(supervisor, context, proxy)}


async def _describe(supervisor: Supervisor, context: RdsContext, parameters: Parameters) -> Result:
    proxies = _named_proxies(context, parameters)
    return {"DBProxies": [_shown(supervisor, context, each) for each in proxies]}


def _named_proxies(context: RdsContext, parameters: Parameters) -> list[DbProxy]:
    if "DBProxyName" in parameters:
        return [model.find_proxy(context.records, parameters["DBProxyName"])]
    return sorted(context.records.every(DbProxy), key=lambda each: each.title)


async def _delete(supervisor: Supervisor, context: RdsContext, parameters: Parameters) -> Result:
    records = context.records
    proxy = model.find_proxy(records, parameters["DBProxyName"])
    shown = _shown(supervisor, context, proxy)
    with records.transaction():
        for each in (*model.endpoints_of(records, proxy), model.group_of(records, proxy), proxy):
            records.drop(each)
    context.changed.set()  # its target may pause again
    return {"DBProxy": {**shown, "Status": "deleting"}}


def _shown(supervisor: Supervisor, context: RdsContext, proxy: DbProxy) -> Result:
    first = model.endpoints_of(context.records, proxy)[0]
    return {
        **proxy.options,
        "DBProxyArn": context.arn("db-proxy", proxy.name),
        "Status": _status(supervisor, proxy, first),
        "VpcId": VPC,
        "Endpoint": first.host,
        "CreatedDate": at(proxy.created_at),
        "UpdatedDate": at(proxy.updated_at),
    }


def _status(supervisor: Supervisor, proxy: DbProxy, endpoint: DbProxyEndpoint) -> str:
    report = supervisor.report_of(proxy)
    for each in report.listeners if report else ():
        if each.id == endpoint.name:
            return "incompatible-network" if each.error else "available"
    return "creating"


# --- endpoints -----------------------------------------------------------------------------------


def _new_endpoint(
    context: RdsContext, proxy: DbProxy, options: Parameters, tags: Mapping[str, str]
) -> DbProxyEndpoint:
    chosen = tags.get(PORT_TAG, proxy.tags.get(PORT_TAG))
    if chosen is not None and not (chosen.isdecimal() and int(chosen) in _PORTS):
        raise _invalid(f"The tag {PORT_TAG} is a port from {_PORTS[0]} to {_PORTS[-1]}.")
    taken = [each.address for each in context.records.every(DbProxyEndpoint)]
    address = context.deployment.proxy_network.allocate(
        int(chosen or proxy.engine.port), taken, is_chosen=chosen is not None
    )
    return DbProxyEndpoint(
        name=model.new_id("prx-endpoint"),
        proxy=proxy.name,
        options=options,
        tags=tags,
        created_at=context.clock(),
        updated_at=context.clock(),
        **address._asdict(),
    )


def _free_endpoint_title(context: RdsContext, given: str, own_id: str = "") -> str:
    title = model.new_title("DBProxyEndpointName", given)
    others = [each for each in context.records.every(DbProxyEndpoint) if each.name != own_id]
    if any(each.title == title for each in others):
        message = f"The DBProxyEndpoint '{title}' already exists."
        raise AwsError("DBProxyEndpointAlreadyExistsFault", message)
    return title


async def _create_endpoint(
    supervisor: Supervisor, context: RdsContext, parameters: Parameters
) -> Result:
    proxy = model.find_proxy(context.records, parameters["DBProxyName"])
    _check_network(parameters)
    if len(model.endpoints_of(context.records, proxy)) > MAX_ENDPOINTS:
        message = f"A proxy can have {MAX_ENDPOINTS} endpoints besides its default one."
        raise AwsError("DBProxyEndpointQuotaExceededFault", message)
    options = {
        "DBProxyEndpointName": _free_endpoint_title(context, parameters["DBProxyEndpointName"]),
        "TargetRole": parameters.get("TargetRole", model.READ_WRITE),
        **{name: parameters[name] for name in _NETWORK if name in parameters},
    }
    endpoint = _new_endpoint(context, proxy, options, given_tags(parameters))
    context.records.put(endpoint)
    return {"DBProxyEndpoint": _shown_endpoint(supervisor, context, endpoint)}


async def _modify_endpoint(
    supervisor: Supervisor, context: RdsContext, parameters: Parameters
) -> Result:
    endpoint = model.find_endpoint(context.records, parameters["DBProxyEndpointName"])
    title = parameters.get("NewDBProxyEndpointName", endpoint.title)
    options = {
        **endpoint.options,
        **{name: parameters[name] for name in _NETWORK if name in parameters},
        "DBProxyEndpointName": _free_endpoint_title(context, title, endpoint.name),
    }
    endpoint = replace(endpoint, options=options, updated_at=context.clock())
    context.records.put(endpoint)
    return {"DBProxyEndpoint": _shown_endpoint(supervisor, context, endpoint)}


async def _describe_endpoints(
    supervisor: Supervisor, context: RdsContext, parameters: Parameters
) -> Result:
    proxies, given = _named_proxies(context, parameters), parameters.get("DBProxyEndpointName")
    found = [each for proxy in proxies for each in model.endpoints_of(context.records, proxy)]
    if given and not (found := [each for each in found if each.title == given.lower()]):
        raise AwsError("DBProxyEndpointNotFoundFault", f"DBProxyEndpoint '{given}' not found.")
    return {"DBProxyEndpoints": [_shown_endpoint(supervisor, context, each) for each in found]}


async def _delete_endpoint(
    supervisor: Supervisor, context: RdsContext, parameters: Parameters
) -> Result:
    endpoint = model.find_endpoint(context.records, parameters["DBProxyEndpointName"])
    shown = _shown_endpoint(supervisor, context, endpoint)
    context.records.drop(endpoint)
    return {"DBProxyEndpoint": {**shown, "Status": "deleting"}}


def _shown_endpoint(
    supervisor: Supervisor, context: RdsContext, endpoint: DbProxyEndpoint
) -> Result:
    (proxy,) = (each for each in context.records.every(DbProxy) if each.name == endpoint.proxy)
    return {
        **{name: proxy.options[name] for name in _NETWORK},
        **endpoint.options,
        "DBProxyEndpointArn": context.arn("db-proxy-endpoint", endpoint.name),
        "DBProxyName": proxy.title,
        "Status": _status(supervisor, proxy, endpoint),
        "VpcId": VPC,
        "Endpoint": endpoint.host,
        "CreatedDate": at(endpoint.created_at),
        "IsDefault": endpoint.title == DEFAULT,
    }


CALLS: Final = {
    "CreateDBProxy": _create,
    "DescribeDBProxies": _describe,
    "ModifyDBProxy": _modify,
    "DeleteDBProxy": _delete,
    "CreateDBProxyEndpoint": _create_endpoint,
    "DescribeDBProxyEndpoints": _describe_endpoints,
    "ModifyDBProxyEndpoint": _modify_endpoint,
    "DeleteDBProxyEndpoint": _delete_endpoint,
    "RegisterDBProxyTargets": targets.register,
    "DescribeDBProxyTargets": targets.describe_all,
    "DeregisterDBProxyTargets": targets.deregister,
    "DescribeDBProxyTargetGroups": targets.describe_groups,
    "ModifyDBProxyTargetGroup": targets.modify_group,
}


def handlers(supervisor: Supervisor) -> dict[str, Handler]:
    """The handlers of RDS Proxy's operations by name, bound to the supervisor.

    `rds.service.handle` dispatches to them.
    """
    return {name: partial(call, supervisor) for name, call in CALLS.items()}
