"""The Regions service of several in-memory control planes, which share their records at once."""

from __future__ import annotations

import uuid
from copy import deepcopy

from boreal.errors import NotNow
from boreal.rpc.generated.catalog_pb2 import Membership
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, ListGlobalClustersResponse


class FakeRegions:
    """Links the `FakeRds` services. Calls that change members fail while there is a `refusal`."""

    def __init__(self, *services):
        self.catalogs = {each.region: each.catalog for each in services}
        self.states = {}
        self.refusal = None
        self.changes = []
        for each in services:
            each.control.regions = _Client(self, each.region)
            each.catalog.links = sorted(self.catalogs.keys() - {each.region})
            each.catalog.create = each.control.regions.create_entry
            each.reconcile()

    def store(self, record):
        """Store a record, and show it in the members' entries."""
        record.revision += 1
        self.states[record.uid] = GlobalClusterState(record=record)
        for catalog in self.catalogs.values():
            for entry in catalog.entries.values():
                if entry.state.membership.global_uid == record.uid:
                    entry.state.ClearField("membership")
        for each in record.members:
            membership = Membership(
                global_cluster=record.name,
                global_uid=record.uid,
                primary=each.region == record.primary,
                primary_region=record.primary,
                read_replicas=record.read_replicas,
            )
            self.catalogs[each.region].entries[each.cluster].state.membership.CopyFrom(membership)
        return deepcopy(self.states[record.uid])


class _Client:
    def __init__(self, shared, region):
        self._shared, self._region = shared, region

    async def entries(self, region):
        return await self._shared.catalogs[region].listing()

    async def listing(self, *, local=False):
        await self._shared.catalogs[self._region].listing()  # raises while it is down
        return ListGlobalClustersResponse(clusters=self._shared.states.values())

    async def find(self, name, *, local=False):
        return next((x for x in (await self.listing()).clusters if x.record.name == name), None)

    get = find

    async def create(self, record):
        record = deepcopy(record)
        record.uid = uuid.uuid4().hex
        record.primary = record.members[0].region if record.members else ""
        return self._shared.store(record)

    async def modify(self, record):
        if record.revision != self._shared.states[record.uid].record.revision:
            raise NotNow("it has changed")
        return self._shared.store(record)

    async def delete(self, name):
        del self._shared.states[(await self.find(name)).record.uid]

    async def add_primary(self, name, cluster):
        record = await self._to_change(name)
        record.primary = record.members.add(region=self._region, cluster=cluster).region
        return self._shared.store(record)

    async def create_entry(self, spec):
        catalog = self._shared.catalogs[self._region]
        if not spec.origin.global_cluster:
            return catalog.add(spec)
        record = await self._to_change(spec.origin.global_cluster)
        catalog.add(spec)
        record.members.add(region=self._region, cluster=spec.name)
        self._shared.store(record)
        return await catalog.get(spec.name)

    async def detach(self, name, region):
        record = (await self.find(name)).record
        record.members.remove(next(each for each in record.members if each.region == region))
        return self._shared.store(record)

    async def switchover(self, name, region, kind="switchover"):
        record = await self._to_change(name)
        record.primary = region
        self._shared.changes.append(kind)
        self._shared.store(record)

    async def failover(self, name, region):
        await self.switchover(name, region, "failover")

    async def _to_change(self, name):
        if self._shared.refusal:
            raise self._shared.refusal
        return (await self.find(name)).record
