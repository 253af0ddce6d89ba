"""Replicas that stay through the following steps: another region, and the warehouse."""

from boreal.engines import MYSQL
from tests.differential.fleets import CommandFailed, eventually
from tests.differential.scripts import DATABASE
from tests.e2e.zero_etl.replicated import WORKGROUP, namespace_arn


def switch_region(run):
    primary, rds = run.cluster, run.fleet.rds
    primary.leave_global_cluster()
    secondary = run.new_cluster(next(each for each in run.regions if each is not run.fleet))
    name = run.new_name()
    named = {"GlobalClusterIdentifier": name}
    if run.step.aws:
        rds.create_global_cluster(**named, SourceDBClusterIdentifier=primary.arn)
        secondary.aws("create_db_cluster", **named, Engine=primary.aws_engine)
        secondary.add_instance(run.new_name())
    else:
        primary.boreal("global create", name)
        secondary.boreal("global add", name, f"--readers={run.chance.randrange(3)}")
    run.statements()
    secondary.await_available()

    def settled_primary():
        (found,) = rds.describe_global_clusters(**named)["GlobalClusters"]
        writers = [x["DBClusterArn"] for x in found["GlobalClusterMembers"] if x["IsWriter"]]
        return found["Status"] == "available" and writers

    def has_moved():
        return eventually(settled_primary, "the global cluster") == [secondary.arn]

    def action():
        if has_moved():
            return secondary
        primary.await_available()
        if run.step.aws:
            rds.switchover_global_cluster(**named, TargetDbClusterIdentifier=secondary.arn)
        else:
            secondary.fleet.boreal("global switchover", name)
        if not has_moved():
            raise CommandFailed("the switchover was undone")
        return secondary

    run.attempt(action, lasts_s=3)


def integrate(run):
    cluster = run.cluster
    tables = "include: *.*" if run.engine == MYSQL else f"include: {DATABASE}.*.*"

    def action():
        cluster.delete_integration()
        cluster.await_available()
        name, target = run.new_name(), namespace_arn(run.fleet.account)
        if run.step.aws:
            run.fleet.rds.create_integration(
                IntegrationName=name,
                SourceArn=cluster.arn,
                TargetArn=target,
                DataFilter=tables,
                Tags=[{"Key": "boreal:allow-unencrypted", "Value": "true"}],
            )
        else:
            options = (f"--filter={tables}", f"--target={WORKGROUP}", "--allow-unencrypted")
            cluster.boreal("integration create", name, *options)

    run.attempt(action, lasts_s=5)
    run.statements()
