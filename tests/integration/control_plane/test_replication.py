"""Goal: the replicator gets the right tasks, and its reports reach clients and storage nodes.

Method: the services in this process, with a clock that the test advances. The test plays the
replicators, six storage nodes and the instances.
"""

import asyncio
from contextlib import AsyncExitStack, aclosing

import pytest

from boreal.client.backups import BackupsClient
from boreal.client.catalog import CatalogClient
from boreal.errors import BadUsage, Failed, NotNow, Refused
from boreal.quorum.terms import term_of
from boreal.rpc.edge import calling, make_server
from boreal.rpc.generated import control_pb2, control_pb2_grpc, replicator_pb2, replicator_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState
from boreal.rpc.generated.control_pb2 import Event, Order
from control_plane.catalog import reconciler
from control_plane.replication import forwarding, metrics
from control_plane.runtime import Runtime
from tests.support.control_plane.fleet import Fleet, served
from tests.support.control_plane.members import Instance
from tests.support.waiting import TIMEOUT_S, until_async

RESTORE = {"archive": {"backup": "u1"}}
WINDOW = {"windows": [{"from_unix_us": 1, "to_unix_us": 2}]}


class OnDemand(Runtime):
    """Accepts every spec, and counts the requests for a replicator."""

    ensured = 0

    def check(self, spec, before):
        pass

    async def ensure_replicator(self):
        self.ensured += 1


class Control:
    """A control plane that can be restarted, and its clients."""

    def __init__(self, directory):
        self.directory, self.now, self.runtime = directory, 0.0, OnDemand()
        self.stack = AsyncExitStack()
        self.held = set()

    async def start(self):
        serving = served(self.directory, self.runtime, lambda: self.now)
        channel, self.entries, self.replication = await self.stack.enter_async_context(serving)
        self.stub = control_pb2_grpc.ControlStub(channel)
        self.catalog = CatalogClient(channel)
        self.backups = BackupsClient(channel, self.catalog)
        self.fleet = Fleet(channel)
        self.fleet.storage.held = self.held
        await self.storage_reports()
        self.stack.callback(asyncio.create_task(self.fleet.storage.run()).cancel)

    async def restart(self):
        await self.stack.aclose()
        await self.start()

    async def storage_reports(self):
        return [await self.fleet.storage.beat(number) for number in range(1, 7)][-1]

    async def beat(self, incarnation="r1", **fields):
        request = control_pb2.ReplicatorHeartbeatRequest(
            **{"incarnation": incarnation, "address": "127.0.0.1:1"} | fields
        )
        with calling("control", "ReplicatorHeartbeat"):
            return await self.stub.ReplicatorHeartbeat(request, timeout=TIMEOUT_S)

    def passes(self, seconds):
        self.now += seconds
        self.replication.tick()

    async def create(self, name, origin, **spec):
        return (await self.catalog.create(ClusterSpec(name=name, origin=origin, **spec))).spec

    async def change(self, name, **fields):
        def change(spec):
            for field, value in fields.items():
                setattr(spec, field, value)

        return (await self.catalog.update(name, change)).spec

    async def state(self, name):
        return (await self.catalog.get(name)).state

    async def seeded(self, task, **fields):
        request = control_pb2.VolumeCreatedRequest(
            cluster=task.spec.name,
            volume={"volume_id": task.volume_id, "epoch": 9},
            system_identifier=7,
            end_lsn=100,
            **fields,
        )
        with calling("control", "VolumeCreated"):
            await self.stub.VolumeCreated(request, timeout=TIMEOUT_S)
        self.held.add(task.volume_id)

    async def instance_hears(self, cluster):
        request = Instance(self.stub, "db-1").request()
        request.cluster = cluster
        return await self.stub.ComputeHeartbeat(request, timeout=TIMEOUT_S)

    async def events(self, cluster):
        request = control_pb2.ListEventsRequest(cluster=cluster)
        found = (await self.stub.ListEvents(request, timeout=TIMEOUT_S)).events
        return [each.kind for each in found if each.kind >= Event.BACKUP_FAILING]

    def metric(self, name):
        families = metrics.collect(self.entries, self.replication)
        return [each.value for family in families for each in family.samples if each.name == name]


@pytest.fixture
async def control(tmp_path):
    control = Control(tmp_path)
    await control.start()
    await control.fleet.begin()
    yield control
    await control.stack.aclose()


