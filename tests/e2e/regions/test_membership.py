"""Goal: the control planes keep a global cluster in one consistent state, whatever happens to it.

Method: real linked fleets, driven through the Regions service. The interleavings are tested on the
pure core (tests/unit/control_plane/test_global_transitions.py).
"""

import shutil

import pytest

from boreal.errors import BadUsage, NotNow
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from boreal.rpc.generated.control_pb2 import Event
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Link, Member
from tests.support.regions import EAST, EUROPE, WEST, drop_detached, partitioned
from tests.support.waiting import until


def events(member, kind):
    return [each for each in member.control(lambda control: control.events()) if each.kind == kind]


def regions_of(member):
    return [each.region for each in member.global_state().record.members]


def await_rows(member, table, *expected):
    rows = [(each,) for each in expected]
    member.await_rows(f"select id from {table} order by id", rows, across_restarts=True)


def await_own_password(member):
    """Wait until a detached member's writer, which may restart, takes its fleet's password."""
    until(lambda: not member.entry().state.HasField("membership"), "the detach")
    member.query("select 1", across_restarts=True)


def restored_tail(member, table):
    """The rows in the snapshot of its diverged volume."""
    (saved,) = events(member, Event.GLOBAL_TAIL_SAVED)
    member.boreal("restore", "tail", f"--snapshot={saved.instance}")
    return [each for (each,) in member.sibling("tail").query(f"table {table} order by id")]


def test_what_a_member_cannot_do_is_refused_with_the_reason(east, west):
    def create(**fields):
        origin = Origin(global_cluster=fields.pop("of", "main-global"))
        return lambda control: control.catalog.create(
            ClusterSpec(name="x", origin=origin, **fields)
        )

    def stop(spec):
        spec.power = ClusterSpec.STOPPED

    link = west.control(lambda control: control.regions.invite())
    other_fleet = Link(region=WEST, fleet="x", address=link.address, authority=link.authority)
    again = GlobalCluster(name="again", members=[Member(region=WEST, cluster="main")])
    for fleet, call, why in (
        (west, create(), "a region has one member"),
        (west, create(of="nothing"), "no global cluster"),
        (west, create(engine="mysql"), "has the engine postgres"),
        (west, create(pause_after_s=60), "paused"),
        (west, lambda control: control.change_settings({"work_mem": "9MB"}, ()), "follow"),
        (west, lambda control: control.failover(""), "is a secondary"),
        (west, lambda control: control.backups.promote("main"), "is a secondary"),
        (west, lambda control: control.regions.detach("main-global", EAST), "detached last"),
        (west, lambda control: control.regions.delete("main-global"), "has members"),
        (west, lambda control: control.regions.failover("main-global", EAST), "already"),
        (west, lambda control: control.regions.switchover("main-global", EUROPE), "no member"),
        (east, lambda control: control.catalog.update("main", stop), "stopped"),
        (east, lambda control: control.regions.create(again), "member of the global cluster"),
        (east, lambda control: control.regions.add_link(other_fleet), "another fleet"),
        (east, lambda control: control.regions.add_link(Link(region=EUROPE)), "no address"),
        (east, lambda control: control.regions.remove_link(WEST), "has members"),
    ):
        with pytest.raises(BadUsage, match=why):
            fleet.control(call)
    assert west.catalog(lambda catalog: catalog.find("x")) is None


def test_a_global_cluster_without_members_is_managed_from_any_region(east, west):
    def in_west(call, *arguments):
        return west.control(lambda control: getattr(control.regions, call)(*arguments))

    wanted = GlobalCluster(name="empty", engine="postgres", deletion_protection=True)
    record = east.control(lambda control: control.regions.create(wanted)).record
    with pytest.raises(BadUsage, match="already"):
        in_west("create", wanted)
    with pytest.raises(BadUsage, match="protection"):
        in_west("delete", "empty")
    record.name, record.deletion_protection = "renamed", False
    in_west("modify", record)
    with pytest.raises(NotNow, match="changed meanwhile"):
        in_west("modify", record)

    west.catalog(lambda catalog: catalog.create(ClusterSpec(name="bare")))
    for _ in range(2):
        assert in_west("add_primary", "renamed", "bare").record.primary == WEST
    assert not east.control(lambda control: control.regions.find("renamed", local=True))
    assert "boreal global detach" in west.boreal("drop", "bare", "--yes", check=False)
    assert not in_west("detach", "renamed", WEST).record.members
    west.boreal("drop", "bare", "--yes")
    east.control(lambda control: control.regions.delete("renamed"))
    assert in_west("find", "renamed") is None


@pytest.mark.expects("restart")
@pytest.mark.long
def test_a_headless_secondary_takes_over_with_the_settings_and_is_left_alone(make_global):
    pair = make_global(readers=0)
    first, second = pair.primary, pair.secondary
    first.control(lambda control: control.change_settings({"work_mem": "9MB"}, ()))
    first.query("create table kept as select 1 as id")
    change = first.control(lambda control: control.regions.switchover(pair.name, WEST))
    assert change.state.record.primary == WEST
    assert second.query("select current_setting('work_mem'), id from kept") == [("9MB", 1)]
    assert second.entry().state.membership.foreign_password
    first.await_following()
    for member in (first, second):
        until(lambda m=member: events(m, Event.GLOBAL_SWITCHOVER_COMPLETED), "the event")

    second.query("create unlogged table cached as select 1")
    # Each one becomes a cluster of its own, with its own fleet's password.
    for member, row in ((first, 2), (second, 3)):
        second.control(lambda control, m=member: control.regions.detach(pair.name, m.region))
        await_own_password(member)
        member.query(f"insert into kept values ({row})")
        assert member.query("table kept order by id") == [(1,), (row,)]
    assert second.query("table cached") == [(1,)]


