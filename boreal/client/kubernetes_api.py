"""A client of the Kubernetes API server, for the operator and the Kubernetes runtime."""

from __future__ import annotations

import json
import os
import ssl
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout
from yarl import URL

from boreal.errors import BadUsage, NotNow, Unreachable

Object = dict[str, Any]

GROUP: Final = "boreal.dev"
NAME_LABEL: Final = "app.kubernetes.io/name"
COMPONENT_LABEL: Final = "app.kubernetes.io/component"
CLUSTER_LABEL: Final = f"{GROUP}/cluster"
ZONE_LABEL: Final = "topology.kubernetes.io/zone"
"""The label for an availability zone. Kubernetes copies it from a node to each pod that it
schedules there.
"""
ATTRIBUTE: Final = "kubernetes"
"""The key in `ClusterSpec.attributes` of a JSON object with a BorealCluster's `settings` and
`resources`. The operator writes it and the runtime reads it."""
FIELD_MANAGER: Final = "boreal-operator"
"""The field manager's name for server-side apply. It is that of earlier releases, so that the
fields which they set are removed.
"""
API_VERSIONS: Final = {
    "BorealCluster": f"{GROUP}/v1",
    "StatefulSet": "apps/v1",
    "Deployment": "apps/v1",
}
"""The API version of each kind of object; all other kinds are `v1`."""

_CLUSTER_SCOPED: Final = frozenset({"Namespace", "Node", "PersistentVolume"})
_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_TIMEOUT_S: Final = 30.0
_ERRORS: Final = {400: BadUsage, 409: NotNow, 422: BadUsage}


class Namespace:
    """A client for the Kubernetes objects of one namespace.

    Patching or deleting a missing object does nothing. Calls raise NotNow on a conflict, BadUsage
    if the object is invalid, and Unreachable on any other failure.
    """

    def __init__(self, name: str = "") -> None:
        """Connect as the pod's service account, by default to its namespace. Raises BadUsage
        without such an account.
        """
        try:
            host, port = (os.environ[f"KUBERNETES_SERVICE_{each}"] for each in ("HOST", "PORT"))
            self._tls = ssl.create_default_context(cafile=_ACCOUNT / "ca.crt")
            self.name = name or (_ACCOUNT / "namespace").read_text()
        except (KeyError, OSError) as error:
            raise BadUsage(
                f"this process must run in a Kubernetes pod with a service account token, as in "
                f"deploy/k8s; missing: {error}"
            ) from None
        self._server = URL.build(scheme="https", host=host, port=int(port))

    async def is_terminating(self) -> bool:
        """Whether the namespace itself is being deleted."""
        found = await self.get("Namespace", self.name)
        return "deletionTimestamp" in found["metadata"]

    async def get(self, kind: str, name: str) -> Object:
        """Fetch one object."""
        return await self._call("GET", kind, name, None)

    async def objects(self, kind: str) -> dict[str, Object]:
        """Fetch all objects of one kind, by name: the namespace's, unless the kind has none."""
        found = await self._call("GET", kind, "", None)
        return {each["metadata"]["name"]: each for each in found["items"]}

    async def create(self, body: Object) -> None:
        """Create an object."""
        await self._call("POST", body["kind"], "", body)

    async def apply(self, body: Object) -> None:
        """Create or change an object by server-side apply."""
        kind, name = body["kind"], body["metadata"]["name"]
        await self._call("PATCH", kind, name, body, "apply-patch+yaml", force="true")

    async def patch(self, kind: str, name: str, patch: Object) -> None:
        """Merge `patch` into an object or, with NAME/status, into its status."""
        await self._call("PATCH", kind, name, patch, "merge-patch+json")

    async def resize(self, pod: str, container: str, resources: Object) -> None:
        """Request new CPU and memory resources for a running container. Raises BadUsage if
        refused.
        """
        patch = {"spec": {"containers": [{"name": container, "resources": resources}]}}
        form = "strategic-merge-patch+json"
        if not await self._call("PATCH", "Pod", f"{pod}/resize", patch, form):
            raise BadUsage("Kubernetes: the pod is gone, or this version has no in-place resize")

    async def set_condition(self, pod: str, changed: Object) -> None:
        """Change one condition in a pod's status."""
        patch = {"status": {"conditions": [changed]}}
        await self._call("PATCH", "Pod", f"{pod}/status", patch, "strategic-merge-patch+json")

    async def delete(self, kind: str, name: str, **options: object) -> None:
        """Delete an object; `options` are Kubernetes' DeleteOptions."""
        await self._call("DELETE", kind, name, options)

    async def log(
        self, pod: str, container: str, lines: int, *, follow: bool
    ) -> AsyncGenerator[bytes]:
        """The last lines of a container's output; with `follow`, also the rest until it ends."""
        query = {"container": container, "tailLines": str(lines), "follow": str(follow).lower()}
        timeout = ClientTimeout(connect=_TIMEOUT_S, sock_read=None if follow else _TIMEOUT_S)
        path = f"{pod}/log"
        async with self._request("GET", "Pod", path, params=query, timeout=timeout) as response:
            await _check(response)
            async for data in response.content.iter_any():
                yield data

    async def _call(
        self, method: str, kind: str, name: str, body: object, form: str = "json", **query: str
    ) -> Object:
        async with self._request(
            method,
            kind,
            name,
            params={"fieldManager": FIELD_MANAGER, **query},
            data=None if body is None else json.dumps(body),
            headers={"Content-Type": f"application/{form}"},
        ) as response:
            if response.status == HTTPStatus.NOT_FOUND and method in {"PATCH", "DELETE"}:
                return {}
            await _check(response)
            return dict(await response.json())

    @asynccontextmanager
    async def _request(
        self, method: str, kind: str, name: str, **options: Any
    ) -> AsyncIterator[ClientResponse]:
        root = f"apis/{API_VERSIONS[kind]}" if kind in API_VERSIONS else "api/v1"
        scope = root if kind in _CLUSTER_SCOPED else f"{root}/namespaces/{self.name}"
        url = self._server / f"{scope}/{kind.lower()}s/{name}".rstrip("/")
        token = (_ACCOUNT / "token").read_text()  # the kubelet rotates it
        headers = {"Authorization": f"Bearer {token}"}
        try:
            async with (
                ClientSession(timeout=ClientTimeout(_TIMEOUT_S), headers=headers) as session,
                session.request(method, url, ssl=self._tls, **options) as response,
            ):
                yield response
        except (ClientError, TimeoutError) as error:
            raise Unreachable(f"no answer from Kubernetes' API server: {error}") from error


async def _check(response: ClientResponse) -> None:
    if not response.ok:
        message = (await response.json())["message"]
        raise _ERRORS.get(response.status, Unreachable)(f"Kubernetes: {message}")


def label(found: Object, key: str) -> str:
    """The value of an object's label; empty if it has none."""
    return str(found["metadata"].get("labels", {}).get(key, ""))


def annotation(found: Object, key: str) -> str:
    """The value of an object's annotation; empty if it has none."""
    return str(found["metadata"].get("annotations", {}).get(key, ""))


def condition(found: Object, kind: str) -> Object:
    """A pod's or node's condition of that type; empty if it has none."""
    return next((x for x in found["status"].get("conditions", ()) if x["type"] == kind), {})


def is_ready(pod: Object) -> bool:
    """Whether Services send connections to the pod."""
    terminating = pod["metadata"].get("deletionTimestamp")
    return not terminating and condition(pod, "Ready").get("status") == "True"


def ordinal(name: str) -> int:
    """The number at the end of an instance's name."""
    return int(name.rpartition("-")[2])
