"""Does what resources ask for. Every step can be repeated, so a failure anywhere is tried anew."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict, deque
from datetime import datetime
from typing import Any

from boreal.client.control import ControlClient
from boreal.client.recovery_target import RecoveryTarget
from boreal.errors import BadUsage, NotNow
from boreal.names import FIRST
from boreal.observability import logs
from boreal.rpc.generated import control_pb2
from kubernetes_operator.kubernetes import Namespace
from kubernetes_operator.ownership import (
    CLUSTER_ID,
    Resource,
    cluster_id,
    manages,
    owns,
    was_adopted,
)
from kubernetes_operator.reported import reported
from kubernetes_operator.wanted import Wanted, check_last_snapshot
from kubernetes_operator.workloads import First, beyond, instances_name, is_instance, workloads

_REMEMBERED = 100
_LOOK_S = 5.0

_log = logs.Log()


class Follower:
    """Raises BorealError; Refused and BadUsage where trying again will not help soon."""

    def __init__(self, control: ControlClient, namespace: Namespace) -> None:
        self._control = control
        self._namespace = namespace
        self._applied: dict[str, object] = {}
        """By cluster: what its workloads were last made of."""
        self._one_at_a_time: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._first: First | None = None
        self._look_again_at = 0.0
        self._leaving: deque[str] = deque(maxlen=_REMEMBERED)
        """The resources that were deleted last."""
        self._stopped: deque[str] = deque(maxlen=_REMEMBERED)
        """Those of them whose StatefulSet was deleted here."""

    async def follow(self, wanted: Wanted, resource: Resource) -> bool:
        """Have the cluster, and run for it what is wanted. BadUsage if the name is another's.

        False: the resource is being deleted, so nothing was done or is to be reported.
        """
        async with self._one_at_a_time[wanted.name]:
            if resource.owner in self._leaving:
                return False
            await self._follow(wanted, resource)
            return True

    async def _follow(self, wanted: Wanted, resource: Resource) -> None:
        first = await self._what_runs_first()
        made_of = (wanted, resource.owner, first.version)
        cluster = await self._summary(wanted.name)
        if cluster is not None and not await self._manages(resource, cluster):
            raise BadUsage(
                f"there is a {_kind(cluster)} {wanted.name} already, which this resource did not "
                f"create. Take another name; `from: {{cluster: {wanted.name}}}` makes a clone of it"
            )
        if self._applied.get(wanted.name) == made_of:
            return
        if cluster is None:
            await self._make(wanted, resource.owner)
        for each in workloads(wanted, first, resource.reference):
            await self._namespace.apply(each)
        self._applied[wanted.name] = made_of

    async def report(self, wanted: Wanted, before: Any, now: datetime) -> dict[str, Any]:
        """How the cluster is; instances that are not wanted any more are forgotten."""
        control = self._control.of(wanted.name)
        found = await control.cluster_status()
        if wanted.instances:
            for each in found.instances:
                if not each.alive and beyond(each.status.instance, wanted):
                    await control.remove_instance(each.status.instance)
        status = reported(wanted, found, before, now)
        if cluster := await self._summary(wanted.name):
            status[CLUSTER_ID] = cluster_id(cluster)
        return status

    async def drop(self, resource: Resource, last_snapshot: str) -> None:
        """Delete the cluster, if it is the resource's own.

        Refused or BadUsage while an instance may still be alive, or the snapshot cannot be taken.
        """
        if resource.owner not in self._leaving:
            self._leaving.append(resource.owner)
        async with self._one_at_a_time[resource.name]:
            await self._drop(resource, last_snapshot)

    async def _drop(self, resource: Resource, last_snapshot: str) -> None:
        name = resource.name
        self._applied.pop(name, None)
        cluster = await self._summary(name)
        if cluster is None:
            return
        if not await self._manages(resource, cluster) or was_adopted(resource, cluster):
            _log.warning("the resource did not create this cluster, which stays", name=name)
            return
        # A refusal should come while the cluster still serves.
        await self._own_snapshot(resource, last_snapshot)
        if await self._has_workload(resource):
            self._stopped.append(resource.owner)
            await self._namespace.delete_instances(instances_name(name))
        if last_snapshot:
            await self._take_last_snapshot(resource, last_snapshot)
        await self._control.drop_cluster(name)
        _log.info("cluster dropped", name=name)

    async def _take_last_snapshot(self, resource: Resource, snapshot: str) -> None:
        """Take it once nothing can commit any more; NotNow until then."""
        name = resource.name
        # The pods too: a writer that the control plane does not hear still takes commits.
        pods = [pod for pod in await self._namespace.pods() if is_instance(pod, name)]
        cluster = await self._summary(name)
        if pods or (cluster and cluster.instances):
            raise NotNow(
                f"the snapshot {snapshot} is taken once the instances of {name} have ended"
            )
        if cluster is None or not cluster.volume_id:
            return  # it never had a database
        taken = await self._own_snapshot(resource, snapshot)
        if taken is not None:
            if taken.volume_id:
                return
            await self._control.drop_cluster(snapshot)  # an attempt that was interrupted
        await self._control.create_cluster(
            snapshot, name, RecoveryTarget(), snapshot=True, owner=resource.owner
        )
        _log.info("last snapshot taken", cluster=name, snapshot=snapshot)

    async def _own_snapshot(
        self, resource: Resource, name: str
    ) -> control_pb2.ClusterSummary | None:
        """The last snapshot, if it was begun. BadUsage if the name cannot be used."""
        if not name:
            return None
        check_last_snapshot(name, resource.name)
        found = await self._summary(name)
        if found is not None and found.owner != resource.owner:
            raise BadUsage(
                f"`lastSnapshot`: there is a {_kind(found)} {name} already, so {resource.name} is "
                "not dropped. Change `lastSnapshot`, or remove it to drop without a snapshot"
            )
        return found

    async def _manages(self, resource: Resource, cluster: control_pb2.ClusterSummary) -> bool:
        if resource.name == FIRST:
            return False
        if manages(resource, cluster, has_workload=resource.owner in self._stopped):
            return True
        return manages(resource, cluster, has_workload=await self._has_workload(resource))

    async def _has_workload(self, resource: Resource) -> bool:
        found = await self._namespace.instances(instances_name(resource.name))
        return found is not None and owns(resource, found)

    async def _what_runs_first(self) -> First:
        """Looked at now and then, however many clusters ask."""
        if self._first is None or time.monotonic() >= self._look_again_at:
            self._first = await self._namespace.first()
            self._look_again_at = time.monotonic() + _LOOK_S
        return self._first

    async def _summary(self, name: str) -> control_pb2.ClusterSummary | None:
        known = await self._control.clusters()
        return next((each for each in known if each.name == name), None)

    async def _make(self, wanted: Wanted, owner: str) -> None:
        if wanted.source:
            moment = wanted.moment
            if moment is None:
                raise BadUsage(f"the cluster {wanted.name} is gone; create the resource again")
            await self._control.create_cluster(wanted.name, wanted.source, moment, owner=owner)
        else:
            await self._control.create_empty_cluster(wanted.name, owner=owner)
        _log.info("cluster made", name=wanted.name, source=wanted.source)


def _kind(cluster: control_pb2.ClusterSummary) -> str:
    return "snapshot" if cluster.snapshot else "cluster"
