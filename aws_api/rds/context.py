"""Dependencies and state shared by the handlers: the catalog, the archive, records, locks."""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final, cast

from aws_api import names
from aws_api.emulator import Emulator
from aws_api.engines.interface import EngineParameters, Login
from aws_api.iam.directory import Directory
from aws_api.rds import auto_upgrade, sizes
from aws_api.rds.attributes import fields_of
from aws_api.rds.conversion import from_backup, from_entry
from aws_api.rds.inventory import Inventory
from aws_api.rds.last_answers import LastAnswers
from aws_api.rds.resources import AVAILABLE, UPGRADING, Cluster, Endpoint, Instance, Integration
from aws_api.records import BackupDeletion, ClusterRoles, Private, Records
from aws_api.redshift.warehouse import Warehouse
from aws_api.regions.account import Account
from aws_api.regions.peers import Peers
from aws_api.wire.errors import AwsError
from boreal.client.control import ControlClient
from boreal.client.upgrades import BUSY
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BadUsage, BorealError, UnknownOutcome, Unreachable
from boreal.model.login import Login as MasterLogin
from boreal.model.password_salt import salt_of
from boreal.model.proxy_addresses import ProxyNetwork, PublishedPorts
from boreal.model.proxy_runtime import ProxyRuntime
from boreal.names import FIRST, MASTER_USER
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import (
    CatalogEntry,
    CatalogListing,
    ClusterSpec,
    CustomEndpoint,
    InstanceSpec,
    IntegrationSpec,
    Placement,
)
from boreal.rpc.generated.replicator_pb2 import Backup, BackupListing
from boreal.security.salted_password import salted
from boreal.system.credential_faults import CredentialFaults

Parameters = Mapping[str, Any]
Result = dict[str, Any]

_ARCHIVE_S: Final = 5.0
_REMEMBERED_DELETIONS: Final = 1000

_log = logs.Log()


def no_warehouse() -> str:
    """Raise BadUsage: the default of `Deployment.start_warehouse`, where none is deployed."""
    raise BadUsage("this fleet has no warehouse; deploy one, and give the AWS API --warehouse")


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """The settings and hooks of the AWS API that differ between a local fleet and containers."""

    password: str
    """The password that the database user `boreal` got when the fleet was created."""
    parameters: Mapping[str, EngineParameters]
    """The source of each engine's parameters, by the engine's name in the catalog."""
    fleet_dir: str = ""
    """The `--data-dir` that users' commands need for this fleet; empty if they need none."""
    manages_password: bool = False
    """Whether the first cluster's master password belongs in a secret."""
    exposed: bool = False
    """Whether a local fleet serves other hosts. Its clusters then get consecutive ports, because a
    container publishes a range.
    """
    first_placement: Placement = field(default_factory=Placement)
    """The addresses to report for the fleet's first cluster, instead of those in the catalog."""
    authority: Path | None = None
    """The CA that must have signed the database servers' certificates; None not to verify them."""
    public_url: str = ""
    """The service's URL in SNS messages; by default the one that each Subscribe call used."""
    encrypts_every_volume: bool = False
    """Whether the storage nodes also encrypt the volumes of clusters that do not ask for it."""
    has_archive: Callable[[], bool] = lambda: True
    """A function that says whether the fleet has an archive. A local fleet has none until it first
    needs its replicator.
    """
    ensure_master_key: Callable[[], None] = lambda: None
    """A function that blocks until a local fleet has a master key. Raises BorealError."""
    warehouse_address: Callable[[], str] = lambda: ""
    """A function that returns the warehouse's HOST:PORT, empty until a local fleet first starts
    it.
    """
    start_warehouse: Callable[[], str] = no_warehouse
    """A function that starts the warehouse, waits, and returns its address. Raises BorealError."""
    store_master_login: Callable[[str, MasterLogin], None] = lambda _name, _login: None
    """A function that stores a local cluster's login for `boreal exec`. Raises OSError."""
    proxy_network: ProxyNetwork = field(default_factory=PublishedPorts)
    proxy_runtime: ProxyRuntime | None = None
    """What starts the proxies' processes; None to run them as children of this process."""
    credential_faults: Callable[[str], CredentialFaults | None] = lambda _: None
    """A function that returns the `CredentialFaults` of a local cluster, by its name in the
    catalog.
    """


