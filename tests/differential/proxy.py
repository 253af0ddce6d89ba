"""A fleet's RDS Proxy with a small pool, and the secrets that it shares with the Data API."""

from __future__ import annotations

import json
import math
from contextlib import ExitStack

from boreal.engines import MYSQL
from boreal.local.ports import free_ports
from tests.differential.fleets import eventually
from tests.differential.scripts import ADMIN, GUEST, OWNER, PASSWORD, USER
from tests.differential.sessions import Server, reconnecting
from tests.differential.workload import PROXY_CONNECTIONS
from tests.support.proxies import SUBNETS, service_role

_BORROW_S = 60


class Proxy(ExitStack):
    """All that it has created is deleted when it is closed."""

    def __init__(self, fleet, engine, name):
        super().__init__()
        self._fleet, self._engine, self._name = fleet, engine, name
        self._target = self._percent = self.writer = self.reader = None
        self.secrets = {}

    def create(self):
        name, manager = self._name, self._fleet.client("secretsmanager")
        role = service_role(self._fleet.account, name, "secretsmanager:GetSecretValue")
        for number, user in enumerate((ADMIN, OWNER, USER, GUEST)):
            value = json.dumps({"username": user, "password": PASSWORD})
            arn = manager.create_secret(Name=f"{name}-{number}", SecretString=value)["ARN"]
            self.callback(manager.delete_secret, SecretId=arn, ForceDeleteWithoutRecovery=True)
            self.secrets[user] = arn
        port, common = 3306 if self._engine == MYSQL else 5432, {"VpcSubnetIds": SUBNETS}
        if self._fleet.is_local:
            (port,) = free_ports(1)
            common["Tags"] = [{"Key": "boreal:port", "Value": str(port)}]
        made = self._call(
            "create_db_proxy",
            EngineFamily="MYSQL" if self._engine == MYSQL else "POSTGRESQL",
            Auth=[{"SecretArn": arn} for arn in self.secrets.values()],
            RoleArn=self.enter_context(role),
            **common,
        )
        self.callback(self._call, "delete_db_proxy")
        made |= self._call(
            "create_db_proxy_endpoint", DBProxyEndpointName=name, TargetRole="READ_ONLY", **common
        )
        self.writer, self.reader = (
            Server(self._engine, *self._fleet.proxy_address(made[key]["Endpoint"], port))
            for key in ("DBProxy", "DBProxyEndpoint")
        )

    def _call(self, call, **parameters):
        return getattr(self._fleet.rds, call)(DBProxyName=self._name, **parameters)

    def attach(self, cluster, writer):
        """Lead to this cluster, with as few connections as a percentage allows."""
        if self._target != cluster.name:
            self.detach()
            self._call("register_db_proxy_targets", DBClusterIdentifiers=[cluster.name])
            self._target = cluster.name
        query = "select @@max_connections" if self._engine == MYSQL else "show max_connections"
        ((limit,),) = reconnecting(lambda: writer.rows(query))
        percent = math.ceil(100 * PROXY_CONNECTIONS / int(limit))
        if percent != self._percent:
            pool = {"MaxConnectionsPercent": percent, "MaxIdleConnectionsPercent": percent}
            self._call(
                "modify_db_proxy_target_group",
                TargetGroupName="default",
                ConnectionPoolConfig={**pool, "ConnectionBorrowTimeout": _BORROW_S},
            )
            self._percent = percent
        eventually(lambda: reconnecting(lambda: self.writer.admits(OWNER, PASSWORD)), "the proxy")

    def detach(self):
        if self._target and self._call("describe_db_proxy_targets")["Targets"]:
            self._call("deregister_db_proxy_targets", DBClusterIdentifiers=[self._target])
        self._target = None
