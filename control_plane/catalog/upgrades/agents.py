"""Upgrades in containers, where agents switch builds themselves (`compute_node.build_switch`)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from boreal.engines import majors
from boreal.engines.versions import POSTGIS, release_of, version_of
from boreal.errors import BadUsage, NotNow
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, EngineBuild, InstanceSpec, Placement
from boreal.rpc.generated.control_pb2 import ComputeHeartbeatRequest
from control_plane.catalog.plan import Observed
from control_plane.catalog.status import running_versions
from control_plane.catalog.store import Entry
from control_plane.runtime.builds import has_major_of


def assigned_build(entry: Entry, request: ComputeHeartbeatRequest) -> str:
    """Return the engine build that the response to a heartbeat tells the agent to run."""
    name = request.status.instance
    instance = _instance(entry.spec, name)
    placed = (entry.placement or Placement()).instances.get(name)
    is_replaced = placed and placed.restarts != instance.restarts and request.HasField("known")
    if is_replaced and _runs_major(entry.spec, request):
        return ""  # the runtime is replacing this agent, so its server need not restart twice
    return instance.build or entry.spec.build.source


def _instance(spec: ClusterSpec, name: str) -> InstanceSpec:
    return next((each for each in spec.instances if each.name == name), InstanceSpec())


def check_build(entry: Entry, request: ComputeHeartbeatRequest, *, in_image: bool) -> None:
    """Raise BadUsage for an agent that cannot run its build or a newer minor version of it.

    An agent whose container image lacks the build runs the bundled one, which has no PostGIS.
    An agent whose options chose a server lists no builds, and needs only the right major.
    """
    spec, version = entry.spec, request.status.engine.version
    build = _instance(spec, request.status.instance).build or spec.build.source
    is_missing = in_image and spec.build.version and request.builds and build not in request.builds
    if is_missing and (
        build.endswith(POSTGIS) or release_of(request.builds[0]) < release_of(build)
    ):
        raise BadUsage(
            f"the cluster {spec.name} runs {build}, which this instance's container image lacks. "
            f"Deploy one from `make image ENGINE_VERSIONS={build}`, or start the instance with "
            f"--{spec.engine} {build}. `boreal upgrade` then changes the version"
        )
    if _runs_major(spec, request):
        return
    started_here = (each.name for each in spec.instances if not each.external)
    if spec.former_majors and not in_image and request.status.instance in started_here:
        raise NotNow(f"this instance is about to be restarted on {spec.build.version}")
    if not (in_image and spec.build.source in request.builds):
        own = majors.numbered(spec.major)
        raise BadUsage(
            f"the cluster {spec.name} runs PostgreSQL {own.number}, and this instance has "
            f"{version[:80]}; start it with --postgres {own.bundled}, or from an image with it"
        )


def _runs_major(spec: ClusterSpec, request: ComputeHeartbeatRequest) -> bool:
    version = request.status.engine.version
    return not version or has_major_of(spec, EngineBuild(engine=spec.engine, version=version))


def as_reported(entry: Entry, seen: Observed) -> Observed:
    """Return the instances' observed state `seen`, corrected for an upgrade by the engine versions
    that their heartbeats report.

    An instance counts as serving only on its assigned build. An external one that is down is not
    waited for, because it gets that build when it returns.
    """
    spec, versions = entry.spec, running_versions(entry)
    external = {each.name for each in spec.instances if each.external}
    alive = external.intersection(entry.service.instances.maybe_alive())
    assigned = {each.name: version_of(each.build or spec.build.source) for each in spec.instances}
    return replace(
        seen,
        started=seen.started | alive,
        suspended=seen.suspended | (external - alive),
        serving=frozenset(x for x in seen.serving if versions.get(x) == assigned.get(x)),
    )


def image_mismatch(entry: Entry, builds: Sequence[EngineBuild]) -> str:
    """Why an instance that is alive could not switch between `builds`; empty if all can."""
    needed = {each.source for each in builds if each.engine == entry.spec.engine}
    for name, available in sorted(entry.service.instances.available_builds().items()):
        if missing := needed.difference(available):
            return (
                f"{name} cannot switch to {', '.join(sorted(missing))}. Restart it with the "
                f"control plane's container image, and without --{entry.spec.engine}"
            )
    return ""