@dataclass(slots=True, kw_only=True)
class RdsContext:
    """The dependencies and state that the handlers share. There is one for each process.

    Calls to the catalog and the control plane raise BorealError.
    """

    records: Records
    control: ControlClient
    deployment: Deployment
    region: str
    clock: Callable[[], float]
    """A function that returns the Unix time."""
    peers: Peers = field(default_factory=Peers)
    account: Account = field(init=False)
    warehouse: Warehouse = field(init=False)
    own_secret_of: Callable[[str], str | None] = lambda _: None
    """A function that returns the secret of one of this fleet's root access keys, or None."""
    emulator: Emulator = field(default_factory=Emulator)
    watched: Inventory | None = None
    """The inventory from the last listing that the catalog's watch delivered. It stays available
    while the control plane is down.
    """
    last_answers: LastAnswers = field(default_factory=LastAnswers)
    retired_snapshots: set[str] = field(default_factory=set)
    """The identifiers of deleted snapshots that a snapshot in the archive has too. They must not
    become aliases of the archived one.
    """
    archive: BackupListing = field(default_factory=BackupListing)
    """The last listing of the fleet's archive. Without a `url` there has been none."""
    listed: asyncio.Event = field(default_factory=asyncio.Event)
    """An event that is set, and replaced by a new one, whenever `watched` changes."""
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    """The event that wakes the AWS API's reconciler."""
    deletion_requested: asyncio.Event = field(default_factory=asyncio.Event)
    """The event that wakes the loop of `backup_deletions`."""
    creating: set[str] = field(default_factory=set)
    """The keys of the clusters and snapshots whose `Private` record is written, but whose creation
    or deletion in the catalog is still under way.
    """
    deleted_keys: deque[str] = field(default_factory=lambda: deque(maxlen=_REMEMBERED_DELETIONS))
    """The record keys of the clusters and snapshots that this process has seen deleted from the
    catalog, or whose creation was refused.
    """
    operations: dict[str, tuple[str, asyncio.Task[None]]] = field(default_factory=dict)
    """The status and the task of each running failover or backtrack, by cluster key."""
    tasks: set[asyncio.Task[object]] = field(default_factory=set)
    """Calls to the control plane that go on after their request was answered."""
    naming_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """The lock that is held while a new instance or endpoint takes its identifier, which is unique
    across clusters, and while a namespace gets an integration or a policy, or is deleted.
    """
    password_locks: defaultdict[str, asyncio.Lock] = field(
        default_factory=lambda: defaultdict(asyncio.Lock)
    )
    """The lock that is held while a cluster's master password is set, by cluster key."""

    def __post_init__(self) -> None:
        self.account = Account(self.region, self.records, self.peers)
        self.warehouse = Warehouse(
            address=self.deployment.warehouse_address,
            start=self.deployment.start_warehouse,
            connect=self.control.open_channel,
        )

    def identities(self, origin: str = "") -> Directory:
        """The directory of IAM's entities, to be used before the next await.

        `origin` is the URL at which the caller reached the service, as in `Caller`.
        """
        return Directory(self.account.records(origin), self.clock)

    def root_secret_of(self, access_key: str) -> str | None:
        """The secret of a root key of this fleet, or of a linked one."""
        return self.own_secret_of(access_key) or self.peers.secret_of(access_key)

    async def inventory(self) -> Inventory:
        """List the catalog. If the control plane is down, return the last known listing."""
        if self.watched:
            with suppress(Unreachable, UnknownOutcome):
                return self.view(await self.control.catalog.listing())
        return self.watched or self.view(await self.control.catalog.listing())

    async def inventory_with_archive(self) -> Inventory:
        """Refresh the archive's listing, and then list the catalog as `inventory` does."""
        await self.refresh_archive()
        return await self.inventory()

    async def refresh_archive(self) -> None:
        """Update `archive` from the replicator's last listing, or keep it if there is none."""
        backups = self.control.backups
        with suppress(TimeoutError, BorealError):
            async with asyncio.timeout(stretched_s(_ARCHIVE_S)):
                listing = await backups.listing(cached=True)
                if not (_is_complete(listing) or self.archive.url) and self._has_backups():
                    listing = await backups.listing()  # the replicator has only just started
                if _is_complete(listing):
                    readable = [each for each in listing.backups if _is_readable(each)]
                    self.archive = BackupListing(
                        url=listing.url, in_data_dir=listing.in_data_dir, backups=readable
                    )

    def _has_backups(self) -> bool:
        entries = self.watched.listing.entries if self.watched else ()
        return any(each.spec.backup_retention_days for each in entries)

    def publish(self, listing: CatalogListing, previous: Inventory | None = None) -> None:
        """Store a listing of the catalog as `watched`, and wake all tasks that wait for a listing.

        `previous` is the listing before it in the same watch. Only within one watch does a missing
        entry mean a deletion: between two, the control plane may have lost its state.
        """
        self.watched = self.view(listing)
        keys = self.watched.record_keys()
        known = dict.fromkeys(
            [*self.deleted_keys, *(previous.record_keys() if previous else ())], True
        )
        self.deleted_keys.clear()
        self.deleted_keys.extend(key for key, is_deleted in (known | keys).items() if is_deleted)
        self.changed.set()
        self.listed.set()
        self.listed = asyncio.Event()

    async def wait_for_listing(self, *, after: Inventory | None) -> None:
        """Wait until `watched` is a newer listing of the catalog than `after`."""
        while self.watched is after:
            await self.listed.wait()

    def view(self, listing: CatalogListing) -> Inventory:
        """Convert a listing of the catalog to an inventory of RDS resources."""
        for entry in listing.entries:
            self._override_placement(entry)
        deleting = {each.name for each in self.records.every(BackupDeletion)}
        return Inventory(listing, self.clock(), self.archive, deleting, self.retired_snapshots)

    def _override_placement(self, entry: CatalogEntry) -> None:
        if entry.spec.name == FIRST:
            entry.state.placement.MergeFrom(self.deployment.first_placement)

    async def cluster(self, given: str) -> Cluster:
        """Find a DB cluster by identifier or ARN. Raises AwsError."""
        return (await self.inventory()).cluster(given)

    async def instance(self, given: str) -> Instance:
        """Find a DB instance by identifier or ARN. Raises AwsError."""
        return (await self.inventory()).instance(given)

    async def update(self, cluster: Cluster, change: Callable[[ClusterSpec], object]) -> Cluster:
        """Change a cluster's spec, and return the cluster as it is then."""

        def apply(spec: ClusterSpec) -> None:
            with auto_upgrade.following_instances(spec):
                change(spec)
            sizes.complete_range(spec)

        entry = await self.control.catalog.update(cluster.spec.name, apply, uid=cluster.spec.uid)
        self._override_placement(entry)
        return cast("Cluster", from_entry(entry, self.clock(), cluster))

    async def update_instance(
        self, instance: Instance, change: Callable[[InstanceSpec], object]
    ) -> Instance:
        """Change an instance's spec, and return the instance as it is then."""

        def apply(spec: ClusterSpec) -> None:
            for each in spec.instances:
                if each.name == name and each.created_unix_ms == instance.spec.created_unix_ms:
                    change(each)
                    return
            raise AwsError("DBInstanceNotFoundFault", f"DBInstance {instance.name} not found.")

        name = instance.spec.name
        cluster = await self.update(instance.cluster, apply)
        (found,) = (each for each in cluster.instances if each.spec.name == name)
        return replace(found, name=instance.name)

    async def update_endpoint(
        self, endpoint: Endpoint, change: Callable[[CustomEndpoint], object]
    ) -> Endpoint:
        """Change a custom endpoint's spec, and return the endpoint as it is then."""

        def apply(spec: ClusterSpec) -> None:
            if endpoint.key not in spec.endpoints:
                raise AwsError("DBClusterEndpointNotFoundFault", f"{endpoint.name} not found.")
            change(spec.endpoints[endpoint.key])

        cluster = await self.update(endpoint.cluster, apply)
        return replace(endpoint, spec=cluster.spec.endpoints[endpoint.key])

    async def update_integration(
        self, integration: Integration, change: Callable[[IntegrationSpec], object]
    ) -> Integration:
        """Change an integration's spec, and return the integration as it is then."""

        def apply(spec: ClusterSpec) -> None:
            if integration.id not in spec.integrations:
                message = f"Integration {integration.id} not found."
                raise AwsError("IntegrationNotFoundFault", message)
            change(spec.integrations[integration.id])

        cluster = await self.update(integration.cluster, apply)
        return replace(integration, spec=cluster.spec.integrations[integration.id])

    def private(self, key: str) -> Private:
        """The private record of a cluster or snapshot, such as its pending password; empty if
        none.
        """
        return self.records.get(Private, key) or Private(name=key)

    def source_arns(self, cluster: Cluster) -> list[str]:
        """The ARNs that `aws:SourceArn` may name for a cluster: its own and its instances'."""
        instances = (self.arn("db", each.name) for each in cluster.instances)
        return [self.arn("cluster", cluster.name), *instances]

    def roles_of(self, cluster: Cluster) -> Sequence[tuple[str, str]]:
        """The ARN and the feature of each of a cluster's IAM roles."""
        found = self.records.get(ClusterRoles, cluster.key)
        return found.roles if found else ()

    def change_private(self, key: str, **changes: Any) -> None:
        """Change fields of the private record of a cluster or snapshot."""
        self.records.put(replace(self.private(key), **changes))

    def status(self, cluster: Cluster) -> str:
        """A cluster's status, including running operations, which decides what calls it accepts."""
        if running := self.operations.get(cluster.key):
            return running[0]
        status = cluster.status
        return UPGRADING if status == AVAILABLE and cluster.spec.upgrade.stage in BUSY else status

    def check_status(self, cluster: Cluster, *allowed: str) -> None:
        """Raise AwsError unless the cluster's status is one of `allowed`."""
        if (status := self.status(cluster)) not in allowed:
            raise AwsError(
                "InvalidDBClusterStateFault",
                f"DbCluster {cluster.name} is in {status} state but expected it to be one of "
                f"{', '.join(allowed)}.",
            )

    def start_operation(self, key: str, status: str, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` in the background. The cluster with this `key` has `status` until it ends."""
        task = asyncio.create_task(work)
        self.operations[key] = (status, task)
        task.add_done_callback(lambda _: self.operations.pop(key))
        task.add_done_callback(lambda _: self.changed.set())

    def start_task(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[object]:
        """Run `work` in the background, until the service ends at the latest."""
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    def linked_regions(self) -> Collection[str]:
        """The regions that are linked to this one, as of the catalog's last listing."""
        return self.watched.listing.linked_regions if self.watched else ()

    def linked_region_of(self, given: str) -> str:
        """The region of an ARN if it is linked to this one, even through a third fleet; else empty.

        Any other ARN names a resource of this region.
        """
        region = names.region_of(given)
        return region if region in {*self.linked_regions(), *self.peers.by_region} else ""

    def like_aurora(self, inventory: Inventory | None = None) -> bool:
        """Whether the fleet refuses what Aurora refuses, as of `inventory` or the last listing."""
        inventory = inventory or self.watched
        first = inventory.entries.get(FIRST) if inventory else None
        return not (first and first.spec.fleet.no_like_aurora)

    def has_data_api(self, cluster: Cluster) -> bool:
        """Whether a cluster has the Data API enabled.

        As on AWS, one that this API has created must ask for it, unless it is not like Aurora.
        """
        must_ask = cluster.state.like_aurora and fields_of(cluster.spec).resource_id
        enabled = bool(cluster.options.get("HttpEndpointEnabled", not must_ask))
        return enabled and not cluster.is_internal

    def login(self, cluster: Cluster) -> Login:
        """The login with which the service connects to a cluster's writer, as the user `boreal`."""
        host, _, port = cluster.state.placement.internal_endpoint.rpartition(":")
        if not host:
            raise Unreachable(f"the endpoints of {cluster.name} were started from outside")
        return Login(
            host=host,
            port=int(port),
            user=MASTER_USER,
            password=salted(self.deployment.password, salt_of(cluster.spec)),
            authority=self.deployment.authority,
        )

    def arn(self, kind: str, name: str) -> str:
        """The ARN of a resource in this region."""
        return names.arn(self.region, kind, name)


def _is_complete(listing: BackupListing) -> bool:
    return bool(listing.url) and not listing.partial


def _is_readable(backup: Backup) -> bool:
    """Whether a backup in the archive can be converted to a resource. If not, that is logged.

    Another release may have written it, and it must not fail the calls for all others.
    """
    try:
        from_backup(backup, 0.0)
    except (ValueError, TypeError, LookupError) as error:
        _log.warning("cannot describe a backup", uid=backup.spec.uid, why=repr(error))
        return False
    return True


Handler = Callable[[RdsContext, Parameters], Coroutine[Any, Any, Result]]
