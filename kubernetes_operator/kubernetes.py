"""The objects of one namespace, read and written."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Any

from aiohttp import ClientError
from kubernetes_asyncio import config
from kubernetes_asyncio.client import ApiClient
from kubernetes_asyncio.dynamic import DynamicClient

from boreal.errors import BadUsage, Unreachable
from kubernetes_operator.workloads import First, Object

_MANAGER = "boreal-operator"


async def _answer(what: str, call: Awaitable[Any]) -> Object | None:
    """What a call of the dynamic client brought; None: there is no such object.

    It raises nothing when the API server refuses; the answer is a Status then.
    """
    try:
        found: Object = (await call).to_dict()
    except (ClientError, TimeoutError) as error:
        raise Unreachable(f"the API server did not {what}: {error}") from error
    if found.get("kind") != "Status" or found.get("status") != "Failure":
        return found
    if found["code"] == HTTPStatus.NOT_FOUND:
        return None
    raise Unreachable(f"the API server did not {what}: {found['message']}")


class Namespace:
    """Raises Unreachable if the API server fails a call."""

    def __init__(self, client: DynamicClient, name: str) -> None:
        self._client = client
        self._name = name

    async def first(self) -> First:
        """What runs for the first cluster."""
        return First(
            instances=await self._get("apps/v1", "StatefulSet", "db"),
            endpoints=await self._get("apps/v1", "Deployment", "endpoints"),
            writer=await self._get("v1", "Service", "boreal-writer"),
            reader=await self._get("v1", "Service", "boreal-reader"),
        )

    async def apply(self, wanted: Object) -> None:
        """Have an object as it is wanted. BadUsage if there is one that is somebody else's."""
        name = wanted["metadata"]["name"]
        there = await self._find(wanted["apiVersion"], wanted["kind"], name)
        owners = wanted["metadata"]["ownerReferences"]
        if there is not None and there["metadata"].get("ownerReferences") != owners:
            raise BadUsage(f"there is a {wanted['kind']} {name} already; take another name")
        resource = await self._client.resources.get(
            api_version=wanted["apiVersion"], kind=wanted["kind"]
        )
        applied = self._client.server_side_apply(
            resource,
            wanted,
            namespace=self._name,
            field_manager=_MANAGER,
            force_conflicts=True,
        )
        await _answer(f"apply {name}", applied)

    async def instances(self, name: str) -> Object | None:
        """A StatefulSet, if it is there."""
        return await self._find("apps/v1", "StatefulSet", name)

    async def delete_instances(self, name: str) -> None:
        """Delete a StatefulSet; its pods end in their own time."""
        await self.delete("apps/v1", "StatefulSet", name)

    async def delete(self, version: str, kind: str, name: str, grace_s: int | None = None) -> None:
        """Delete an object, if it is there."""
        resource = await self._client.resources.get(api_version=version, kind=kind)
        options = None if grace_s is None else {"gracePeriodSeconds": grace_s}
        deleted = self._client.delete(resource, name=name, namespace=self._name, body=options)
        await _answer(f"delete {name}", deleted)

    async def pods(self) -> list[Object]:
        """All of them."""
        resource = await self._client.resources.get(api_version="v1", kind="Pod")
        found = await _answer("list pods", self._client.get(resource, namespace=self._name))
        return list(found["items"]) if found else []

    async def _get(self, version: str, kind: str, name: str) -> Object:
        found = await self._find(version, kind, name)
        if found is None:
            raise BadUsage(f"there is no {kind} {name}: the first cluster is made by the manifests")
        return found

    async def _find(self, version: str, kind: str, name: str) -> Object | None:
        resource = await self._client.resources.get(api_version=version, kind=kind)
        found = self._client.get(resource, name=name, namespace=self._name)
        return await _answer(f"read {name}", found)


@asynccontextmanager
async def namespace(name: str) -> AsyncIterator[Namespace]:
    """The one of that name, as the pod's account may see it."""
    config.load_incluster_config()
    async with ApiClient() as client, DynamicClient(client) as dynamic:
        yield Namespace(dynamic, name)
