"""The Docker runtime: instances are containers beside those of deploy/docker-compose.yml.

An instance is a copy of the compose file's `db-1`, and each further cluster has a copy of its
`endpoints`. The compose file's own instances stay external. Containers hold no data, so a stop
deletes the container. Their labels are the runtime's only record, apart from `ClusterSpec.port`.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage
from boreal.model.instance_size import Size, write_size
from boreal.names import ENDPOINTS, FIRST, INSTANCE_NAMES, MAX_QUOTA
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec, Placement
from control_plane.runtime import docker_api
from control_plane.runtime.compose import ComposeStack, published_placement
from control_plane.runtime.docker_api import Json, PortTaken

# As in the compose file and the image.
_COMPOSE_INSTANCES: Final = 3
_DATA_DIR: Final = "/var/lib/boreal/data"
_HANDOVER_DIR: Final = Path("/var/lib/boreal/handover")

_PORT_OFFSET: Final = 10
"""How far above the first cluster's port those of further clusters begin."""
_LAST_PORT: Final = 65_535


@dataclass(frozen=True, slots=True, kw_only=True)
class _Container:
    """One of the runtime's containers."""

    id: str
    state: str
    labels: Mapping[str, str]
    ports: Collection[int] = ()
    """The container's ports that are published while it runs."""

    @property
    def started(self) -> bool:
        """Whether the container has been started and has not exited.

        One in state `created` does not count: a killed control plane may have left it half
        configured.
        """
        return self.state in {"running", "restarting", "paused"}

    @property
    def restarts(self) -> int:
        return int(self.labels["boreal.restarts"])

    def is_suspended(self, instance: InstanceSpec) -> bool:
        """Whether `docker kill` or `docker stop` ended the container. It stays down until a
        restart.
        """
        return self.state == "exited" and self.restarts == instance.restarts


