"""Handlers for blue/green deployments. The control plane carries them out.

There the two clusters exchange their data and keep their entries. So blue keeps its identifiers,
resource ids and secret, and only green is renamed at a switchover.
"""

from __future__ import annotations

import json
import secrets
from itertools import count
from typing import Any, Final

from aws_api import names, tags
from aws_api.rds import describe, instances, maintenance, options, provisioning
from aws_api.rds.attributes import Transition, fields_of, options_of, set_fields, set_options
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.filters import matches
from aws_api.rds.inventory import Inventory
from aws_api.rds.major_upgrade import OF_THE_VERSION, changes_major, postponed
from aws_api.rds.networking import require_vpc
from aws_api.rds.parameter_groups import (
    CLUSTER,
    INSTANCE,
    check_group,
    check_name_case,
    take_instance_group,
)
from aws_api.rds.refusals import require_runtime
from aws_api.rds.resources import AVAILABLE, DELETING, Cluster, Instance, key_of
from aws_api.rds.tagging import given_tags
from aws_api.wire.errors import AwsError
from boreal.client.blue_green import (
    DEFAULT_TIMEOUT_S,
    PROVISIONING,
    details_of,
    pair_up,
    status_of,
    writer_first,
)
from boreal.engines import MYSQL
from boreal.errors import BadUsage, NotNow
from boreal.model.identifiers import AWS_ATTRIBUTE
from boreal.rpc.generated.catalog_pb2 import BlueGreen, BlueGreenChange, ClusterSpec

ID: Final = "BlueGreenDeploymentIdentifier"
_NAME: Final = "BlueGreenDeploymentName"
_TARGETS: Final = {
    "TargetEngineVersion": "EngineVersion",
    "TargetDBClusterParameterGroupName": options.CLUSTER_GROUP,
}
_INSTANCE_TARGETS: Final = {
    "TargetDBInstanceClass": "DBInstanceClass",
    "TargetDBParameterGroupName": options.INSTANCE_GROUP,
}
_TIMEOUTS_S: Final = range(30, 3601)
_INVALID_STATE: Final = "InvalidBlueGreenDeploymentStateFault"
_IN_PROGRESS: Final = "SWITCHOVER_IN_PROGRESS"
_KEPT_OF_NAME: Final = 50
"""How much of an identifier is kept before a suffix is added, to stay within 63 characters."""


async def create(context: RdsContext, parameters: Parameters) -> Result:
    """Handle CreateBlueGreenDeployment: have the control plane make a green copy of a cluster."""
    options.accept(parameters, (), (_NAME, "Source", "Tags", *_TARGETS, *_INSTANCE_TARGETS))
    name = names.new_identifier(_NAME, parameters[_NAME])
    async with context.naming_lock:
        inventory = await context.inventory()
        require_runtime(inventory)
        blue = _source(inventory, parameters["Source"])
        context.check_status(blue, AVAILABLE)
        require_vpc(context, blue, "A blue/green deployment")
        if any(_stored(each)["name"] == name for each in _deployed(inventory)):
            message = f"A blue/green deployment named {name} already exists."
            raise AwsError("BlueGreenDeploymentAlreadyExistsFault", message)
        of_instances = {
            new: parameters[x] for x, new in _INSTANCE_TARGETS.items() if x in parameters
        }
        to = maintenance.build_for(inventory, blue, parameters.get("TargetEngineVersion", ""))
        green = _green_spec(context, inventory, blue, parameters, of_instances)
        if group := parameters.get("TargetDBClusterParameterGroupName"):
            await check_name_case(context, blue, group)
        asked = BlueGreenChange.Create(
            green=green,
            to=to,
            tags=given_tags(parameters),
            attributes={AWS_ATTRIBUTE: json.dumps({"name": name, "instances": of_instances})},
        )
        with provisioning.private_record(context, green, needs_group=True):
            blue = await _change(
                context, blue, BlueGreenChange(create=asked), "SourceClusterNotSupportedFault"
            )
    return {"BlueGreenDeployment": _describe(context, inventory, blue)}


def _source(inventory: Inventory, given: str) -> Cluster:
    if names.kind_of(given) != "cluster" or names.is_internal(names.plain(given)):
        message = "Source must be the ARN of an Aurora DB cluster."
        raise AwsError("SourceDatabaseNotSupportedFault", message)
    return inventory.cluster(given)


