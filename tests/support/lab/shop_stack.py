"""An infrastructure tool and an application for rehearsals on a cluster of the AWS API.

    python shop_stack.py create ENGINE INSTANCES    the cluster `shop`, without waiting for it
    python shop_stack.py store                      its address and login, in the secret `shop`
    python shop_stack.py proxy ENGINE PORT          a proxy with that secret
    python shop_stack.py serve PORT SOURCE          stores the id in each request's path

SOURCE is `secret` or `url`. Each session of the server sets a variable, which pins it at a proxy.
"""

import json
import os
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import quote

import botocore.session

from lab.sessions import SqlError, connect

USER, PASSWORD, DATABASE = "keeper", "pass#word%1", "orders"
_TIMEOUT_S = 10


def _client(service):
    return botocore.session.Session().create_client(service)


def create(engine, instances):
    rds, common = _client("rds"), {"DBClusterIdentifier": "shop", "Engine": f"aurora-{engine}"}
    rds.create_db_cluster(
        **common, MasterUsername=USER, MasterUserPassword=PASSWORD, DatabaseName=DATABASE
    )
    for number in range(int(instances)):
        rds.create_db_instance(
            **common, DBInstanceIdentifier=f"shop-{number}", DBInstanceClass="db.t4g.medium"
        )


def store():
    (found,) = _client("rds").describe_db_clusters(DBClusterIdentifier="shop")["DBClusters"]
    value = {"username": USER, "password": PASSWORD, "host": found["Endpoint"]}
    value |= {"port": found["Port"], "engine": found["Engine"].removeprefix("aurora-")}
    _client("secretsmanager").create_secret(Name="shop", SecretString=json.dumps(value))


def _policy(**statement):
    return json.dumps({"Version": "2012-10-17", "Statement": {"Effect": "Allow", **statement}})


def proxy(engine, port):
    iam, rds = _client("iam"), _client("rds")
    trust = _policy(Action="sts:AssumeRole", Principal={"Service": "rds.amazonaws.com"})
    role = iam.create_role(RoleName="shop", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    reads = _policy(Action="secretsmanager:GetSecretValue", Resource="*")
    iam.put_role_policy(RoleName="shop", PolicyName="reads", PolicyDocument=reads)
    rds.create_db_proxy(
        DBProxyName="front",
        EngineFamily=engine.upper(),
        RoleArn=role,
        Auth=[{"SecretArn": _client("secretsmanager").describe_secret(SecretId="shop")["ARN"]}],
        VpcSubnetIds=["a", "b"],
        Tags=[{"Key": "boreal:port", "Value": port}],
    )
    rds.register_db_proxy_targets(DBProxyName="front", DBClusterIdentifiers=["shop"])


def _url_of_secret():
    found = json.loads(_client("secretsmanager").get_secret_value(SecretId="shop")["SecretString"])
    login = f"{found['username']}:{quote(found['password'])}"
    return f"{found['engine']}://{login}@{found['host']}:{found['port']}/{DATABASE}"


def serve(port, source):
    url = _url_of_secret() if source == "secret" else os.environ["DATABASE_URL"]
    print("connecting to", url, "with", PASSWORD, flush=True)
    pinning = "set @shop = 'private'" if url.startswith("mysql") else "set shop.key = 'private'"

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            status = 204
            try:
                with closing(connect(url, _TIMEOUT_S)) as session:
                    session.deadline_s = time.monotonic() + _TIMEOUT_S
                    session.run(pinning)
                    session.run(f"insert into orders values ({int(self.path[1:])})")
            except SqlError as error:
                print("error:", error, flush=True)
                status = 500
            self.send_response(status)
            self.end_headers()

    HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    {x.__name__: x for x in (create, store, proxy, serve)}[sys.argv[1]](*sys.argv[2:])
