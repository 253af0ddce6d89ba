"""Finds global clusters in this and the linked regions; creates, changes and deletes them."""

from __future__ import annotations

import asyncio
from copy import deepcopy
from dataclasses import dataclass, replace
from typing import Final

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, BorealError, NotNow, Unreachable
from boreal.model.identifiers import aurora_version_of
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.region_messages_pb2 import RegionRequest
from boreal.rpc.generated.regions_pb2 import (
    GlobalCluster,
    GlobalClusterState,
    ListGlobalClustersRequest,
)
from control_plane.catalog.exclusions import Operation
from control_plane.catalog.store import Catalog, new_uid
from control_plane.catalog.validation import check_running
from control_plane.cluster.membership import Stage
from control_plane.cluster.replica import check_promoted
from control_plane.regions import records, transitions, views
from control_plane.regions.links import MAX_EMPTY_CLUSTERS, Links
from control_plane.regions.member import Member
from control_plane.regions.members import Members
from control_plane.regions.transitions import Step

_LIST_S: Final = 3.0
_NEW_LINK_S: Final = 3.0
"""How long a search is retried while a region does not answer, since a new link may not work
yet.
"""
_RETRY_S: Final = 0.2


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """A global cluster's state, and the region that reported it."""

    state: GlobalClusterState
    region: str

    @property
    def record(self) -> GlobalCluster:
        """The global cluster's record."""
        return self.state.record

    @property
    def home(self) -> str:
        """The region that may change the record: the primary's, or else the one that stores it."""
        return self.record.primary or self.region


