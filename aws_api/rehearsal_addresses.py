"""Gives a program under `boreal exec` its private endpoints, in descriptions and in secrets.

Only the answers to that program change. What is stored, and what others are told, stays the same.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from os.path import commonprefix
from typing import Any, Final

from aws_api.rds.context import RdsContext
from aws_api.rds.resources import Cluster
from aws_api.wire.server import Handler
from aws_api.wire.signature import Caller
from boreal.model.host_names import HostNames, cluster_label, instance_label
from boreal.model.loopback import Hosts
from boreal.model.rehearsal_mark import RehearsalMark, mark_in
from boreal.names import HOST

_OPERATIONS: Final = frozenset(
    {
        *("DescribeDBClusters", "DescribeDBInstances", "DescribeDBClusterEndpoints"),
        *("GetSecretValue", "BatchGetSecretValue"),
    }
)
_HOST_AND_PORT: Final = re.compile(r"(?<![\w.-])([\w.-]+):([0-9]{1,5})(?![0-9])")
_PORT_KEY: Final = re.compile(r"(?:^|[^A-Za-z]|[Dd][Bb]|PG)(?:port|PORT)$|Port$")


@dataclass(frozen=True, slots=True, kw_only=True)
class Redirection:
    """Replaces one cluster's addresses by those of its private endpoints. Pure."""

    identifier: str
    usual_port: int
    hosts: Mapping[tuple[str, int], str]
    """The private host for each of the cluster's usual hosts and ports."""
    names: Mapping[str, str]
    """The private host for each AWS-style name. One that an earlier program has stored has the
    port of that program's endpoints, so a name counts with any port.
    """
    port: int

    def apply(self, value: Any) -> Any:
        """Return a copy of an answer, or of a part of one, with the private addresses."""
        if isinstance(value, Mapping):
            return self._in_fields(value)
        if isinstance(value, list):
            return [self.apply(each) for each in value]
        return _HOST_AND_PORT.sub(self._in_url, value) if isinstance(value, str) else value

    def _host(self, host: object, port: int) -> str | None:
        return self.hosts.get((host, port), self.names.get(host)) if isinstance(host, str) else None

    def _in_url(self, found: re.Match[str]) -> str:
        host = self._host(found[1], int(found[2]))
        return f"{host}:{self.port}" if host else found[0]

    def _in_secret(self, text: str) -> str:
        try:
            stored = json.loads(text)
        except ValueError, RecursionError:
            return str(self.apply(text))
        return text if (changed := self.apply(stored)) == stored else json.dumps(changed)

    def _in_fields(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Replace hosts together with their ports, since other servers have 127.0.0.1 too."""
        ports = {
            key: int(value)
            for key, value in fields.items()
            if _PORT_KEY.search(key) and re.fullmatch("[0-9]{1,5}", str(value))
        }
        if "EndpointType" in fields and fields.get("DBClusterIdentifier") == self.identifier:
            host = self._host(fields.get("Endpoint"), self.usual_port)
            return {**fields, "Endpoint": host} if host else dict(fields)
        changed = {
            key: self._in_secret(value) if key == "SecretString" and value else self.apply(value)
            for key, value in fields.items()
        }
        for key, value in fields.items():
            if not (port_key := _port_key(key, ports)):
                break
            if isinstance(value, list):
                changed[key] = [self._host(x, ports[port_key]) or x for x in changed[key]]
            elif host := self._host(value, ports[port_key]):
                changed[key], changed[port_key] = host, type(fields[port_key])(self.port)
        return changed


def _port_key(key: str, ports: Mapping[str, int]) -> str:
    """The port's key that belongs to a host's key, as `db_port` to `db_host`; empty without any."""

    def likeness(port_key: str) -> tuple[int, int]:
        return len(commonprefix([port_key, key])), -len(port_key)  # noqa: RUF071 - no paths

    return max(ports, key=likeness, default="")


def redirection(cluster: Cluster, region: str, mark: RehearsalMark) -> Redirection:
    """The replacements for a program whose private endpoints of `cluster` have this mark."""
    spec, placement, aws = cluster.spec, cluster.state.placement, HostNames(region)
    loopback = Hosts(placement.loopback_network)
    name_of = {
        loopback.writer: aws.writer(cluster_label(spec)),
        loopback.reader: aws.reader(cluster_label(spec)),
        **{each.host: aws.custom(key) for key, each in spec.endpoints.items()},
        **{
            loopback.instances[each.name]: aws.instance(instance_label(spec, each))
            for each in spec.instances
            if each.name in loopback.instances
        },
    }
    private = {address: address if mark.addresses else name for address, name in name_of.items()}
    hosts = {(address, placement.port): host for address, host in private.items()}
    aliases = ("localhost",) if loopback.writer == HOST else ()
    for host in (loopback.writer, placement.writer_host, *aliases):
        hosts[host, placement.port] = private[loopback.writer]
        hosts[host, placement.reader_port] = private[loopback.reader]
    return Redirection(
        identifier=cluster.name,
        usual_port=placement.port,
        hosts=hosts,
        names={name: private[address] for address, name in name_of.items()},
        port=mark.port,
    )


async def redirected(
    context: RdsContext,
    handler: Handler,
    operation: str,
    parameters: dict[str, Any],
    caller: Caller,
) -> Mapping[str, Any]:
    """Call a service's handler, and give a marked caller the addresses of its private endpoints."""
    result = await handler(operation, parameters, caller)
    if operation not in _OPERATIONS or not (mark := mark_in(caller.user_agent)):
        return result
    entries = (await context.inventory()).entries.values()
    cluster = next((each for each in entries if each.spec.uid == mark.uid), None)
    if not isinstance(cluster, Cluster):
        return result
    return dict(redirection(cluster, context.region, mark).apply(result))
