"""The Services of a cluster's instance endpoints and custom endpoints. Pure.

Each leads to a port of its own in the cluster's endpoint pods, so a new one changes no pod.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from boreal.client.kubernetes_api import CLUSTER_LABEL, GROUP, Object, label, ordinal
from boreal.names import CUSTOM_ENDPOINTS, MAX_INSTANCES
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Placement
from control_plane.runtime import kubernetes_objects as build

_ENDPOINT_LABEL: Final = f"{GROUP}/endpoint"


class EndpointServices:
    """Builds the Services of one cluster's instance endpoints and custom endpoints.

    An instance's Service has the instance's name.
    """

    def __init__(self, spec: ClusterSpec, first: Object, domain: str) -> None:
        """Find the possible Services from the ports of `first`, the first cluster's endpoints."""
        self._spec, self._domain = spec, domain
        declared = {port["name"] for port in build.container(first)["ports"]}
        possible = {f"{build.shared_name(spec.name)}-{n}" for n in range(1, MAX_INSTANCES + 1)}
        names = possible.intersection(each.name for each in spec.instances if not each.deleting)
        # Both give the target port by the Service's name.
        self._instances = {
            name: port for name in names if (port := f"instance-{ordinal(name)}") in declared
        }
        self._custom = {
            build.service_name(spec.name, port): port
            for number in range(1, CUSTOM_ENDPOINTS + 1)
            if (port := f"custom-{number}") in declared
        }

    def wanted(self, writer: Object) -> dict[str, Object]:
        """Return the instance and custom endpoints' Services that should exist, by name. They get
        the selector and port of the Service `writer`.
        """
        used = {each.host for each in self._spec.endpoints.values()}
        custom = {name: port for name, port in self._custom.items() if self._host(name) in used}
        targets = self._instances | custom
        return {name: self._service(name, targets[name], writer) for name in sorted(targets)}

    def existing(self, services: Mapping[str, Object]) -> set[str]:
        """Return the names of this cluster's instance and custom Services among `services`."""
        return {
            name
            for name, service in services.items()
            if label(service, _ENDPOINT_LABEL) and label(service, CLUSTER_LABEL) == self._spec.name
        }

    def add_hosts(self, placement: Placement, existing: Collection[str]) -> None:
        """Add the DNS names of the possible custom endpoints, and of the instances whose Service
        exists, to `placement`.
        """
        placement.custom_hosts[:] = [self._host(name) for name in self._custom]
        placement.unready_hosts[:] = [self._host(x) for x in self._custom if x not in existing]
        for name in self._instances.keys() & existing:
            placement.instances[name].host = self._host(name)

    def _host(self, service: str) -> str:
        return f"{service}.{self._domain}"

    def _service(self, name: str, target: str, writer: Object) -> Object:
        labels = {CLUSTER_LABEL: self._spec.name, _ENDPOINT_LABEL: target}
        port = {key: writer["spec"]["ports"][0][key] for key in ("name", "port")}
        return {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name, "labels": labels},
            "spec": {
                "selector": writer["spec"]["selector"],
                "ports": [port | {"targetPort": target}],
            },
        }
