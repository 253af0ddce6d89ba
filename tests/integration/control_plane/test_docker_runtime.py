"""Goal: the Docker runtime resizes, restarts and stops instances, and finishes interrupted work.

Method: the runtime calls a fake of Docker's Engine API on a Unix socket. A new runtime stands for a
restarted control plane. tests/deploy/compose runs it against Docker itself.
"""

import io
import itertools
import json
import math
import tarfile
from contextlib import suppress
from tempfile import TemporaryDirectory

import pytest
from aiohttp import web

from boreal.errors import BadUsage, NotNow
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from control_plane.runtime import docker, docker_api
from control_plane.runtime.docker import DockerRuntime

SIZE = {"cpus": 2, "memory_mib": 4096}
NETWORKS = ["boreal_az-a", "boreal_az-b", "boreal_az-c"]


class FakeDocker:
    """Keeps containers by name, and refuses all changes once `changes_left` are used up."""

    def __init__(self):
        self.containers = {}
        self.changes_left = math.inf
        self.taken_port = ""
        self._ids = map(str, itertools.count())

    def field(self, key):
        return {name: each[key] for name, each in self.containers.items()}

    async def handle(self, request):
        body, path = await request.read(), request.path.split("/")[1:]
        if request.method == "GET":
            return web.json_response(self._read(path, request.query))
        if self.changes_left == 0:
            raise web.HTTPServiceUnavailable
        self.changes_left -= 1
        return web.json_response(self._change(path, request.query, body))

    def _read(self, path, query):
        if path != ["containers", "json"]:
            return {"Image": "boreal", "Config": {}, "HostConfig": {}}
        labels = dict(each.split("=") for each in json.loads(query["filters"])["label"])
        return [x for x in self.containers.values() if labels.items() <= x["Labels"].items()]

    def _change(self, path, query, body):
        by_id = {each["Id"]: each for each in self.containers.values()}
        match path:
            case ["containers", "create"]:
                return self._create(query["name"], json.loads(body))
            case ["networks", network, "connect"]:
                by_id[json.loads(body)["Container"]]["networks"].append(network)
            case ["containers", container, "start"] if self._is_taken(by_id[container]):
                raise web.HTTPInternalServerError(text="port is already allocated")
            case ["containers", container, "start" | "stop" as verb]:
                by_id[container]["State"] = "running" if verb == "start" else "exited"
            case ["containers", container, "archive"]:
                with tarfile.open(fileobj=io.BytesIO(body)) as archive:
                    by_id[container]["size"] = json.load(archive.extractfile("size.json"))
            case ["containers", container]:
                del self.containers[by_id[container]["name"]]
            case _:
                raise web.HTTPNotFound
        return {}

    def _is_taken(self, container):
        return container["Labels"].get("boreal.port") == self.taken_port

    def _create(self, name, config):
        if name in self.containers:
            raise web.HTTPConflict
        networks = [config["HostConfig"]["NetworkMode"]]
        state = {"Id": next(self._ids), "State": "created", "name": name, "networks": networks}
        self.containers[name] = config | state
        return state


@pytest.fixture(autouse=True)
async def daemon(tmp_path, monkeypatch):
    settings = {"PROJECT": "boreal", "PREFIX": "", "WRITER_PORT": "5432", "READER_PORT": "5433"}
    for name, value in settings.items():
        monkeypatch.setenv(f"BOREAL_DOCKER_{name}", value)
    fake = FakeDocker()
    with TemporaryDirectory() as directory:  # tmp_path can be too long for a socket
        socket = f"{directory}/fake.sock"
        monkeypatch.setattr(docker_api, "_SOCKET", socket)
        monkeypatch.setattr(docker, "_HANDOVER_DIR", tmp_path)
        runner = web.ServerRunner(web.Server(fake.handle))
        await runner.setup()
        await web.UnixSite(runner, socket).start()
        yield fake
        await runner.cleanup()


def shop(**fields):
    instances = [{"name": name, "size": SIZE} for name in ("db-1", "db-2")]
    return ClusterSpec(name="shop", uid="u", engine="postgres", instances=instances, **fields)


async def start(runtime, spec):
    await runtime.adopt(spec)
    return await runtime.apply(spec, [each.name for each in spec.instances])


@pytest.mark.parametrize("encrypted", [False, True])
async def test_an_instance_is_told_its_encryption_and_its_addresses(daemon, encrypted):
    placement = await start(DockerRuntime(), shop(encrypted=encrypted))
    command = daemon.field("Cmd")["shop-db-1"]
    assert ("--encrypt" in command) == encrypted
    own = placement.instances["db-1"].host
    for host in (placement.writer_host, placement.reader_host, own, placement.custom_hosts[-1]):
        assert f"--known-as={host}:{placement.port}" in command


