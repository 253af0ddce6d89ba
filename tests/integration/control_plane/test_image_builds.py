"""Goal: an instance whose container image lacks its cluster's build gets no role on an older one,
or on one without PostGIS.

Method: a control plane in this process, and heartbeats that list the builds of an image.
"""

import pytest

from boreal.engines.downloads import image_versions
from boreal.engines.majors import DEFAULT, ORIGINAL, stored
from boreal.errors import BadUsage
from boreal.rpc.edge import calling
from boreal.rpc.generated import control_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from control_plane.runtime import Runtime
from control_plane.runtime.builds import BUNDLED
from control_plane.runtime.image_builds import ImageBuilds
from tests.support.control_plane.fleet import served
from tests.support.control_plane.members import Instance
from tests.support.waiting import TIMEOUT_S, until_async


@pytest.mark.parametrize(
    ("engine", "build", "bundled", "is_refused"),
    [
        ("postgres", "16.13", "16.14", False),
        ("postgres", "16.14", "16.13", True),
        ("postgres", "16.10+postgis", "16.14", True),
        ("mysql", "8.4.0", "8.4.2", False),
        ("mysql", "8.4.2", "8.4.0", True),
    ],
)
async def test_an_image_without_the_clusters_build(tmp_path, engine, build, bundled, is_refused):
    runtime = Runtime()
    runtime.builds = ImageBuilds(tmp_path / "engine")
    recorded = {"engine": engine, "version": build.partition("+")[0], "source": build}
    first = ClusterSpec(engine=engine, build=recorded, fleet_installation=BUNDLED)
    async with served(tmp_path, runtime, first=first) as (channel, _, _):
        stub = control_pb2_grpc.ControlStub(channel)

        async def assigned(*builds):
            request = Instance(stub, "db-1").request()
            request.engine, request.status.engine.version = engine, bundled
            request.builds.extend(builds)
            with calling("control", "ComputeHeartbeat"):
                return (await stub.ComputeHeartbeat(request, timeout=TIMEOUT_S)).build

        if not is_refused:
            assert await assigned(bundled) in {build, bundled}
            return
        with pytest.raises(BadUsage) as refusal:
            await assigned(bundled)
        assert f"ENGINE_VERSIONS={build}" in refusal.value.message
        assert await assigned(bundled, build) == build
        assert await assigned()  # its options chose a server, so it lists no builds


@pytest.mark.parametrize("major", [DEFAULT, ORIGINAL], ids=lambda each: each.number)
async def test_every_image_runs_the_default_major_and_16(tmp_path, major):
    runtime = Runtime()
    runtime.builds = ImageBuilds(tmp_path / "engine")
    first = ClusterSpec(engine="postgres", major=stored(major))
    async with served(tmp_path, runtime, first=first) as (channel, _, _):
        stub = control_pb2_grpc.ControlStub(channel)
        request = Instance(stub, "db-1").request()
        request.engine, request.status.engine.version = "postgres", ORIGINAL.bundled
        request.builds.extend((ORIGINAL.bundled, *image_versions("postgres")))

        async def is_assigned():
            return (await stub.ComputeHeartbeat(request, timeout=TIMEOUT_S)).build == major.bundled

        await until_async(is_assigned)