async def test_a_backup_from_its_task_to_the_loss_of_its_replicator(control):
    idle = await control.beat()
    assert (len(idle.members), len(idle.backups), control.runtime.ensured) == (6, 0, 0)
    polling = asyncio.create_task(control.beat(known_version=idle.version, wait_ms=1000))
    spec = await control.change("main", backup_retention_days=7)
    await polling
    tasks = await control.beat()
    volume = (await control.state("main")).volume_id
    assert (tasks.fleet, tasks.backups[0].volumes[0].volume_id) == (spec.uid, volume)
    assert (await control.storage_reports()).backup_lsn == {volume: 0}

    report = {"uid": spec.uid, "state": WINDOW, "needed_lsn": {volume: 50}}
    answer = await control.beat(backups=[report], known_version=tasks.version)
    assert (answer.version, len(answer.backups)) == (tasks.version, 0)
    # A second replicator gets the task, and its reports do not count.
    second = await control.beat("r2", backups=[report | {"needed_lsn": {volume: 90}}])
    assert second.backups == tasks.backups
    assert (await control.storage_reports()).backup_lsn == {volume: 50}

    for _ in range(3):
        control.passes(100)
    backup = (await control.state("main")).backup
    assert (len(backup.windows), backup.error[:21]) == (1, "no replicator reports")
    assert control.metric("boreal_backup_failing") == [1]

    await control.restart()
    assert (await control.storage_reports()).backup_lsn == {volume: 0}
    for _ in range(3):
        control.passes(100)
    assert (await control.state("main")).backup == backup
    assert await control.events("main") == [Event.BACKUP_FAILING]
    assert control.runtime.ensured

    await control.change("main", backup_retention_days=0)
    assert not (await control.storage_reports()).backup_lsn
    assert not (await control.state("main")).HasField("backup")


async def test_aws_records_that_are_behind_show_in_the_status_and_as_one_event(control):
    async def problem():
        request = control_pb2.GetClusterStatusRequest()
        return (await control.stub.GetStatus(request, timeout=TIMEOUT_S)).aws_records_problem

    for each in ("", "full", "too large"):
        await control.backups.report_aws_records(each)
        assert await problem() == each
    await control.restart()
    assert await problem() == "full"
    for each in ("too large", "", ""):
        await control.backups.report_aws_records(each)
    await control.restart()
    assert await problem() == ""
    assert await control.events("main") == [Event.BACKUP_FAILING, Event.BACKUP_RESUMED]


async def test_the_watchers_learn_of_a_new_archive(control):
    async with aclosing(control.catalog.watch()) as listings, asyncio.timeout(TIMEOUT_S):
        await anext(listings)
        await control.beat(archive_url="s3://second")
        while (await anext(listings)).archive_url != "s3://second":
            continue


async def test_lag_does_not_wake_the_watchers(control):
    spec = await control.change("main", backup_retention_days=7)
    await control.beat(backups=[{"uid": spec.uid, "state": WINDOW}])
    async with aclosing(control.catalog.watch("main")) as listings:
        await anext(listings)
        for lag in range(1, 6):
            await control.beat(backups=[{"uid": spec.uid, "state": WINDOW | {"lag_bytes": lag}}])
        assert (await control.state("main")).backup.lag_bytes == 5
        await control.beat(backups=[{"uid": spec.uid, "state": {"error": "full"}}])
        assert (await anext(listings)).entries[0].state.backup.error == "full"


async def test_a_snapshot_is_archived_if_its_source_or_its_fleet_is(control):
    async def retention_of(name):
        return (await control.create(name, {"lsn": 100}, snapshot=True)).backup_retention_days

    assert await retention_of("a") == 0
    await control.beat(archive_url="s3://bucket")
    await control.restart()
    assert await retention_of("b") == 1
    await control.change("main", backup_retention_days=7)
    assert await retention_of("c") == 7
    assert {task.spec.name for task in (await control.beat()).backups} == {"main", "b", "c"}


async def test_a_deletion_waits_for_the_last_wal_but_not_forever(control, monkeypatch):
    async def ended_task():
        return next((task for task in (await control.beat()).backups if task.ended), None)

    spec = await control.create("dev", {"lsn": 100}, backup_retention_days=1)
    await control.catalog.delete("dev")
    task = await until_async(ended_task)
    assert (await control.state("dev")).phase == ClusterState.DELETING
    await control.beat(backups=[{"uid": spec.uid, "finished_volumes": [task.volumes[0].volume_id]}])
    await control.catalog.wait_deleted(spec)
    assert await control.events("main") == []

    monkeypatch.setattr(reconciler, "ARCHIVE_WAIT_S", 0)
    spec = await control.create("dev", {"lsn": 100}, backup_retention_days=1)
    await control.catalog.delete("dev")
    await control.catalog.wait_deleted(spec)
    assert await control.events("main") == [Event.BACKUP_GAP]


