"""An in-memory control plane, and an RDS service on it, for tests that need no process."""

from __future__ import annotations

import asyncio
import uuid
from copy import copy, deepcopy

import pytest

from aws_api.engines.mysql import MysqlParameters
from aws_api.engines.postgres import PostgresParameters
from aws_api.rds import backup_deletions, reconciler
from aws_api.rds.context import Deployment, RdsContext
from aws_api.rds.service import handle
from aws_api.records import Records
from aws_api.wire import responses
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from boreal.errors import BadUsage, Unreachable
from boreal.names import FIRST, INSTANCE_NAMES
from boreal.rpc.edge import open_channel
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, CatalogListing, ClusterSpec, ClusterState
from boreal.rpc.generated.control_pb2 import ChosenSetting, ClusterStatus
from boreal.rpc.generated.replicator_pb2 import BackupListing

ENGINE = {"Engine": "aurora-postgresql"}


class FakeCatalog:
    """Specs take effect at once. Instances serve only when a test says so, in `entries`."""

    def __init__(self, clock):
        self.clock = clock
        self.entries = {}
        self.runtime = "local"
        self.region = ""
        self.down = False
        self.links = []
        self.builds = []
        self.upgrades = []
        self.first_phase = ClusterState.AVAILABLE
        self.add(ClusterSpec(name=FIRST))

    def add(self, spec):
        if spec.name in self.entries:
            raise BadUsage(f"there is a cluster {spec.name} already")
        state = ClusterState(phase=self.first_phase, volume_id=uuid.uuid4().hex)
        if spec.origin.HasField("archive") or spec.origin.source_region:
            state = ClusterState(phase=ClusterState.CREATING, restore={})
        entry = self.entries[spec.name] = CatalogEntry(spec=spec, state=state)
        entry.state.like_aurora = True
        entry.spec.uid, entry.spec.generation = uuid.uuid4().hex, 1
        entry.spec.created_unix_ms = spec.created_unix_ms or round(self.clock() * 1000)
        return deepcopy(entry)

    async def listing(self):
        if self.down:
            raise Unreachable("control does not answer")
        return CatalogListing(
            entries=self.entries.values(),
            runtime=self.runtime,
            region=self.region,
            linked_regions=self.links,
            builds=self.builds,
        )

    async def get(self, name):
        return deepcopy(self.entries[name])

    async def find(self, name):
        return deepcopy(self.entries.get(name))

    async def create(self, spec):
        self.add(spec)
        if spec.snapshot and not spec.HasField("origin"):
            self.entries[spec.name].state.volume_id = ""
        return await self.get(spec.name)

    async def update(self, name, change, *, uid):
        await self.listing()
        spec = deepcopy(self.entries[name].spec)
        assert spec.uid == uid
        change(spec)
        free = (n for n in INSTANCE_NAMES if n not in {each.name for each in spec.instances})
        for each in spec.instances:
            each.name = each.name or next(free)
        self.entries[name].spec.CopyFrom(spec)
        return await self.get(name)

    async def resume(self, spec):
        entry = self.entries[spec.name]
        entry.spec.power, entry.state.resuming = ClusterSpec.RUNNING, True

    async def delete(self, name, *, uid, final_snapshot=None):
        assert self.entries[name].spec.uid == uid
        if final_snapshot:
            self.add(final_snapshot)
        del self.entries[name]

    async def upgrade(self, request):
        self.upgrades.append(request)
        return await self.get(request.name)

    async def wait(self, spec, done, what):
        return await self.get(spec.name)


class FakeBackups:
    """An archive, of which only the listing exists. While it is `down` that is still cached."""

    def __init__(self):
        self.archive = BackupListing(url="file:///archive", in_data_dir=True)
        self.down = False

    async def listing(self, *, cached=False):
        if self.down and not cached:
            raise Unreachable("the store does not answer")
        return deepcopy(self.archive)

    async def delete(self, uid):
        found = [each for each in (await self.listing()).backups if each.spec.uid == uid]
        if not found:
            raise BadUsage("there is no such backup")
        self.archive.backups.remove(found[0])


