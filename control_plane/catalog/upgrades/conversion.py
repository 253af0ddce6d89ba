"""The control plane's part in a major upgrade: the writer's check, and the commit."""

from __future__ import annotations

from copy import deepcopy
from typing import Final, NamedTuple

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.engines import majors
from boreal.errors import BadUsage, BorealError, NotNow, Refused
from boreal.rpc.generated.catalog_pb2 import Configuration, Upgrade
from boreal.rpc.generated.compute_pb2 import CheckUpgradeRequest
from boreal.rpc.generated.control_pb2 import VolumeCreatedRequest
from boreal.types import InstanceName, VolumeId
from control_plane.catalog import exclusions
from control_plane.catalog.exclusions import Operation
from control_plane.catalog.status import is_created
from control_plane.catalog.store import Catalog, Entry, now_ms
from control_plane.catalog.upgrades import transitions
from control_plane.catalog.upgrades.version_switch import restarted, switch_version
from control_plane.cluster.event_recorder import EventRecorder
from control_plane.cluster.switchover import serving_writer
from control_plane.runtime.builds import BUNDLED, Builds

_CHECK_S: Final = 120.0
_MAX_WARNING_BYTES: Final = 3000
"""The size limit of a check's warning, which is stored in the spec."""


class Checked(NamedTuple):
    """The result of checking whether a cluster can be upgraded to a new engine build."""

    problem: str = ""
    """Why the upgrade would fail; empty if it may go on."""
    warning: str = ""
    """What the user has to do after the upgrade; empty if nothing."""


def obstacle(entry: Entry) -> str:
    """Why the cluster cannot get another major version, whatever its databases hold."""
    spec, durable = entry.spec, entry.service.state.current
    part_of = Operation.BLUE_GREEN if spec.green_of else None
    found = exclusions.refusal(spec, durable, Operation.MAJOR_UPGRADE, part_of=part_of)
    if found and not found.retryable:  # `check` waits for the end of a backtrack
        return found.reason
    if all(each.deleting for each in spec.instances):
        return "it has no instance, and its writer makes the new volume; add one first"
    return ""


async def check(entry: Entry) -> Checked:
    """Have the writer check its databases for a major upgrade.

    Raises NotNow if the result is not known.
    """
    if reason := obstacle(entry):
        return Checked(reason)
    coordinator = entry.service.coordinator
    view = coordinator.view()
    writer = serving_writer(view)
    if down := [node.name for node in view.storage if not node.alive]:
        return Checked(f"a new volume needs all of its storage nodes; start {', '.join(down)}")
    request = CheckUpgradeRequest(build=entry.spec.upgrade.target.source)
    try:
        async with entry.service.instances.writer_agent("CheckUpgrade") as stub:
            response = await stub.CheckUpgrade(request, timeout=stretched_s(_CHECK_S))
    except BadUsage as error:
        return Checked(error.message)
    except BorealError as error:
        raise NotNow(error.message) from error
    if serving_writer(coordinator.view()) != writer:
        raise NotNow("there was a failover")
    kept = response.warning.encode()[:_MAX_WARNING_BYTES].decode(errors="ignore")
    if kept != response.warning:
        kept += f"... The log of {writer.instance} names all of them"
    return Checked(warning=kept)


def commit(request: VolumeCreatedRequest, entry: Entry, catalog: Catalog, builds: Builds) -> None:
    """Complete a major upgrade's conversion: switch the cluster to the new volume and major
    version, in one commit.

    Raises Refused if the upgrade was given up, and NotNow until its snapshot has been taken.
    """
    before, state = entry.spec, entry.service.state
    volume, creation = VolumeId(request.volume.volume_id), state.current.creation
    if before.upgrade.stage != Upgrade.CONVERTING or not creation or creation.volume != volume:
        raise Refused(f"the upgrade that volume {volume} was made for has been given up")
    snapshot = catalog.find(before.upgrade.snapshot)
    if snapshot is None or not is_created(snapshot):
        raise NotNow(f"the snapshot {before.upgrade.snapshot} is still being taken")
    if snapshot.spec.origin.source_uid != before.uid:
        raise Refused(f"{before.upgrade.snapshot} is not a snapshot of {before.name}")
    spec, now, target = deepcopy(before), now_ms(), before.upgrade.target
    major = majors.stored(majors.of_version(target.version))
    version = Configuration(major=major, build=target, fleet_installation=BUNDLED)
    switch_version(spec, version, state.current.volume_history, now, in_image=builds.in_image)
    event = EventRecorder(now_ms).volume_created(volume, InstanceName(request.instance))
    entry.save_with(
        transitions.converted(spec).spec,
        lambda json: state.finish_creation(
            volume, request.system_identifier, event, now_ms=now, spec=json
        ),
    )
    entry.service.coordinator.retire_agents(restarted(spec, before))
    entry.service.coordinator.announce()
