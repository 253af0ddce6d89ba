"""Clusters that the AWS API creates for the conformance cases, each when it is first needed."""

from __future__ import annotations

import psycopg

from boreal.client.mysql_connection import MysqlConnection
from tests.e2e import rds as calls
from tests.support import sql
from tests.support.aws_account import Account
from tests.support.waiting import TIMEOUT_S, until

MASTER, PASSWORD, DATABASE = "postgres", "conformance-1", "app"
MYSQL_MASTER = "admin"
VERSION_3, VERSION_84 = "8.0.mysql_aurora.3.08.2", "8.4.mysql_aurora.8.4.7"
INSTANCE_CLASS = "db.r6g.large"


class PostgresCluster:
    """An Aurora PostgreSQL cluster, as its master user reaches it."""

    def __init__(self, rds, name):
        self.rds = rds
        self.name = name
        self.described = calls.available(rds, name)
        self.major = int(self.described["EngineVersion"].split(".")[0])

    def connect(self, *, reader=False, **options):
        """An autocommit connection to the writer or reader endpoint. `options` are libpq's."""
        defaults = {
            "host": self.described["ReaderEndpoint" if reader else "Endpoint"],
            "port": self.described["Port"],
            "user": MASTER,
            "password": PASSWORD,
            "dbname": DATABASE,
            "sslmode": "require",
            "connect_timeout": 30,
        }
        return psycopg.connect(autocommit=True, **defaults | options)

    def query(self, statement, *, reader=False, **options):
        """`sql.query`, in a session of its own."""
        return sql.query(lambda: self.connect(reader=reader), statement, **options)

    def wait_for_reader(self):
        """Wait until the reader endpoint leads to a reader: without one, it leads to the writer."""
        in_recovery = "select pg_is_in_recovery()"
        until(
            lambda: self.query(in_recovery, reader=True, across_restarts=True) == [(True,)],
            f"a reader of {self.name}",
        )


class MysqlCluster:
    """An Aurora MySQL cluster, as its master user reaches it."""

    def __init__(self, rds, name):
        self.rds = rds
        self.name = name
        self.described = calls.available(rds, name)

    def connect(self, *, reader=False, **options):
        """An autocommit connection to the writer or reader endpoint. `options` are PyMySQL's."""
        defaults = {
            "host": self.described["ReaderEndpoint" if reader else "Endpoint"],
            "port": self.described["Port"],
            "user": MYSQL_MASTER,
            "password": PASSWORD,
            "database": DATABASE,
            "ssl": {"check_hostname": False},
            "autocommit": True,
            "read_timeout": TIMEOUT_S,
        }
        return MysqlConnection(**defaults | options)

    def query(self, statement, *, reader=False, **options):
        """`sql.query`, in a session of its own."""
        return sql.query(lambda: self.connect(reader=reader), statement, **options)

    def wait_for_reader(self):
        """Wait until the reader endpoint leads to a reader: without one, it leads to the writer."""
        is_reader = "select @@innodb_read_only"
        until(
            lambda: self.query(is_reader, reader=True, across_restarts=True) == [(1,)],
            f"a reader of {self.name}",
        )


class Clusters:
    """The clusters of one fleet, by name."""

    def __init__(self, fleet):
        self._fleet = fleet
        self._created = {}
        self.account = Account(fleet.boreal("aws-env"))
        self.rds = self.account.client("rds")

    def postgres(self, name, *, major, like_aurora=True, readers=0, **more):
        """The cluster of that name, created at the first call. `more` goes to CreateDBCluster."""
        engine = {"Engine": "aurora-postgresql", "EngineVersion": str(major)}
        parameters = engine | {"MasterUsername": MASTER} | more
        return self._cluster(PostgresCluster, name, like_aurora, readers, parameters)

    def mysql(self, name, *, like_aurora=True, version=VERSION_3, readers=0, **more):
        """As `postgres`, for Aurora MySQL. `version` is the EngineVersion."""
        engine = {"Engine": "aurora-mysql", "EngineVersion": version}
        parameters = engine | {"MasterUsername": MYSQL_MASTER} | more
        return self._cluster(MysqlCluster, name, like_aurora, readers, parameters)

    def _cluster(self, kind, name, like_aurora, readers, parameters):
        if name not in self._created:
            self._create(name, like_aurora, readers, parameters)
            cluster = self._created[name] = kind(self.rds, name)
            if readers:
                cluster.wait_for_reader()
        assert isinstance(self._created[name], kind), f"another test has taken the name {name}"
        return self._created[name]

    def _create(self, name, like_aurora, readers, parameters):
        self._fleet.boreal("aws-env", "--like-aurora" if like_aurora else "--no-like-aurora")
        self.rds.create_db_cluster(
            DBClusterIdentifier=name,
            MasterUserPassword=PASSWORD,
            DatabaseName=DATABASE,
            **parameters,
        )
        for number in range(1, readers + 2):
            self.rds.create_db_instance(
                DBInstanceIdentifier=f"{name}-{number}",
                DBClusterIdentifier=name,
                DBInstanceClass=INSTANCE_CLASS,
                Engine=parameters["Engine"],
            )