async def test_a_dropped_snapshot_stays_until_the_replicator_knows(control):
    await control.change("main", backup_retention_days=7)
    spec = await control.create("monday", {"lsn": 100}, snapshot=True)
    before = await control.beat()
    await control.catalog.delete("monday")
    entry = control.entries.get("monday")
    await until_async(lambda: entry.ended)
    report = {"uid": spec.uid, "finished_volumes": [(await control.state("monday")).volume_id]}
    tasks = await control.beat(known_version=before.version, backups=[report])
    assert [task.spec.name for task in tasks.backups if task.spec.deleting] == ["monday"]
    assert not entry.archived
    await control.beat(known_version=tasks.version)
    assert entry.archived
    await control.catalog.wait_deleted(spec)


async def test_the_windows_of_another_archive_are_not_shown(control):
    spec = await control.change("main", backup_retention_days=7)
    await control.beat(backups=[{"uid": spec.uid, "state": WINDOW}])
    control.passes(1)
    failure = {"uid": spec.uid, "state": {"error": "denied"}}
    await control.beat(archive_url="s3://new", backups=[failure])
    backup = (await control.state("main")).backup
    assert (backup.error, len(backup.windows)) == ("denied", 0)
    await control.restart()
    assert not (await control.state("main")).backup.windows


async def test_a_restore_starts_over_with_the_next_replicator(control):
    spec = await control.create("back", RESTORE)
    choice = control_pb2.ChangeSettingsRequest(cluster="back", set={"work_mem": "9MB"})
    await control.stub.ChangeSettings(choice, timeout=TIMEOUT_S)
    assert (await control.instance_hears("back")).order.kind == Order.WAIT
    (first,) = (await control.beat()).replicas
    assert not (await control.beat("r2")).replicas
    await control.restart()
    assert not (await control.beat("r2")).replicas, "its seeder still has time to report"
    progress = {"volume_id": first.volume_id, "state": {"step": "WAL"}}
    assert list((await control.beat(replicas=[progress])).replicas) == [first]
    state = await control.state("back")
    assert (state.phase, state.restore.step) == (ClusterState.CREATING, "WAL")
    with pytest.raises(BadUsage, match="still being restored"):
        await control.create("early", {"source": "back"})

    control.held.add(first.volume_id)
    control.now += 100
    (second,) = (await control.beat("r3")).replicas
    await until_async(lambda: first.volume_id in control.fleet.storage.deleted)
    with pytest.raises(Refused, match="given up"):
        await control.seeded(first)

    settings = {"work_mem": "5MB", "max_connections": "300", "fsync": "off"}
    for _ in range(2):
        await control.seeded(second, settings=settings, foreign=True)
    state = (await control.backups.wait_restored(spec)).state
    assert (state.volume_id, state.origin_lsn) == (second.volume_id, 100)
    assert not state.HasField("restore")
    assert not (await control.beat("r3")).replicas
    await control.create("copy", {"source": "back", "lsn": 100})
    for name in ("back", "copy"):
        heard = await control.instance_hears(name)
        assert heard.order.kind == Order.WRITE
        assert (heard.identity.inherited, heard.identity.foreign) == (True, True)
        assert heard.identity.fleet == (await control.beat("r3")).fleet
        assert heard.settings == {"work_mem": "9MB", "max_connections": "300"}
    assert term_of((await control.instance_hears("back")).order.volume.epoch) > 0
    assert await control.events("back") == [Event.RESTORE_STARTED, Event.RESTORE_COMPLETED]


async def test_a_failed_restore_stays_failed(control):
    spec = await control.create("back", RESTORE)
    (task,) = (await control.beat()).replicas
    failure = {"volume_id": task.volume_id, "state": {"failed": True, "error": "x is missing"}}
    await control.beat(replicas=[failure])
    await control.restart()
    assert not (await control.beat("r2")).replicas
    with pytest.raises(Failed, match="x is missing"):
        await control.backups.wait_restored(spec)
    with pytest.raises(Refused, match="given up"):
        await control.seeded(task)
    assert await control.events("back") == [Event.RESTORE_STARTED, Event.RESTORE_FAILED]
    assert control.metric("boreal_restore_failed") == [1]


async def test_a_volume_that_appears_after_its_restore_was_deleted_is_given_up(control):
    spec = await control.create("back", RESTORE)
    (task,) = (await control.beat()).replicas
    await control.catalog.delete("back")
    await control.catalog.wait_deleted(spec)
    await control.storage_reports()
    control.held.add(task.volume_id)
    await until_async(lambda: task.volume_id in control.fleet.storage.deleted)


