"""Goal: the operator drops only what it made, and its last snapshot comes after the last commit.

Method: a real control plane; the namespace is a dictionary. (With a real API server:
test_operator_api_server.py.)
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from boreal.client.control import ControlClient
from boreal.client.recovery_target import RecoveryTarget
from boreal.errors import BadUsage, NotNow
from kubernetes_operator.follower import Follower
from kubernetes_operator.ownership import Resource
from kubernetes_operator.wanted import read
from kubernetes_operator.workloads import COMPONENT, LABEL, First, Object
from tests.deploy.operator_kit import control_plane, names

CLONE = {"from": {"cluster": "main"}}


class Objects:
    """Implements `Namespace`."""

    def __init__(self) -> None:
        self.applied: dict[str, Object] = {}
        self.running: list[Object] = []

    async def first(self) -> First:
        labels = {COMPONENT: "compute"}
        pod = {"containers": [{"args": [], "resources": {}}]}
        spec = {"template": {"metadata": {"labels": labels}, "spec": pod}, "serviceName": "compute"}
        spec |= {"replicas": 1, "strategy": {}, "ports": [], "selector": labels}
        parts = ("instances", "endpoints", "writer", "reader")
        return First(**{n: {"metadata": {"name": n, "generation": 1}, "spec": spec} for n in parts})

    async def apply(self, wanted: Object) -> None:
        self.applied[wanted["metadata"]["name"]] = wanted

    async def instances(self, name: str) -> Object | None:
        return self.applied.get(name)

    async def delete_instances(self, name: str) -> None:
        del self.applied[name]

    async def pods(self) -> list[Object]:
        return self.running


def resource(name: str, uid: str = "1", **status: Any) -> Resource:
    return Resource(name=name, reference={"uid": uid}, created_at=datetime.now(UTC), status=status)


async def follow(follower: Follower, one: Resource) -> Resource:
    wanted = read(one.name, CLONE, one.created_at)
    assert await follower.follow(wanted, one)
    return replace(one, status=await follower.report(wanted, one.status, one.created_at))


@pytest.fixture
async def control(tmp_path: Path) -> AsyncIterator[ControlClient]:
    async with control_plane(tmp_path) as remote:
        yield remote


async def test_what_others_made_is_neither_adopted_nor_dropped(control: ControlClient) -> None:
    objects = Objects()
    follower = Follower(control, objects)
    await control.create_cluster("clone", "main", RecoveryTarget())
    await control.create_cluster("kept", "main", RecoveryTarget(), snapshot=True)
    await control.create_empty_cluster("empty")
    await follow(follower, resource("other", uid="first"))
    # It was the resource's own, until somebody dropped it and used the name.
    remade = await follow(follower, resource("remade", uid="remade"))
    await control.drop_cluster("remade")
    await control.create_cluster("remade", "main", RecoveryTarget())
    before, applied = await names(control), dict(objects.applied)
    for one in (*(resource(name, uid=name) for name in before - {"remade"}), remade):
        with pytest.raises(BadUsage, match="did not create"):
            await follow(follower, one)
        await follower.drop(one, "last")
    assert (await names(control), objects.applied) == (before, applied)


async def test_resources_of_the_earlier_release_go_on(control: ControlClient) -> None:
    objects = Objects()
    follower = Follower(control, objects)
    for name in ("reported", "unreported", "adopted"):
        await control.create_cluster(name, "main", RecoveryTarget())
    objects.applied["unreported-db"] = {"metadata": {"ownerReferences": [{"uid": "2"}]}}
    later = datetime.now(UTC) + timedelta(hours=1)
    for one in (
        resource("reported", selector="any"),
        resource("unreported", uid="2"),
        replace(resource("adopted", uid="3", selector="any"), created_at=later),
    ):
        followed = await follow(follower, one)
        assert f"{one.name}-writer" in objects.applied
        await follower.drop(await follow(follower, followed), "")
    assert await names(control) == {"adopted"}


async def test_the_last_snapshot_follows_the_end_of_the_writer(control: ControlClient) -> None:
    objects = Objects()
    dev = await follow(Follower(control, objects), resource("dev"))
    objects.running = [{"metadata": {"labels": {LABEL: "dev", COMPONENT: "compute"}}}]
    await control.create_cluster("taken", "dev", RecoveryTarget(), snapshot=True)
    with pytest.raises(BadUsage, match="there is a snapshot taken already"):
        await Follower(control, objects).drop(dev, "taken")
    assert "dev-db" in objects.applied
    with pytest.raises(NotNow, match="once the instances of dev have ended"):
        await Follower(control, objects).drop(dev, "last")
    assert "dev-db" not in objects.applied
    assert await names(control) == {"dev", "taken"}
    objects.running = []
    await Follower(control, objects).drop(dev, "last")
    assert await names(control) == {"last", "taken"}


async def test_a_deletion_goes_on_after_its_snapshot(control: ControlClient) -> None:
    follower = Follower(control, Objects())
    dev = await follow(follower, resource("dev"))
    taken = await control.create_cluster(
        "last", "dev", RecoveryTarget(), snapshot=True, owner=dev.owner
    )
    await follower.drop(dev, "last")
    assert [each.volume_id for each in await control.clusters()][1:] == [taken.volume_id]