@pytest.mark.expects("restart")
@pytest.mark.long
def test_a_backtracked_clone_is_a_primary_and_a_secondary_can_be_made_again(east, west):
    east.query("create table cloned as select 1 as id")
    east.boreal("clone", "branch", "--pause-after=never")
    primary = east.sibling("branch")
    ((lsn,),) = primary.query("select pg_current_wal_flush_lsn()::text")
    primary.query("insert into cloned values (2)")
    primary.boreal("backtrack", f"--to={lsn}")
    members = [Member(region=EAST, cluster="branch")]
    record = GlobalCluster(name="branch", members=members)
    west.control(lambda control: control.regions.create(record))
    spec = ClusterSpec(name="branch", origin=Origin(global_cluster="branch"))
    west.catalog(lambda catalog: catalog.create(spec))
    west.control(lambda control: control.regions.detach("branch", WEST))  # while it is seeded
    drop_detached(west, "branch")
    spec.backup_retention_days = 1
    west.catalog(lambda catalog: catalog.create(spec))
    secondary = west.sibling("branch")
    secondary.await_following()
    secondary.boreal("clone", "of-secondary")
    assert west.sibling("of-secondary").query("table cloned") == [(1,)]
    until(lambda: secondary.entry().state.backup.windows, "the secondary's backup")
    for region in (WEST, EAST):
        west.control(lambda control, region=region: control.regions.detach("branch", region))
    west.control(lambda control: control.regions.delete("branch"))
    for fleet, name in ((west, "of-secondary"), (west, "branch"), (east, "branch")):
        drop_detached(fleet, name)


@pytest.mark.long
def test_a_cut_off_primary_fails_over_locally_and_later_its_store_is_put_back(make_region):
    first = make_region(EAST, "--retention=1", readers=1)
    first.query("create table orders as select 1 as id")
    second = make_region(WEST, secondary_of=first, readers=1)
    await_rows(second, "orders", 1)

    with partitioned(first, second):
        second.control(lambda control: control.regions.failover("main-global", WEST))
        second.query("insert into orders values (2)")
        second.control(lambda control: control.change_settings({"work_mem": "9MB"}, ()))
        for row in (3, 4):
            first.boreal("wait", "--readers=1")
            first.boreal("failover")
            first.query(f"insert into orders values ({row})")
        backed_up = until(lambda: first.entry().state.backup.windows, "a backup")[-1].to_unix_us
    until(lambda: events(first, Event.GLOBAL_FOLLOWING), "the reseeding")
    await_rows(first, "orders", 1, 2)
    assert restored_tail(first, "orders") == [1, 3, 4]
    first.await_rows("show work_mem", [("9MB",)], across_restarts=True)
    assert first.sibling("tail").query("show work_mem") != [("9MB",)]
    until(lambda: first.entry().state.backup.windows[-1].to_unix_us > backed_up, "the backup")

    # A store from before a switchover still says that this region is the primary.
    first.control(lambda control: control.regions.switchover("main-global", EAST))
    second.await_following()
    first.boreal("kill", "control")
    store, copy = first.directory / "control", first.directory / "control.copy"
    shutil.copytree(store, copy)
    first.boreal("restart", "control")
    first.boreal("wait", "--readers=1")
    until(lambda: all(node["alive"] for node in first.status()["storage"]), "the storage nodes")
    first.control(lambda control: control.regions.switchover("main-global", WEST))
    second.query("insert into orders values (5)")
    await_rows(first, "orders", 1, 2, 5)
    first.boreal("kill", "control")
    shutil.rmtree(store)
    copy.rename(store)
    first.boreal("restart", "control", check=False)
    until(lambda: "boreal recover" in first.boreal("status", check=False), "the state's refusal")
    second.query("insert into orders values (6)")
    first.boreal("recover")
    first.await_following()
    await_rows(first, "orders", 1, 2, 5, 6)
    assert len(events(first, Event.GLOBAL_TAIL_SAVED)) == 1


@pytest.mark.long
def test_two_failovers_at_once_leave_one_primary_and_an_absent_member_is_detached(make_region):
    first = make_region(EAST)
    first.query("create table orders as select 1 as id")
    west, europe = (make_region(name, secondary_of=first, readers=1) for name in (WEST, EUROPE))
    for each in (west, europe):
        await_rows(each, "orders", 1)
    first.kill_region()
    with partitioned(west, europe):
        for each, row in ((west, 2), (europe, 3)):
            each.fail_over_here()
            each.query(f"insert into orders values ({row})")
        europe.control(lambda control: control.regions.detach("main-global", EAST))

        first.revive_region()
    until(lambda: events(west, Event.GLOBAL_TAIL_SAVED), "the lower term to lose")
    west.await_following()
    await_rows(west, "orders", 1, 3)
    assert restored_tail(west, "orders") == [1, 2]
    assert regions_of(west) == regions_of(europe) == [WEST, EUROPE]
    await_own_password(first)
    first.query("insert into orders values (4)")
