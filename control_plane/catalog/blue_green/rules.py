"""Which clusters can have a blue/green deployment, and what a switchover changes. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy

from boreal.client.blue_green import (
    is_active,
    pair_up,
    read_only_settings,
    writer_first,
)
from boreal.client.capacity import change_range, range_of
from boreal.engines import MYSQL
from boreal.errors import BadUsage
from boreal.model import aurora_versions
from boreal.model.identifiers import aurora_version_of, set_aurora_version
from boreal.rpc.generated.catalog_pb2 import (
    BlueGreen,
    ClusterSpec,
    Configuration,
    InstanceSpec,
    Origin,
)
from control_plane.catalog import exclusions
from control_plane.catalog.capacity import complete_capacity
from control_plane.catalog.exclusions import Operation
from control_plane.catalog.upgrades.version_switch import switch_version
from control_plane.cluster.durable_state import DurableState


def as_writable(
    green: ClusterSpec, settings: Mapping[str, str], of_blue: Mapping[str, str]
) -> dict[str, str]:
    """Return green's settings, with blue's values for those that make a cluster read-only."""
    names = read_only_settings(green)
    kept = {name: value for name, value in settings.items() if name not in names}
    return kept | {name: of_blue[name] for name in names if name in of_blue}


def check_deletable(green: ClusterSpec, durable: DurableState) -> None:
    """Raise BadUsage if the green cluster cannot be deleted together with its deployment."""
    if green.deletion_protection:
        raise BadUsage(f"{green.name} has deletion protection; turn that off first")
    if is_active(green):
        raise BadUsage(f"{green.name} has a deployment of its own; delete that first")
    exclusions.check(released(green), durable, Operation.DELETION)


def obstacle(spec: ClusterSpec, durable: DurableState) -> str:
    """Why the cluster cannot be switched over now; empty if it can."""
    found = exclusions.refusal(spec, durable, Operation.BLUE_GREEN, part_of=Operation.BLUE_GREEN)
    return f"{spec.name} cannot be switched over: {found.reason}" if found else ""


def check_new(blue: ClusterSpec, durable: DurableState) -> None:
    """Raise BadUsage or NotNow unless the cluster can get a deployment."""
    if not blue.instances:
        raise BadUsage(f"{blue.name} has no writer; a blue/green deployment needs one")
    if blue.blue_green.stage == BlueGreen.INVALID:
        raise BadUsage(f"{blue.name} has an invalid deployment; `boreal blue-green delete` ends it")
    exclusions.check(blue, durable, Operation.BLUE_GREEN)


def green_spec(asked: ClusterSpec, blue: ClusterSpec, writer: str) -> ClusterSpec:
    """Build the spec of the green cluster: a clone like blue, except where `asked` differs."""
    green = deepcopy(asked)
    green.origin.CopyFrom(Origin(source=blue.name, source_uid=blue.uid))
    green.pause_after_s, green.power = 0, ClusterSpec.RUNNING
    if blue.HasField("capacity") and not green.HasField("capacity"):
        green.capacity.CopyFrom(blue.capacity)
    for each in () if asked.instances else writer_first(blue, writer):
        green.instances.append(_shape(each))
        green.instances[-1].tier = each.tier
        green.instances[-1].settings.CopyFrom(each.settings)
    return green


def released(green: ClusterSpec) -> ClusterSpec:
    """Return a copy of green's spec that is no longer tied to its blue/green deployment."""
    spec = deepcopy(green)
    spec.green_of = ""
    return spec


def configuration_of(
    spec: ClusterSpec, writer: str, settings: Mapping[str, str], counterparts: Mapping[str, str]
) -> Configuration:
    """Return the version, settings and sizes that a switchover passes to the other cluster.

    Each instance gets the name of its counterpart in that cluster.
    """
    return Configuration(
        major=spec.major,
        aurora_version=_aurora_version(spec),
        build=spec.build if spec.HasField("build") else None,
        fleet_installation=spec.fleet_installation,
        settings=settings,
        capacity=spec.capacity if spec.HasField("capacity") else None,
        instances=[
            _shape(each, counterparts.get(each.name, "")) for each in writer_first(spec, writer)
        ],
    )


def _aurora_version(spec: ClusterSpec) -> str:
    return (aurora_version_of(spec) or aurora_versions.NEWEST) if spec.engine == MYSQL else ""


def exchanged(
    before: ClusterSpec,
    durable: DurableState,
    settings: Mapping[str, str],
    now_ms: int,
    *,
    in_image: bool,
) -> ClusterSpec:
    """Return the spec that a cluster has after it switches to the other cluster's volume.

    `settings` are its present ones. It keeps its instances. If it has more than the other cluster,
    the rest are configured like the other's last instance.
    """
    spec, incoming = deepcopy(before), before.incoming
    writer = durable.writer.instance if durable.writer else ""
    switch_version(spec, incoming, durable.volume_history, now_ms, in_image=in_image)
    if incoming.aurora_version not in {"", _aurora_version(spec)}:
        set_aurora_version(spec, incoming.aurora_version)
    capacity = incoming.capacity if incoming.HasField("capacity") else None
    if (wanted := range_of(ClusterSpec(capacity=capacity))) != range_of(spec):
        change_range(spec, wanted)
    counts = {each.name: each.restarts for each in before.instances}
    models = pair_up(writer_first(spec, writer), incoming.instances, {x: x for x in counts})
    for instance in writer_first(spec, writer) if incoming.instances else ():
        model = models.get(instance.name, incoming.instances[-1])
        resizes = model.HasField("size") and model.size != instance.size and not instance.external
        if resizes:
            instance.size.CopyFrom(model.size)
            instance.restarts = counts[instance.name] + 1
        instance.serverless = model.serverless
    complete_capacity(spec)
    if spec.green_of:
        spec.green_of = ""
    else:
        deployment = spec.blue_green
        deployment.stage, deployment.step = BlueGreen.EXCHANGING, "starting blue on green's state"
        deployment.former_volume_id = durable.volume or ""
        former = {**settings, **read_only_settings(spec)}
        deployment.former.CopyFrom(
            configuration_of(before, writer, former, deployment.counterparts)
        )
    return spec


def _shape(instance: InstanceSpec, name: str = "") -> InstanceSpec:
    size = instance.size if instance.HasField("size") else None
    return InstanceSpec(name=name, size=size, serverless=instance.serverless)
