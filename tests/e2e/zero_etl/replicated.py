"""An integration and its database in the warehouse, made and queried with boto3."""

from __future__ import annotations

from contextlib import contextmanager
from itertools import count

from botocore.exceptions import ClientError

from tests.e2e.roles import await_new_life, settled
from tests.support.waiting import until

WORKGROUP = "tests"
_MARKS = count(1)


class StatementFailed(Exception):
    """The warehouse did not answer a statement. The message is its reason."""


class Warehouse:
    """A database of WORKGROUP."""

    def __init__(self, account, database):
        self.database = database
        self._data = account.client("redshift-data")

    def sql(self, statement, database=None):
        """The rows, as tuples of the Data API's values. Raises StatementFailed."""
        try:
            ran = self._data.execute_statement(
                WorkgroupName=WORKGROUP, Database=database or self.database, Sql=statement
            )
            ended = until(lambda: self._ended(ran["Id"]), f"the end of {statement!r}")
            if ended["Status"] != "FINISHED":
                raise StatementFailed(ended.get("Error", ended["Status"]))
            if not ended.get("HasResultSet"):
                return []
            pages = self._data.get_paginator("get_statement_result").paginate(Id=ran["Id"])
            return [tuple(map(_value, row)) for page in pages for row in page["Records"]]
        except ClientError as error:
            raise StatementFailed(str(error)) from error

    def attempt(self, statement, database=None):
        """`sql`, or None if it fails."""
        try:
            return self.sql(statement, database)
        except StatementFailed:
            return None

    def _ended(self, statement_id):
        found = self._data.describe_statement(Id=statement_id)
        return found if found["Status"] in ("FINISHED", "FAILED", "ABORTED") else None


class Replicated(Warehouse):
    """The warehouse's copy of a cluster's default database."""

    def __init__(self, account, source, arn, database):
        super().__init__(account, database)
        self.source, self.arn = source, arn
        self.id = arn.rpartition(":")[2]
        self.schema = "boreal" if source.config.engine == "mysql" else "public"

    def tables(self):
        """By name: the state and the reason of each table that is not deleted."""
        question = (
            "select table_name, table_state, reason from svv_integration_table_state"
            f" where integration_id = '{self.id}' and table_state <> 'Deleted'"
        )
        rows = until(lambda: self.attempt(question, "dev"), "the tables' states")
        return {name: (state, reason) for name, state, reason in rows if name != "marks"}

    def catch_up(self):
        """Wait until all that is committed by now has arrived, and no table is being copied."""
        mark = next(_MARKS)
        self.source.query("create table if not exists marks (id int primary key)")
        self.source.query(f"delete from marks where id = {mark}")
        self.source.query(f"insert into marks values ({mark})")
        question = f"select id from {self.schema}.marks where id = {mark}"
        until(lambda: self.attempt(question) == [(mark,)], "the warehouse to catch up")
        until(
            lambda: all(state in ("Synced", "Failed") for state, _ in self.tables().values()),
            "all tables to be copied",
        )


def _value(field):
    ((kind, value),) = field.items()
    return None if kind == "isNull" else value


def namespace_arn(account):
    """Of the namespace that the tests share. It is made if necessary, with WORKGROUP."""
    client = account.client("redshift-serverless")
    if WORKGROUP not in [each["workgroupName"] for each in client.list_workgroups()["workgroups"]]:
        client.create_namespace(namespaceName=WORKGROUP)
        client.create_workgroup(workgroupName=WORKGROUP, namespaceName=WORKGROUP)
    return client.get_namespace(namespaceName=WORKGROUP)["namespace"]["namespaceArn"]


@contextmanager
def replicated(account, source, name, **options):
    """An integration of cluster `source`, deleted afterwards. `options` are CreateIntegration's.

    Its database stays, so no two tests may use the same `name`.
    """
    rds = account.client("rds")
    (cluster,) = rds.describe_db_clusters(DBClusterIdentifier=source.config.name)["DBClusters"]
    arn = rds.create_integration(
        IntegrationName=name,
        SourceArn=cluster["DBClusterArn"],
        **{"TargetArn": namespace_arn(account), **options},
    )["IntegrationArn"]
    try:
        yield Replicated(account, source, arn, name.replace("-", "_"))
    finally:
        rds.delete_integration(IntegrationIdentifier=arn)


def emptied(source):
    """Return `source` once its integrations are gone, and its default database is empty."""
    until(lambda: not source.entry().spec.integrations, "the deletion of its integrations")
    if source.config.engine == "mysql":
        source.run("drop database boreal", "create database boreal")
    else:
        tables = "select format('%I', tablename) from pg_tables where schemaname = 'public'"
        if names := ", ".join(name for (name,) in source.query(tables)):
            source.query(f"drop table {names}")
    return source


def kill_writer(source):
    """Return once the killed instance is back, in either role."""
    name = source.writer_name()
    former = source.instance_status(name).incarnation
    source.boreal("kill", name)
    await_new_life(source, name, former)
    settled(source)
