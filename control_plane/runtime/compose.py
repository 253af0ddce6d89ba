"""Where deploy/docker-compose.yml publishes a cluster's endpoints, with or without a runtime.

Docker hides the address that a client dialled, so each address leads to a port of its own. All are
published from the start: another port would need a new container.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from typing import Final

from boreal.errors import BadUsage
from boreal.model.loopback import Hosts
from boreal.names import ENDPOINTS, FIRST
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Placement
from control_plane.runtime import Runtime

_HOSTS: Final = Hosts()
_WRITER_PORT: Final = 5432
_READER_PORT: Final = 5433
PUBLISHED: Final = {
    _WRITER_PORT: _HOSTS.writer,
    _READER_PORT: _HOSTS.reader,
    5434: _HOSTS.global_writer,
    **dict(enumerate(_HOSTS.instances.values(), start=5441)),
    **dict(enumerate(_HOSTS.custom, start=5461)),
}
"""The address at which each port of an endpoints container is published."""


def published_placement(
    spec: ClusterSpec, container: str, port: int, inside: Collection[int] = PUBLISHED
) -> Placement:
    """The addresses of an endpoints container that publishes its ports `inside` at `port`."""
    hosts = {host for number, host in PUBLISHED.items() if number in inside}
    placement = Placement(
        writer_host=_HOSTS.writer,
        reader_host=_HOSTS.reader,
        global_host=_HOSTS.global_writer,
        custom_hosts=[host for host in _HOSTS.custom if host in hosts],
        port=port,
        internal_endpoint=f"{container}:{_WRITER_PORT}",
        internal_reader_endpoint=f"{container}:{_READER_PORT}",
    )
    for instance in spec.instances:
        host = _HOSTS.instances.get(instance.name, "")
        if host in hosts and not instance.deleting:
            placement.instances[instance.name].host = host
    return placement


class ComposeStack(Runtime):
    """Starts nothing, but knows the addresses of the first cluster."""

    stopped_by_agents = (FIRST,)

    def __init__(self) -> None:
        """BadUsage without the compose file's variables."""
        try:
            self._project = os.environ["BOREAL_DOCKER_PROJECT"]
            self._prefix = os.environ["BOREAL_DOCKER_PREFIX"]
            self._ports = {FIRST: int(os.environ["BOREAL_DOCKER_WRITER_PORT"])}
            self._reader_port = int(os.environ["BOREAL_DOCKER_READER_PORT"])
        except (KeyError, ValueError) as error:
            raise BadUsage(
                f"the control plane lacks a setting of its compose project ({error}); start it "
                "with `make compose-up`"
            ) from error

    async def apply(self, spec: ClusterSpec, run: Collection[str] | None) -> Placement:  # noqa: ARG002
        """Other clusters have no endpoints."""
        return self._first_placement(spec) if spec.name == FIRST else Placement()

    def _first_placement(self, spec: ClusterSpec) -> Placement:
        placement = published_placement(spec, self._prefix + ENDPOINTS, self._ports[FIRST])
        placement.reader_port = self._reader_port
        return placement
