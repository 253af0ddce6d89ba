"""A cluster as its user sees it."""

from __future__ import annotations

from dataclasses import dataclass
from urllib.parse import unquote, urlsplit

from boreal.engines import MYSQL, POSTGRES
from tests.differential.fleets import CommandFailed, Fleet, eventually
from tests.differential.sessions import Server
from tests.e2e import rds as calls

VERSION_3 = "8.0.mysql_aurora.3.08.2"
_FAILED = {"failed", "incompatible-restore", "migration-failed"}
_LOGICAL_REPLICATION = {
    POSTGRES: (
        *("rds.logical_replication=1", "aurora.enhanced_logical_replication=1"),
        *("aurora.logical_replication_backup=0", "aurora.logical_replication_globaldb=0"),
    ),
    MYSQL: (
        *("binlog_format=ROW", "binlog_row_metadata=FULL", "log_bin_trust_function_creators=1"),
        *("aurora_enhanced_binlog=1", "binlog_backup=0", "binlog_replication_globaldb=0"),
    ),
}


@dataclass(frozen=True)
class Cluster:
    fleet: Fleet
    name: str
    engine: str

    def boreal(self, verb, *arguments):
        return self.fleet.boreal(verb, *arguments, f"--cluster={self.name}")

    def json(self, verb):
        return self.fleet.json(verb, f"--cluster={self.name}")

    def aws(self, call, **parameters):
        """An RDS call that names this cluster."""
        return getattr(self.fleet.rds, call)(DBClusterIdentifier=self.name, **parameters)

    def described(self):
        return eventually(lambda: calls.described(self.fleet.rds, self.name), self.name)

    @property
    def arn(self):
        return self.described()["DBClusterArn"]

    @property
    def aws_engine(self):
        return "aurora-mysql" if self.engine == MYSQL else "aurora-postgresql"

    def version(self):
        return self.json("maintenance")["version"]

    def major(self):
        return int(self.version().partition(".")[0])

    def master_login(self):
        url = urlsplit(self.boreal("dsn").strip())
        return url.username, unquote(url.password)

    def members(self, *, writer):
        members = self.described()["DBClusterMembers"]
        return [x["DBInstanceIdentifier"] for x in members if x["IsClusterWriter"] == writer]

    def writer(self):
        found = self.described()
        return Server(self.engine, *self.fleet.address(found["Endpoint"], found["Port"]))

    def reader(self):
        """One reader's own endpoint. The reader endpoint may lead to the writer."""
        return instance_server(self.fleet, self.engine, self.members(writer=False)[-1])

    def add_instance(self, identifier):
        self.aws(
            "create_db_instance",
            DBInstanceIdentifier=identifier,
            DBInstanceClass="db.t4g.medium",
            Engine=self.aws_engine,
        )

    def await_available(self):
        """Wait until it and all its instances are. Raises CommandFailed."""

        def final_statuses():
            filters = [{"Name": "db-cluster-id", "Values": [self.name]}]
            instances = self.fleet.rds.describe_db_instances(Filters=filters)["DBInstances"]
            found = {self.described()["Status"], *(x["DBInstanceStatus"] for x in instances)}
            if found != {"available"} and not found & _FAILED:
                raise CommandFailed(found)
            return found

        if failed := eventually(final_statuses, f"{self.name} to be available") & _FAILED:
            raise CommandFailed(f"{self.name} is {failed}")

    def enable_data_api(self):
        """A cluster that the AWS API has created lacks it, as on AWS."""
        if not self.described()["HttpEndpointEnabled"]:
            self.fleet.rds.enable_http_endpoint(ResourceArn=self.arn)
            self.await_available()

    def enable_logical_replication(self):
        """Set the parameters that Aurora needs for an integration, and so for all replication."""
        self.reboot_with(*_LOGICAL_REPLICATION[self.engine])

    def reboot_with(self, *settings):
        self.boreal("settings", *settings)
        for instance in (*self.members(writer=False), *self.members(writer=True)):
            self.await_available()
            self.fleet.rds.reboot_db_instance(DBInstanceIdentifier=instance)
        self.await_available()

    def deployment(self):
        """Its blue/green deployment, if it has one. A run has at most one."""
        found = self.fleet.rds.describe_blue_green_deployments()["BlueGreenDeployments"]
        return found[0] if found else None

    def integration(self):
        found = self.fleet.rds.describe_integrations()["Integrations"]
        return next((each for each in found if each["SourceArn"] == self.arn), None)

    def delete_deployment(self):
        if self.deployment():
            self.boreal("blue-green delete")

    def delete_integration(self):
        if found := self.integration():
            self.fleet.boreal("integration drop", found["IntegrationName"], "--yes")

    def leave_global_cluster(self):
        for found in self.fleet.rds.describe_global_clusters()["GlobalClusters"]:
            name = found["GlobalClusterIdentifier"]
            for member in found["GlobalClusterMembers"]:
                if not member["IsWriter"]:
                    region = member["DBClusterArn"].split(":")[3]
                    self.fleet.boreal("global detach", name, f"--region={region}", "--yes")
            self.fleet.boreal("global delete", name)

    def release(self):
        """End all that would keep it from being deleted."""
        self.delete_deployment()
        self.delete_integration()
        self.leave_global_cluster()


def instance_server(fleet, engine, identifier):
    def available():
        (found,) = fleet.rds.describe_db_instances(DBInstanceIdentifier=identifier)["DBInstances"]
        return found["DBInstanceStatus"] == "available" and found["Endpoint"]

    endpoint = eventually(available, f"{identifier} to be available")
    return Server(engine, *fleet.address(endpoint["Address"], endpoint["Port"]))