class Directory:
    """Finds, creates, changes and deletes global clusters, here and in linked regions."""

    def __init__(self, catalog: Catalog, links: Links, members: Members) -> None:
        self._catalog = catalog
        self._links = links
        self._members = members

    # --- finding ---------------------------------------------------------------------------------

    def local(self, name: str = "") -> list[GlobalClusterState]:
        """Return the global clusters that this region stores, or only the named one."""
        states = [views.cluster_state(each) for each in self._members.of_region()]
        states += (GlobalClusterState(record=each) for each in self._links.empty)
        return [each for each in states if name in {"", each.record.name}]

    async def everywhere(self, name: str = "") -> list[Found]:
        """Return the global clusters of this region and of the linked ones that answer.

        They are sorted by name. With `name`, only that one is returned.
        """
        found, _ = await self._ask([r for r in self._links.linked if not self._links.is_down(r)])
        return [each for each in found if name in {"", each.record.name}]

    async def find(self, name: str) -> Found:
        """Find a global cluster by name, asking the linked regions unless it has a member here.

        Raises BadUsage if there is none, and NotNow if a silent region may have it.
        """
        timeout = LoadAwareTimeout(_NEW_LINK_S)
        while True:
            for member in self._members.of_region():
                if member.record.name == name:
                    return Found(state=views.cluster_state(member), region=self._links.region)
            found, failures = await self._ask(self._links.linked)
            if named := [each for each in found if each.record.name == name]:
                return named[0]
            if not failures:
                where = ", ".join([self._links.region, *self._links.linked])
                raise BadUsage(f"there is no global cluster {name[:80]!r} in {where}")
            if timeout.is_over():
                raise NotNow(
                    f"no region that answers has a global cluster {name[:80]!r}; {failures[0]}"
                )
            await asyncio.sleep(_RETRY_S)

    async def _ask(self, regions: list[str]) -> tuple[list[Found], list[str]]:
        """Return the newest state of each global cluster in this and the given regions.

        The second result has the errors of the regions that did not answer.
        """
        request = RegionRequest(list=ListGlobalClustersRequest())
        found: list[Found] = []
        failures: list[str] = []

        async def ask(region: str) -> None:
            try:
                reply = await self._links.call(region, request, _LIST_S)
            except BorealError as error:
                failures.append(error.message)
            else:
                found.extend(Found(state=each, region=region) for each in reply.clusters)

        await asyncio.gather(*map(ask, regions))
        for each in found:
            self.learn(each.record)
        found += (Found(state=each, region=self._links.region) for each in self.local())
        # The primary's copy has the lag as it is timed there.
        found.sort(key=lambda each: (records.version(each.record), each.region == each.home))
        newest = {each.record.uid: each for each in found}
        return sorted(newest.values(), key=lambda each: each.record.name), failures

    def learn(self, record: GlobalCluster) -> None:
        """Update this region's copy of a global cluster's record from another region's, if
        newer.
        """
        for member in self._members:
            member.learn(record)
        for kept in self._links.empty:
            if kept.uid == record.uid and records.version(record) > records.version(kept):
                self._links.forget_empty(record.uid)

    def settle(self) -> None:
        """Reconcile the records in the members' stores and the fleet's, which a crash may split."""
        for record in [*self._links.empty, *(each.record for each in self._members)]:
            self.learn(record)

    async def check_name_free(self, name: str, uid: str = "") -> None:
        """Raise BadUsage if another global cluster than that of `uid` has the name."""
        records.check_name(name)
        if any(each.record.uid != uid for each in await self.everywhere(name)):
            raise BadUsage(f"there is a global cluster {name} already")

    # --- in the region that keeps it -------------------------------------------------------------

    async def create(self, wanted: GlobalCluster) -> GlobalClusterState:
        """Create a global cluster, either empty or with a cluster of this region as its primary.

        Raises BadUsage or NotNow.
        """
        await self.check_name_free(wanted.name)
        record = GlobalCluster(
            name=wanted.name,
            uid=new_uid(),
            engine=wanted.engine,
            encrypted=wanted.encrypted,
            read_replicas=wanted.read_replicas,
            deletion_protection=wanted.deletion_protection,
            tags=wanted.tags,
            attributes=wanted.attributes,
        )
        records.check_chosen(record)
        if wanted.members:
            return views.cluster_state(self._found(record, wanted.members[0].cluster))
        if record.read_replicas:
            raise BadUsage("read replicas need a source cluster")
        if len(self._links.empty) >= MAX_EMPTY_CLUSTERS:
            raise BadUsage(f"a region keeps at most {MAX_EMPTY_CLUSTERS} without members")
        self._links.keep_empty(record)
        return GlobalClusterState(record=record)

    async def add_primary(self, name: str, cluster: str) -> GlobalClusterState:
        """Make a cluster of this region the primary of an empty global cluster.

        Raises BadUsage or NotNow.
        """
        found = await self.find(name)
        if found.record.members:
            if self._is_primary(found.record, cluster):
                return found.state
            raise BadUsage(f"{name} has its primary already, in {found.record.primary}")
        member = self._found(found.record, cluster)
        if found.region == self._links.region:
            self._links.forget_empty(found.record.uid)
            return views.cluster_state(member)
        try:
            await self._links.call(found.region, RegionRequest(release=found.record))
        except (NotNow, Unreachable) as error:
            # Another cluster may be its primary. If the outcome is unknown, `learn` tidies up.
            step = transitions.detach(
                member.membership, GlobalCluster(name=name), member.facts(), error.message
            )
            member.commit(step)
            raise
        return views.cluster_state(member)

    def _is_primary(self, record: GlobalCluster, cluster: str) -> bool:
        entry, region = self._catalog.get(cluster), self._links.region
        return record.primary == region and records.names(record, region, entry.spec.uid)

    def _found(self, empty: GlobalCluster, cluster: str) -> Member:
        entry = self._catalog.get(cluster)
        member, spec = self._members.of(entry), entry.spec
        _check_can_be_primary(member, empty)
        if any(each.record.name == empty.name for each in self._members):
            raise BadUsage(f"there is a global cluster {empty.name} already")
        record = deepcopy(empty)
        record.primary, record.engine = self._links.region, spec.engine
        record.major = spec.major
        record.aurora_version = aurora_version_of(spec)
        record.encrypted = spec.encrypted or entry.service.storage.must_encrypt
        if empty.encrypted and not record.encrypted:
            raise BadUsage(f"{empty.name} is to be encrypted, and {spec.name} is not")
        record.members.add(region=self._links.region, cluster=spec.name, uid=spec.uid)
        member.commit(transitions.found(member.membership, record, member.facts()))
        return member

    def release(self, record: GlobalCluster) -> None:
        """Stop storing an empty global cluster, because it has got a primary in another region.

        Raises NotNow if its record has changed meanwhile.
        """
        kept = self._kept(record)
        if kept is not None and kept != record:
            raise NotNow(f"the global cluster {record.name[:80]} was changed meanwhile")
        if kept is None:
            raise NotNow(f"{record.name[:80]} was deleted, or got another primary, meanwhile")
        self._links.forget_empty(record.uid)

    def modify(self, wanted: GlobalCluster) -> GlobalClusterState:
        """Change a global cluster's name, deletion protection, tags and attributes.

        Raises BadUsage or NotNow.
        """
        if (kept := self._kept(wanted)) is not None:
            record = records.modified(kept, wanted)
            self._links.keep_empty(record)
            return GlobalClusterState(record=record)
        member = self._members.get(GlobalCluster(uid=wanted.uid, name=wanted.name))
        transitions.check_settled(member.membership)
        record = records.modified(member.record, wanted)
        member.commit(Step(replace(member.membership, record=record)))
        return views.cluster_state(member)

    def delete(self, record: GlobalCluster) -> None:
        """Delete an empty global cluster. Raises BadUsage if it has deletion protection."""
        kept = self._kept(record)
        if kept is not None and kept.deletion_protection:
            raise BadUsage(
                f"{kept.name} has deletion protection. Turn it off first: aws rds "
                "modify-global-cluster --no-deletion-protection"
            )
        self._links.forget_empty(record.uid)

    def _kept(self, record: GlobalCluster) -> GlobalCluster | None:
        return next((each for each in self._links.empty if each.uid == record.uid), None)


def _check_can_be_primary(member: Member, record: GlobalCluster) -> None:
    spec, service = member.entry.spec, member.entry.service
    durable = service.state.current
    if spec.snapshot:
        raise BadUsage(f"{spec.name} is a snapshot, so it cannot be a member of a global cluster")
    if durable.membership.stage is not Stage.ALONE:
        if durable.membership.record.read_replicas:
            raise BadUsage(f"{spec.name} is a read replica or has one; promote the replica first")
        name = durable.membership.record.name or spec.origin.global_cluster
        raise BadUsage(f"{spec.name} is a member of the global cluster {name} already")
    if record.engine not in {"", spec.engine}:
        raise BadUsage(f"{record.name} has the engine {record.engine}, and {spec.name} has not")
    check_promoted(durable.replica, spec.name, "a global cluster")
    member.entry.admit(Operation.GLOBAL_CLUSTER)
    check_running(spec, ClusterSpec())
    if spec.pending or not spec.generation:
        raise NotNow(f"the cluster {spec.name} is still being created")
    if durable.switch is not None:
        raise NotNow(f"{spec.name} is still starting on another volume")
    if durable.volume is not None and not service.storage.copies():
        raise NotNow(f"no storage node has reported the volume of {spec.name} yet")