@pytest.mark.parametrize("restarted", [False, True])
@pytest.mark.parametrize(("taken", "served"), [("", 6100), ("6100", 6000)])
async def test_a_new_port_is_published_unless_it_is_taken(daemon, taken, served, restarted):
    runtime, before, spec = DockerRuntime(), shop(port=6000), shop(port=6100)
    await start(runtime, before)
    with pytest.raises(BadUsage, match="5432 is taken"):
        runtime.check(shop(port=5432), before)
    runtime.check(spec, before)
    daemon.taken_port = taken
    placement = await start(DockerRuntime() if restarted else runtime, spec)
    endpoints = daemon.containers["shop-endpoints"]
    bindings = endpoints["HostConfig"]["PortBindings"].values()
    assert {each["HostPort"] for (each,) in bindings} == {str(served)}
    assert (spec.port, placement.port, endpoints["State"]) == (served, served, "running")


async def test_with_one_address_the_readers_are_at_the_next_port(daemon, monkeypatch):
    monkeypatch.setenv("BOREAL_DOCKER_ADDRESSES", "one")
    runtime = DockerRuntime()
    placement = await start(runtime, shop(port=6000))
    assert daemon.containers["shop-endpoints"]["HostConfig"]["PortBindings"] == {
        "5432/tcp": [{"HostIp": "127.0.0.1", "HostPort": "6000"}],
        "5433/tcp": [{"HostIp": "127.0.0.1", "HostPort": "6001"}],
    }
    assert "--known-as=localhost:6001" in daemon.field("Cmd")["shop-db-1"]
    first = await runtime.apply(ClusterSpec(name="main", instances=[{"name": "db-1"}]), None)
    for each, ports in ((placement, (6000, 6001)), (first, (5432, 5433))):
        assert (each.writer_host, each.port, each.reader_port) == ("127.0.0.1", *ports)
        assert "127.0.16." not in str(each)


async def test_a_resize_keeps_the_container_and_a_restart_replaces_it(daemon):
    runtime, spec = DockerRuntime(), shop()
    await start(runtime, spec)
    before, larger = daemon.field("Id"), SIZE | {"memory_mib": 8192}
    spec.instances[1].size.memory_mib = 8192
    await start(runtime, spec)
    assert (daemon.field("Id"), daemon.containers["shop-db-2"]["size"]) == (before, larger)

    spec.instances[1].restarts = 1
    assert (await start(runtime, spec)).instances["db-2"].restarts == 1
    assert [name for name in before if daemon.field("Id")[name] != before[name]] == ["shop-db-2"]
    assert daemon.containers["shop-db-2"]["size"] == larger


async def test_a_stopped_cluster_keeps_only_its_endpoints(daemon):
    runtime, spec = DockerRuntime(), shop()
    await start(runtime, spec)
    spec.power = ClusterSpec.STOPPED
    stopped = (await runtime.apply(spec, [])).instances["db-1"]
    assert (stopped.started, stopped.host) == (False, "127.0.16.1")
    assert daemon.field("State") == {"shop-endpoints": "running"}
    spec.power = ClusterSpec.RUNNING
    assert (await start(runtime, spec)).instances["db-1"].started


async def test_the_first_cluster_gets_a_reader_and_can_be_stopped(daemon):
    runtime = DockerRuntime()
    spec = ClusterSpec(name="main", instances=[{"name": "db-1", "external": True}])
    reader = spec.instances.add(name=runtime.instance_names("main")[0])
    await start(runtime, spec)
    assert daemon.field("State") == {"main-db-4": "running"}
    reader.deleting = True
    await runtime.apply(spec, ["db-1"])
    assert not daemon.containers
    spec.power = ClusterSpec.STOPPED
    runtime.check(spec, spec)
    spec.name = "dev"
    with pytest.raises(BadUsage, match="did not start all its instances"):
        runtime.check(spec, spec)


async def test_creation_and_deletion_are_finished_after_an_interruption_at_each_call(daemon):
    names = ("shop-endpoints", "shop-db-1", "shop-db-2")

    async def interrupt_and_repeat(action, changes):
        """Returns whether the action was complete before the interruption."""
        daemon.changes_left = changes
        with suppress(NotNow):
            await action(DockerRuntime(), shop())
        unused, daemon.changes_left = daemon.changes_left, math.inf
        await action(DockerRuntime(), shop())
        return unused > 0

    for changes in itertools.count():
        created = await interrupt_and_repeat(start, changes)
        assert daemon.field("State") == dict.fromkeys(names, "running"), changes
        assert daemon.field("networks") == dict.fromkeys(names, NETWORKS), changes
        assert [daemon.containers[name]["size"] for name in names[1:]] == [SIZE] * 2, changes
        removed = await interrupt_and_repeat(DockerRuntime.remove, changes)
        assert not daemon.containers, changes
        if created and removed:
            break