def _green_spec(
    context: RdsContext,
    inventory: Inventory,
    blue: Cluster,
    parameters: Parameters,
    of_instances: dict[str, str],
) -> ClusterSpec:
    """Build the spec of a deployment's green cluster.

    Green begins as a clone of blue, so the options of another major version are postponed.
    """
    given = {new: parameters[name] for name, new in _TARGETS.items() if name in parameters}
    family = provisioning.upgraded_family(blue, given)
    group = given.get(options.CLUSTER_GROUP) or blue.options.get(options.CLUSTER_GROUP)
    if group and names.plain(group) != blue.family.default_group:
        check_group(context, CLUSTER, group, family)
    at_once, later = dict(of_instances), {}
    if options.INSTANCE_GROUP in at_once:
        check_group(context, INSTANCE, at_once[options.INSTANCE_GROUP], family)
    if changes_major(blue, given.get("EngineVersion", blue.options["EngineVersion"])):
        given, later = {}, postponed(given, at_once.pop(options.INSTANCE_GROUP, None))
    if "DBInstanceClass" in at_once:
        instances.accept(context, blue, {"DBInstanceClass": at_once["DBInstanceClass"]})
    suffix = f"-green-{secrets.token_hex(3)}"
    spec = provisioning.cluster_spec(
        context,
        inventory,
        {"DBClusterIdentifier": _suffixed(blue.name, suffix)},
        {**blue.options, "DeletionProtection": False, options.AUTO_UPGRADE: False, **given},
        blue.engine,
        master_username=blue.master_username,
        database=blue.database,
        upgraded_options=later,
    )
    spec.tags.update(blue.spec.tags)
    for each in sorted(blue.instances, key=lambda each: each.spec.name != blue.state.writer):
        if each.status != DELETING:
            own = {**each.options, **at_once}
            spec.instances.append(
                instances.new_spec(_suffixed(each.name, suffix), blue.options, own)
            )
            take_instance_group(context, spec.instances[-1])
            set_fields(spec.instances[-1], transition=Transition("creating", 0))
    return spec


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeBlueGreenDeployments, for one deployment or all that match the filters."""
    inventory = await context.inventory()
    found = [inventory.deployment(parameters[ID])] if ID in parameters else _deployed(inventory)
    shown = [_describe(context, inventory, each) for each in found]
    return {"BlueGreenDeployments": [x for x in shown if matches(parameters, _filter_values(x))]}


def _filter_values(shown: Result) -> dict[str, str]:
    return {
        "blue-green-deployment-identifier": shown[ID],
        "blue-green-deployment-name": shown[_NAME],
        "source": names.plain(shown["Source"]),
        "target": names.plain(shown["Target"] or ""),
    }


async def switch_over(context: RdsContext, parameters: Parameters) -> Result:
    """Handle SwitchoverBlueGreenDeployment: ask the control plane to switch over to green."""
    timeout_s = parameters.get("SwitchoverTimeout", DEFAULT_TIMEOUT_S)
    if timeout_s not in _TIMEOUTS_S:
        message = f"SwitchoverTimeout is {_TIMEOUTS_S[0]} to {_TIMEOUTS_S[-1]} seconds."
        raise AwsError("InvalidParameterValue", message)
    inventory = await context.inventory()
    change = BlueGreenChange(switchover=BlueGreenChange.Switchover(timeout_s=timeout_s))
    blue = await _change(context, inventory.deployment(parameters[ID]), change, _INVALID_STATE)
    return {"BlueGreenDeployment": _describe(context, inventory, blue)}


async def delete(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DeleteBlueGreenDeployment, which with DeleteTarget also deletes the green cluster."""
    inventory = await context.inventory()
    blue = inventory.deployment(parameters[ID])
    shown = _describe(context, inventory, blue)
    if shown["Status"] == _IN_PROGRESS and blue.spec.blue_green.stage != BlueGreen.PREPARING:
        raise AwsError(_INVALID_STATE, "The switchover is in progress.")
    asked = BlueGreenChange.Delete(with_green=parameters.get("DeleteTarget", False))
    await _change(context, blue, BlueGreenChange(delete=asked), _INVALID_STATE)
    if _green_of(inventory, blue) is None and blue.spec.blue_green.green.attributes:
        context.deleted_keys.append(key_of(blue.spec.blue_green.green))
    deleted = {"Status": "DELETING", "DeleteTime": describe.at(context.clock())}
    return {"BlueGreenDeployment": shown | deleted}


async def _change(
    context: RdsContext, blue: Cluster, change: BlueGreenChange, code: str
) -> Cluster:
    change.name, change.id = blue.spec.name, blue.spec.blue_green.id
    try:
        blue.spec = (await context.control.catalog.change_blue_green(change)).spec
    except (BadUsage, NotNow) as error:
        if error.details or (isinstance(error, NotNow) and change.HasField("create")):
            raise  # such as a quota, which has a code of its own
        raise AwsError(code, error.message) from error
    return blue


async def exchange_options(context: RdsContext, blue: Cluster) -> None:
    """Finish a completed switchover: rename green, and exchange the version-specific options."""
    deployment = blue.spec.blue_green
    if deployment.stage != BlueGreen.COMPLETED or fields_of(blue.spec).switchover == deployment.id:
        return
    inventory = await context.inventory()
    green = _green_of(inventory, blue)
    if green and fields_of(green.spec).switchover != deployment.id:
        green = await _retire(context, inventory, green, blue)

    def change(spec: ClusterSpec) -> None:
        if fields_of(spec).switchover != deployment.id:
            set_options(spec, fields_of(green.spec).former_options if green else {})
            set_fields(spec, switchover=deployment.id, upgraded_options={})
            for each in spec.instances:
                set_options(each, _stored(blue)["instances"])

    await context.update(blue, change)