class DockerRuntime(ComposeStack):
    """Runs instances and endpoints as Docker containers.

    Invariant: no two containers run one instance, because Docker's names are unique.
    """

    name = "docker"

    def __init__(self) -> None:
        super().__init__()
        self._sizes: dict[str, Size] = {}
        """The instance size that each container was last given, by container id."""
        self._choosing_port = asyncio.Lock()

    def instance_names(self, cluster: str) -> Sequence[str]:
        """Return the names that the cluster's instances can have.

        The compose file's names are left out, even while those containers are down.
        """
        return INSTANCE_NAMES[_COMPOSE_INSTANCES:] if cluster == FIRST else INSTANCE_NAMES

    def check(self, spec: ClusterSpec, before: ClusterSpec | None) -> None:
        """Raise BadUsage for a port in use, or for stopping a cluster with external instances."""
        external = spec.name != FIRST and any(each.external for each in spec.instances)
        if external and (spec.power != ClusterSpec.RUNNING or spec.pause_after_s):
            raise BadUsage(
                f"{spec.name} cannot be stopped or paused, because the control plane did not start "
                "all its instances. Use `docker stop`, or a clone of it"
            )
        if (before is None or spec.port != before.port) and spec.port in self._ports.values():
            raise _port_taken(spec.port)

    async def adopt(self, spec: ClusterSpec) -> None:
        """Record a new cluster's port, so that it keeps it across `make compose-down`. Publish a
        changed port, or go back to the former one if it is taken.
        """
        if spec.name == FIRST:
            return
        if spec.port:
            if self._ports.get(spec.name) != spec.port:
                spec.port = self._ports[spec.name] = await self._move_endpoints(spec)
            return
        async with self._choosing_port:
            spec.port = self._ports[spec.name] = await self._choose_port(spec)

    async def apply(self, spec: ClusterSpec, run: Collection[str] | None) -> Placement:
        """Start the endpoints and exactly the instances in `run`; return once that is done."""
        found = await self._containers(spec)
        serves = ENDPOINTS in found and found[ENDPOINTS].started
        if spec.name != FIRST and not spec.deleting and not serves:
            try:
                await self._start_endpoints(spec, spec.port, found.get(ENDPOINTS))
            except PortTaken:
                raise _port_taken(spec.port) from None
        if run is not None:
            await self._stop_instances(spec, run, found)
            instances = {each.name: each for each in spec.instances if not each.external}
            for name in run:
                if name in instances and not spec.deleting:
                    await self._run_instance(spec, instances[name], found.get(name))
            found = await self._containers(spec)
        return self._placement(spec, found)

    async def remove(self, spec: ClusterSpec) -> None:
        """Delete the cluster's containers and handover sockets."""
        for container in (await self._containers(spec)).values():
            await self._remove(container)
        shutil.rmtree(_handover_dir(spec), ignore_errors=True)
        self._ports.pop(spec.name, None)

    async def _containers(self, spec: ClusterSpec) -> dict[str, _Container]:
        """Return the cluster's containers, by process name.

        Containers of an earlier cluster of the same name are deleted.
        """
        found = {}
        labels = {"boreal.project": self._project, "boreal.cluster": spec.name}
        for each in await docker_api.containers(labels):
            container = _Container(
                id=each["Id"],
                state=each["State"],
                labels=each["Labels"],
                ports={port["PrivatePort"] for port in each.get("Ports") or ()},
            )
            if container.labels["boreal.uid"] == spec.uid:
                found[container.labels["boreal.name"]] = container
            else:
                await self._remove(container)
        return found

    def _placement(self, spec: ClusterSpec, found: Mapping[str, _Container]) -> Placement:
        if spec.name == FIRST:
            placement = self._first_placement(spec)
        else:
            bindings = self._bindings(spec.port)
            placement = published_placement(spec, self._name(spec, ENDPOINTS), bindings)
        for each in spec.instances:
            if container := found.get(each.name):
                placed = placement.instances[each.name]
                placed.started, placed.restarts = container.started, container.restarts
                placed.suspended = container.is_suspended(each)
        return placement

    # --- endpoints -------------------------------------------------------------------------------

    async def _choose_port(self, spec: ClusterSpec) -> int:
        """Start the endpoints at the first free port: only Docker can see the host's ports."""
        existing = (await self._containers(spec)).get(ENDPOINTS)
        if existing and existing.started:
            return int(existing.labels["boreal.port"])
        if existing:
            await self._remove(existing)
        lowest = self._ports[FIRST] + _PORT_OFFSET
        for port in range(lowest, min(lowest + 2 * MAX_QUOTA, _LAST_PORT + 1)):
            if port not in self._ports.values():
                with suppress(PortTaken):
                    await self._start_endpoints(spec, port, None)
                    return port
        raise BadUsage(f"no port from {lowest} on is free; choose one with --port")

    async def _move_endpoints(self, spec: ClusterSpec) -> int:
        """Replace an endpoints container that has another port than the spec's, and return the
        port that the cluster has then. `apply` starts the former one again if the new one is taken.
        """
        existing = (await self._containers(spec)).get(ENDPOINTS)
        former = int(existing.labels["boreal.port"]) if existing else self._ports.get(spec.name)
        if former and former != spec.port:
            try:
                await self._start_endpoints(spec, spec.port, existing)
            except PortTaken:
                return former
        return spec.port

    async def _start_endpoints(self, spec: ClusterSpec, port: int, old: _Container | None) -> None:
        if old:
            await self._remove(old)
        published = {
            f"{inside}/tcp": [{"HostIp": host, "HostPort": str(outside)}]
            for inside, (host, outside) in self._bindings(port).items()
        }
        command = ["control_plane.endpoints", f"--cluster={spec.name}"]
        labels = {"boreal.port": str(port)}
        await docker_api.start(await self._create(spec, ENDPOINTS, command, labels, published))

    # --- instances -------------------------------------------------------------------------------

    async def _stop_instances(
        self, spec: ClusterSpec, run: Collection[str], found: Mapping[str, _Container]
    ) -> None:
        """Remove the containers of instances that are deleted, or whose cluster is stopping.

        A wanted instance that is not in `run` is left alone: it is suspended.
        """
        all_stop = spec.deleting or spec.power != ClusterSpec.RUNNING
        wanted = {each.name for each in spec.instances if not (all_stop or each.deleting)}
        leaving = found.keys() - {ENDPOINTS, *run, *wanted}
        await asyncio.gather(*(self._remove(found[name]) for name in leaving))

    async def _run_instance(
        self, spec: ClusterSpec, instance: InstanceSpec, existing: _Container | None
    ) -> None:
        if existing and existing.started and existing.restarts == instance.restarts:
            await self._resize(existing.id, instance)
            return
        if existing:
            await self._remove(existing)
        command = [
            "compute_node",
            f"--name={instance.name}",
            f"--advertise={self._name(spec, instance.name)}",
            f"--tier={instance.tier}",
        ]
        if spec.name != FIRST:  # otherwise the environment of db-1 is right
            _handover_dir(spec).mkdir(exist_ok=True)
            published = self._bindings(spec.port).values()
            addresses = sorted({*published, *(("localhost", port) for _, port in published)})
            command += [
                f"--cluster={spec.name}",
                f"--engine={spec.engine}",
                f"--handover-dir={_handover_dir(spec)}",
                *(f"--known-as={host}:{port}" for host, port in addresses),
                *(["--encrypt"] if spec.encrypted else []),
            ]
        labels = {"boreal.restarts": str(instance.restarts)}
        container = await self._create(spec, instance.name, command, labels, {})
        await self._resize(container, instance)
        await docker_api.start(container)

    async def _resize(self, container: str, instance: InstanceSpec) -> None:
        """Copy the instance's size file into its container, if the size has changed.

        The agent enforces that file, as it does locally, so a change needs no restart.
        """
        size = Size(cpus=instance.size.cpus, memory_mib=instance.size.memory_mib)
        if instance.HasField("size") and self._sizes.get(container) != size:
            with tempfile.TemporaryDirectory() as directory:
                write_size(Path(directory), size)
                await docker_api.copy_into(container, Path(directory), _DATA_DIR)
            self._sizes[container] = size

    # --- containers ------------------------------------------------------------------------------

    def _name(self, spec: ClusterSpec, process: str) -> str:
        return f"{self._prefix}{spec.name}-{process}"

    async def _create(
        self, spec: ClusterSpec, process: str, command: list[str], labels: Json, published: Json
    ) -> str:
        """Create a container for an instance or the endpoints, modelled on the compose file's, and
        return its id.
        """
        model = ENDPOINTS if process == ENDPOINTS else INSTANCE_NAMES[0]
        template = await docker_api.inspect(self._prefix + model)
        inherited = ("Env", "User", "Healthcheck", "StopTimeout")
        owner = {"project": self._project, "cluster": spec.name, "uid": spec.uid, "name": process}
        config = {
            **{key: template["Config"].get(key) for key in inherited},
            "Image": template["Image"],
            "Cmd": command,
            "Labels": {f"boreal.{key}": value for key, value in owner.items()} | labels,
            "ExposedPorts": {port: {} for port in published},
            "HostConfig": {**template["HostConfig"], "PortBindings": published},
        }
        # Not the template's present networks: an experiment may have disconnected it.
        networks = [f"{self._project}_az-{zone}" for zone in "abc"]
        return await docker_api.create(self._name(spec, process), config, networks)

    async def _remove(self, container: _Container) -> None:
        await docker_api.remove(container.id)
        self._sizes.pop(container.id, None)


def _handover_dir(spec: ClusterSpec) -> Path:
    """Return the directory of a cluster's handover sockets.

    The suffix keeps it apart from the directories of the first cluster's instances.
    """
    return _HANDOVER_DIR / f"{spec.name}.cluster"


def _port_taken(port: int) -> BadUsage:
    return BadUsage(f"port {port} is taken; choose another --port, or leave it out")
