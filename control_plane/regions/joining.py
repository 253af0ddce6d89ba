"""Creates entries whose data is in a linked region: secondaries, and copies of snapshots.

A snapshot of this region is copied in the same way, to be encrypted.
"""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace

from boreal.errors import BadUsage, MalformedRequest, NotNow
from boreal.model.identifiers import ask_for_aurora_version, aurora_version_of
from boreal.model.password_salt import complete_salt, salt_of
from boreal.model.regions import SAME_REGION, display_name, display_region
from boreal.rpc.generated import regions_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogQuery, ClusterSpec
from boreal.rpc.generated.region_messages_pb2 import Join, Joined, RegionRequest
from control_plane import wire
from control_plane.catalog.store import Catalog
from control_plane.catalog.upgrades.choice import follow_fleet
from control_plane.cluster.events import EventKind
from control_plane.cluster.membership import Stage
from control_plane.regions import records, transitions
from control_plane.regions.directory import Directory
from control_plane.regions.links import Links
from control_plane.regions.member import Member
from control_plane.regions.members import Members
from control_plane.regions.transitions import Step
from control_plane.runtime import Runtime


class Joining:
    """Resolves origins in linked regions, and carries out both sides of a secondary's join.

    It implements `catalog.service.LinkedRegions`.
    """

    def __init__(
        self,
        catalog: Catalog,
        runtime: Runtime,
        links: Links,
        members: Members,
        directory: Directory,
    ) -> None:
        self._catalog = catalog
        self._runtime = runtime
        self._links = links
        self._members = members
        self._directory = directory

    @property
    def region(self) -> str:
        """The name of this fleet's region."""
        return self._links.region

    @property
    def linked(self) -> list[str]:
        """The names of the linked regions."""
        return self._links.linked

    async def resolve_origin(self, request: ClusterSpec) -> ClusterSpec:
        """Copy `request`, adding the engine and encryption of its origin in another region.

        Raises BadUsage or NotNow.
        """
        spec = deepcopy(request)
        if spec.origin.global_cluster:
            record = (await self._directory.find(spec.origin.global_cluster)).record
            spec.engine, spec.major = spec.engine or record.engine, record.major
            self._check_joinable(record, spec)
            if spec.encrypted and not record.encrypted:
                raise BadUsage(
                    f"{display_name(record)} is not encrypted, so its secondaries are not"
                )
            spec.encrypted = record.encrypted
            ask_for_aurora_version(spec, record.aurora_version)
        else:
            await self._resolve_snapshot(spec)
        if spec.encrypted and not (
            await self._runtime.ensure_master_key() or self._members.has_master_key
        ):
            raise BadUsage(
                f"{spec.name} is to be encrypted, and {self.region} has no master key; "
                "see `boreal docs keys`"
            )
        return spec

    async def _resolve_snapshot(self, spec: ClusterSpec) -> None:
        origin = spec.origin
        if origin.source_region not in {self.region, *self.linked}:
            raise BadUsage(
                f"{self.region} is not linked with {origin.source_region[:40]!r}; see "
                "`boreal global link`"
            )
        request = RegionRequest(entries=CatalogQuery(name=origin.source))
        await self._links.await_reachable(origin.source_region)
        entries = (await self._links.call(origin.source_region, request)).entries.entries
        source = next((each for each in entries if each.spec.snapshot), None)
        if source is None or source.spec.deleting or origin.source_uid not in {"", source.spec.uid}:
            raise BadUsage(f"there is no snapshot {origin.source[:80]!r} in {origin.source_region}")
        if not source.state.volume_id:
            raise NotNow(f"the snapshot {origin.source} is not complete yet")
        if spec.engine not in {"", source.spec.engine}:
            raise BadUsage(f"{origin.source} has the engine {source.spec.engine}, as its copies do")
        origin.source_uid, spec.engine = source.spec.uid, source.spec.engine
        spec.major = source.spec.major
        ask_for_aurora_version(spec, aurora_version_of(source.spec))
        complete_salt(spec, [source.spec])
        spec.encrypted |= source.state.encrypted

    def _place_in(self, record: regions_pb2.GlobalCluster) -> tuple[str, list[str]]:
        """Return the region name for a new secondary in this fleet, and the regions it can
        reach.
        """
        if record.read_replicas and record.primary == self.region:
            return SAME_REGION, [self.region]
        return self.region, self.linked

    def _check_joinable(self, record: regions_pb2.GlobalCluster, spec: ClusterSpec) -> None:
        region, linked = self._place_in(record)
        records.check_joinable(record, region, spec.engine, linked)
        if (member := self._members.find(record.uid, region)) is not None:
            raise BadUsage(
                f"{display_name(record)} has its member {member.entry.spec.name} in "
                f"{self.region}; a region has one member"
            )

    # --- the secondary ---------------------------------------------------------------------------

    async def join(self, member: Member) -> None:
        """Ask the primary to accept a JOINING cluster as a secondary, and store the result.

        It is safe to repeat. Raises BorealError.
        """
        entry, name = member.entry, member.entry.spec.origin.global_cluster
        if not (self.linked or self._directory.local(name)):
            raise NotNow(f"it waits for a link to the region of {name}; see `boreal global link`")
        record = (await self._directory.find(name)).record
        self._check_joinable(record, entry.spec)
        if entry.spec.major != record.major:  # a fleet's first cluster precedes its link
            spec = deepcopy(entry.spec)
            spec.major = record.major
            spec.ClearField("build")
            follow_fleet(spec, self._runtime.builds.default_for(spec))
            entry.save(spec)
        region, linked = self._place_in(record)
        join = Join(
            global_uid=record.uid,
            member=regions_pb2.Member(region=region, cluster=entry.spec.name, uid=entry.spec.uid),
            engine=entry.spec.engine,
            linked_regions=linked,
        )
        joined = (await self._links.call(record.primary, RegionRequest(join=join))).joined
        records.check_received(joined.record)
        if not records.names(joined.record, region, entry.spec.uid):
            raise MalformedRequest(f"{record.primary} has accepted another member")
        if entry.spec.deleting or member.membership.stage is not Stage.JOINING:
            return  # the primary finds it gone
        if joined.record.encrypted and not entry.spec.encrypted:
            encrypted = deepcopy(entry.spec)
            encrypted.encrypted = True
            entry.save(encrypted)
        member.follow_settings(joined.settings)
        member.follow_password_salt(joined.password_salt)
        entry.restore = None
        member.commit(transitions.joined(joined, self._links.fleet))

    # --- the primary -----------------------------------------------------------------------------

    def accept(self, join: Join, own_password: str) -> Joined:
        """Add a secondary to the primary's record, unless it is there. Raises BadUsage or
        NotNow.
        """
        member = self._members.get(regions_pb2.GlobalCluster(uid=join.global_uid, name="that name"))
        membership, joiner = member.membership, join.member
        service = member.entry.service
        transitions.check_settled(membership)
        identity = wire.identity(service.state.current)
        if not records.names(membership.record, joiner.region, joiner.uid):
            record = records.with_secondary(
                membership.record, joiner, join.engine, join.linked_regions
            )
            # A primary without a volume has no id yet, and all members must use the same.
            cluster_id = identity.id or member.entry.spec.uid
            kind = "read replica" if record.read_replicas else "secondary"
            region = display_region(record, joiner.region)
            message = f"{display_name(record)} has a {kind} in {region}"
            changed = replace(membership, record=record, cluster_id=cluster_id)
            member.commit(Step(changed, ((EventKind.GLOBAL_JOINED, message),)))
        return Joined(
            record=member.record,
            settings=service.settings,
            cluster_id=member.membership.cluster_id or identity.id,
            fleet=membership.fleet or self._links.fleet,
            master_password=membership.master_password if membership.fleet else own_password,
            password_salt=salt_of(member.entry.spec),
        )