async def _retire(
    context: RdsContext, inventory: Inventory, green: Cluster, blue: Cluster
) -> Cluster:
    taken = {*inventory.clusters, *inventory.instances}
    own = [blue.name, *(each.name for each in blue.instances)]
    suffixes = (f"-old{number}" for number in count(1))
    suffix = next(x for x in suffixes if taken.isdisjoint(_suffixed(name, x) for name in own))
    # MySQL's servers start with their version, so the control plane has exchanged that.
    exchanged = [x for x in OF_THE_VERSION if x != "EngineVersion" or blue.spec.engine != MYSQL]

    def change(spec: ClusterSpec) -> None:
        stored = {**options_of(spec), **fields_of(spec).upgraded_options}
        set_fields(
            spec,
            name=_suffixed(blue.name, suffix),
            switchover=blue.spec.blue_green.id,
            former_options={name: stored.get(name) for name in exchanged},
            upgraded_options={},
        )
        set_options(spec, {name: options_of(blue.spec).get(name) for name in exchanged})
        models = {other.spec.name: own for own, other in _pairs(blue, green)}
        for instance in (each for each in spec.instances if each.name in models):
            model = models[instance.name]
            set_fields(instance, name=_suffixed(model.name, suffix))
            set_options(
                instance, {name: model.options.get(name) for name in _INSTANCE_TARGETS.values()}
            )

    return await context.update(green, change)


def _suffixed(name: str, suffix: str) -> str:
    return name[:_KEPT_OF_NAME].rstrip("-") + suffix


def _deployed(inventory: Inventory) -> list[Cluster]:
    return [each for each in inventory.listed_clusters if each.spec.HasField("blue_green")]


def _green_of(inventory: Inventory, blue: Cluster) -> Cluster | None:
    deployment = blue.spec.blue_green
    for each in inventory.clusters.values():
        if each.spec.green_of == deployment.id or each.spec.uid == deployment.green.uid:
            return each
    return None


def _stored(blue: Cluster) -> dict[str, Any]:
    """The AWS-only fields of the blue/green deployment whose source is `blue`.

    A deployment that the `boreal` command made is named after its cluster.
    """
    stored = json.loads(blue.spec.blue_green.attributes.get(AWS_ATTRIBUTE, "{}"))
    return {"name": blue.name, "instances": {}, **stored}


def _describe(context: RdsContext, inventory: Inventory, blue: Cluster) -> Result:
    """Describe a deployment as the API's BlueGreenDeployment structure.

    As on AWS, the source of a completed switchover is the cluster with the former state.
    """
    deployment, green = blue.spec.blue_green, _green_of(inventory, blue)
    status = status_of(deployment, blue.state.blue_green)
    is_completed = deployment.stage == BlueGreen.COMPLETED
    if is_completed and fields_of(blue.spec).switchover != deployment.id:
        status, is_completed = _IN_PROGRESS, False
    sources = [context.arn("cluster", blue.name)]
    targets = [context.arn("cluster", green.name)] if green else []
    for own, other in _pairs(blue, green) if green else ():
        sources.append(context.arn("db", own.name))
        targets.append(context.arn("db", other.name))
    if is_completed and green:
        sources, targets = targets, sources
    return {
        ID: deployment.id,
        _NAME: _stored(blue)["name"],
        "Source": sources[0],
        "Target": next(iter(targets), None),
        "SwitchoverDetails": [
            {"SourceMember": source, "TargetMember": target, "Status": status}
            for source, target in zip(sources, targets, strict=False)
        ],
        "Tasks": _tasks(deployment),
        "Status": status,
        "StatusDetails": "; ".join(details_of(deployment, blue.state.blue_green)) or None,
        "CreateTime": describe.at(deployment.created_unix_ms / 1000),
        "TagList": tags.listed(deployment.tags),
    }


def _pairs(blue: Cluster, green: Cluster) -> list[tuple[Instance, Instance]]:
    """Pair each instance of blue with its counterpart in green, if it has one."""
    own, others = (writer_first(each.spec, each.state.writer) for each in (blue, green))
    pairs = pair_up(own, others, blue.spec.blue_green.counterparts)
    by_name = {each.spec.name: each for each in green.instances}
    return [(x, by_name[pairs[x.spec.name].name]) for x in blue.instances if x.spec.name in pairs]


def _tasks(deployment: BlueGreen) -> list[Result]:
    """A deployment's `Tasks`, each with a status derived from the deployment's stage."""
    stages = {
        "CREATING_READ_REPLICA_OF_SOURCE": BlueGreen.CLONING,
        **({"DB_ENGINE_VERSION_UPGRADE": BlueGreen.UPGRADING} if deployment.target.version else {}),
        "CREATING_TOPOLOGY_OF_SOURCE": BlueGreen.SUBSCRIBING,
    }

    def status(stage: int) -> str:
        if deployment.stage not in PROVISIONING or deployment.stage > stage:
            return "COMPLETED"
        return "IN_PROGRESS" if deployment.stage == stage else "PENDING"

    if deployment.stage == BlueGreen.INVALID:
        return []
    return [{"Name": name, "Status": status(stage)} for name, stage in stages.items()]