async def test_an_import_is_a_replica_until_its_promotion(control, monkeypatch):
    monkeypatch.setattr("control_plane.cluster_service.NOTHING_LATER_S", 0)
    await control.create("in", {"physical_import": True}, backup_retention_days=3)
    (task,) = (await control.beat()).replicas
    with pytest.raises(NotNow, match="still being copied"):
        await control.backups.promote("in")
    await control.seeded(task)
    control.now += 100
    tasks = await control.beat("r2")
    assert [(each.volume_id, each.created) for each in tasks.replicas] == [(task.volume_id, True)]
    assert not tasks.backups
    assert (await control.instance_hears("in")).order.kind == Order.READ

    async def call(method, request):
        with calling("control", method):
            await getattr(control.stub, method)(request, timeout=TIMEOUT_S)

    await control.change("in", backup_retention_days=0)
    for refused in (
        lambda: control.create("copy", {"source": "in"}),
        lambda: control.catalog.delete("in", final_snapshot=ClusterSpec(name="last")),
        lambda: control.change("in", power=ClusterSpec.PAUSED),
        lambda: control.change("in", backup_retention_days=1),
        lambda: call("Failover", control_pb2.FailoverRequest(cluster="in")),
        lambda: call("Backtrack", control_pb2.BacktrackRequest(cluster="in", lsn=1)),
    ):
        with pytest.raises(BadUsage, match="until `boreal import in --finish`"):
            await refused()
    with pytest.raises(NotNow, match="not yet up to 0/C8"):
        await control.backups.promote("in", 200)

    control.fleet.storage.scl = 200
    await control.storage_reports()
    for _ in range(2):
        await control.backups.promote("in", 200)
    heard = await control.instance_hears("in")
    assert (heard.order.kind, term_of(heard.order.volume.epoch)) == (Order.WRITE, 256)
    assert not (await control.beat("r2")).replicas
    assert (await control.events("in")).count(Event.PROMOTED) == 1
    with pytest.raises(BadUsage, match="not being imported"):
        await control.backups.promote("main")


async def test_invalid_specs_are_refused(control):
    for origin, spec, why in (
        (None, {"backup_retention_days": 36}, "from 1 to 35 days"),
        (RESTORE | {"source": "main"}, {}, "one of a cluster"),
        (RESTORE | {"physical_import": True}, {}, "one of a cluster"),
        (RESTORE, {"snapshot": True}, "snapshot is taken of a cluster"),
        ({"archive": {"backup": "../x"}}, {}, "by uid"),
        ({"archive": {"backup": "u", "url": "s3://key:hunter2@b"}}, {}, "credentials"),
        ({"physical_import": True, "lsn": 5}, {}, "no time or LSN"),
        ({"physical_import": True}, {"engine": "mysql"}, "only PostgreSQL"),
    ):
        with pytest.raises(BadUsage, match=why) as refusal:
            await control.create("new", origin, **spec)
        assert "hunter2" not in refusal.value.message
    assert await control.catalog.find("new") is None


class Replicator(replicator_pb2_grpc.ReplicatorServicer):
    def __init__(self):
        self.cancelled = asyncio.Event()

    async def ListBackups(self, request, context):  # noqa: N802
        return replicator_pb2.BackupListing(url=request.archive.url)

    async def DeleteBackup(self, request, context):  # noqa: N802
        raise BadUsage("there is none")

    async def VerifyBackups(self, request, context):  # noqa: N802
        try:
            yield replicator_pb2.Verification(objects=1)
            await asyncio.Event().wait()
        finally:
            self.cancelled.set()


async def test_calls_are_forwarded_with_their_errors_and_cancellations(control, monkeypatch):
    assert not (await control.backups.listing(cached=True)).url
    assert not control.runtime.ensured
    with monkeypatch.context() as patch, pytest.raises(BadUsage, match="no replicator"):  # noqa: PT012
        patch.setattr(forwarding, "START_S", 0)
        await control.backups.listing()

    replicator, server = Replicator(), make_server()
    replicator_pb2_grpc.add_ReplicatorServicer_to_server(replicator, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    control.stack.push_async_callback(server.stop, None)
    listing = asyncio.create_task(control.backups.listing(replicator_pb2.ArchiveAccess(url="u")))
    await until_async(lambda: control.runtime.ensured > 0)
    await control.beat(address=f"127.0.0.1:{port}")
    assert (await listing).url == "u"
    with pytest.raises(BadUsage, match="there is none"):
        await control.backups.delete("x")
    async with aclosing(control.backups.verify()) as verifications:
        assert (await anext(verifications)).objects == 1
    await asyncio.wait_for(replicator.cancelled.wait(), TIMEOUT_S)