class FakeControl:
    """Remembers each cluster's settings, and refuses changes for those in `refusing`."""

    def __init__(self, clock):
        self.catalog = FakeCatalog(clock)
        self.backups = FakeBackups()
        self.history_from = {}  # Unix time by cluster; by default that of its creation
        self.cluster = FIRST
        self.settings = {}
        self.refusing = set()

    def of(self, cluster):
        other = copy(self)
        other.cluster = cluster
        return other

    def open_channel(self, address):
        return open_channel(address)

    async def cluster_status(self):
        entry = self.catalog.entries[self.cluster]
        from_ms = self.history_from.get(self.cluster, 0) * 1000 or entry.spec.created_unix_ms
        volume = {"volume_id": entry.state.volume_id}
        copy = {
            **volume,
            "promised_epoch": 1,
            "history_lsn": 1,
            "history_unix_ms": int(from_ms) - 1,
        }
        return ClusterStatus(volume=volume, storage=[{"segments": [copy]}] * 6)

    async def pending_restart(self):
        return ()

    async def check_instance_settings(self, instance, own):
        if self.cluster in self.refusing:
            raise BadUsage(f"it exceeds the memory of {instance}")

    async def change_settings(self, chosen, reset):
        if self.cluster in self.refusing:
            raise BadUsage("it can only be raised")
        before = self.settings.get(self.cluster, {})
        after = {k: v for k, v in before.items() if k not in reset} | dict(chosen)
        if chosen or reset:
            self.settings[self.cluster] = after
        return [ChosenSetting(name=k, value=v) for k, v in after.items()]


class FakeRds:
    """Call it like a boto3 client's `_make_api_call`. The reconciler runs after each call."""

    def __init__(self, directory, region="us-west-2"):
        self.region = region
        self.now = 1_000_000.0
        self.directory = directory
        self.control = FakeControl(lambda: self.now)
        self.catalog = self.control.catalog
        self.catalog.region = region
        self.start()

    def start(self):
        self.records = Records(self.directory / "records.sqlite")
        parameters = {"postgres": PostgresParameters(self.directory), "mysql": MysqlParameters()}
        self.context = RdsContext(
            records=self.records,
            control=self.control,
            deployment=Deployment(password="", parameters=parameters),
            region=self.region,
            clock=lambda: self.now,
        )

    def __call__(self, operation, **parameters):
        try:
            result = asyncio.run(handle(self.context, operation, parameters, None))
        finally:
            self.reconcile()
        responses.answer(service("rds"), operation, result, "id")  # it must fit the model
        return result

    def reconcile(self):
        if not self.catalog.down:
            self.context.publish(asyncio.run(self.catalog.listing()), self.context.watched)
            assert asyncio.run(reconciler.reconcile(self.context, self.context.watched))
            asyncio.run(backup_deletions.carry_out(self.context))

    def refusal(self, operation, **parameters):
        with pytest.raises(AwsError) as refused:
            self(operation, **parameters)
        return refused.value

    def create(self, name, **more):
        managed = {"MasterUsername": "anna", "ManageMasterUserPassword": True}
        created = self("CreateDBCluster", DBClusterIdentifier=name, **ENGINE | managed | more)
        return created["DBCluster"]

    def cluster(self, name):
        return self("DescribeDBClusters", DBClusterIdentifier=name)["DBClusters"][0]

    def instances(self):
        found = self("DescribeDBInstances")["DBInstances"]
        return {each["DBInstanceIdentifier"]: each for each in found}

    def snapshots(self):
        found = self("DescribeDBClusterSnapshots")["DBClusterSnapshots"]
        return {each["DBClusterSnapshotIdentifier"]: each for each in found}


def opt_out(rds):
    """Give the fleet --no-like-aurora, with which the API also serves small pages."""
    rds.catalog.entries["main"].spec.fleet.no_like_aurora = True
    rds.context.watched = asyncio.run(rds.context.inventory())
