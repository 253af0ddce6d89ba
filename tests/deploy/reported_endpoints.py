"""Checks that the instance and custom endpoints which the AWS API reports lead where they should.

Every login verifies the server's name and uses an IAM token. For both engines and any deployment.
"""

import socket
import ssl
from contextlib import closing

import psycopg
import pymysql

from tests.support.waiting import TIMEOUT_S, until

_USER = "prober"
CREATE_USER = {
    "postgres": f"create role {_USER} login; grant rds_iam to {_USER}",
    "mysql": f"create user {_USER} identified with AWSAuthenticationPlugin as 'RDS'",
}
DROP_USER = f"drop user {_USER}"


class ReportedEndpoints:
    """A client of one cluster, in which `CREATE_USER` has run."""

    def __init__(self, rds, cluster, authority, dial=lambda host, port: (host, port)):
        """`dial` gives the address and port at which this machine reaches an endpoint."""
        self._rds, self._cluster, self._authority, self._dial = rds, cluster, str(authority), dial
        rds.modify_db_cluster(DBClusterIdentifier=cluster, EnableIAMDatabaseAuthentication=True)
        (self.described,) = rds.describe_db_clusters(DBClusterIdentifier=cluster)["DBClusters"]
        self._is_mysql = self.described["Engine"] == "aurora-mysql"

    def instances(self):
        """The name of the server at each instance's endpoint, by the instance's identifier."""
        filters = [{"Name": "db-cluster-id", "Values": [self._cluster]}]
        found = self._rds.describe_db_instances(Filters=filters)["DBInstances"]
        endpoints = {each["DBInstanceIdentifier"]: each["Endpoint"] for each in found}
        return {name: self.server_at(at["Address"], at["Port"]) for name, at in endpoints.items()}

    def check(self, *servers):
        """Check the endpoints of these instances, and that custom ones cut no session."""
        reached, port = self.instances(), self.described["Port"]
        assert [reached[name] for name in sorted(reached)] == list(servers)
        with closing(self._connect(self.described["Endpoint"], port)) as session:
            hosts = {name: self._create(name) for name in reached}
            assert {name: self.server_at(host, port) for name, host in hosts.items()} == reached
            for name in hosts:
                self._rds.delete_db_cluster_endpoint(DBClusterEndpointIdentifier=f"only-{name}")
            assert self._server_of(session) in servers

    def server_at(self, host, port):
        with closing(self._connect(host, port)) as session:
            return self._server_of(session)

    def _create(self, member):
        name = {"DBClusterEndpointIdentifier": f"only-{member}"}
        self._rds.create_db_cluster_endpoint(
            **name, DBClusterIdentifier=self._cluster, EndpointType="ANY", StaticMembers=[member]
        )

        def available():
            (found,) = self._rds.describe_db_cluster_endpoints(**name)["DBClusterEndpoints"]
            return found["Status"] == "available" and found["Endpoint"]

        return until(available, "the custom endpoint")

    def _server_of(self, session):
        name = "@@aurora_server_id" if self._is_mysql else "aurora_db_instance_identifier()"
        with session.cursor() as cursor:
            cursor.execute(f"select {name}")
            return cursor.fetchone()[0]

    def _connect(self, host, port):
        """Waits, because the endpoints follow the catalog and a reader replays the new user."""
        token = self._rds.generate_db_auth_token(host, port, _USER)
        address = self._dial(host, port)
        log_in = self._mysql if self._is_mysql else self._postgres
        seen = set()

        def connected():
            try:
                return log_in(address, host=host, user=_USER, password=token)
            except (psycopg.OperationalError, pymysql.OperationalError, ConnectionError) as error:
                if "certificate" in str(error):
                    raise
                if str(error) not in seen:  # for the report of a failed test
                    seen.add(str(error))
                    print(error)
                return None

        return until(connected, f"a login at {host}:{port}")

    def _postgres(self, address, **login):
        tls = {"sslmode": "verify-full", "sslrootcert": self._authority}
        return psycopg.connect(
            hostaddr=address[0], port=address[1], dbname="postgres", **tls, **login
        )

    def _mysql(self, address, **login):
        tls = ssl.create_default_context(cafile=self._authority)
        session = pymysql.Connection(ssl=tls, defer_connect=True, **login)
        session.connect(socket.create_connection(address, TIMEOUT_S))
        return session
