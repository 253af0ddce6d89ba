"""Goal: kill -9 of any process at any step of a seeding, a switchover or a rejoin loses nothing,
and ends with one primary that the other region follows.

Method: two regions 200 ms apart, and a ledger at the global endpoint. A control plane logs each
step once it is committed; the victim is killed as that line appears, and is started again. CI runs
a few of the cases, and `make long` all of them.
"""

import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Event

import pytest

from boreal.errors import BorealError
from boreal.local.cluster import directory_of
from boreal.local.processes import LocalProcesses
from boreal.names import CONTROL
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from boreal.rpc.generated.regions_pb2 import GlobalCluster, GlobalClusterState, Member, MemberState
from lab.workloads.ledger_run import LedgerRun
from tests.support.regions import EAST, WEST, region
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.regions

GLOBAL = "main-global"
OLD, NEW = "old", "new"
"""The region that has the primary at the start, and the other one."""
VICTIMS = list(itertools.product((OLD, NEW), (CONTROL, "replicator", "db-1", "sn-1")))
IN_CI = {
    "seeding-base_image-new-replicator",
    "switchover-sealing-old-replicator",
    "switchover-promoting-new-control",
    "rejoin-saving_tail-old-control",
}
_tables = (f"kills_{number}" for number in itertools.count())


def case(change, step, side, process):
    name = f"{change}-{step}-{side}-{process}".replace(" ", "_")
    marks = () if name in IN_CI else pytest.mark.long
    return pytest.param(step, side, process, id=name, marks=marks)


def cases(change, steps):
    return [case(change, step, *victim) for step in steps for victim in VICTIMS]


@pytest.fixture(scope="module")
def fleets():
    with (
        region(EAST, "--postgres=bundled") as east,
        region(WEST, "--round-trip=200ms", secondary_of=east, readers=1) as west,
    ):
        yield east, west


@pytest.fixture
def sides(fleets):
    """The first clusters by side, once all is calm."""
    primary, secondary = settled(*fleets)
    return {OLD: primary, NEW: secondary}


def settled(one, other):
    """The primary and the secondary, once both agree, and a writer and a reader serve."""

    def roles():
        with suppress(BorealError):
            states = [one.global_state(), other.global_state()]
            if all(states) and states[0].record == states[1].record and all(map(is_calm, states)):
                return (one, other) if states[0].record.primary == one.region else (other, one)
        return None

    return until(roles, "one primary that the other region follows")


def is_calm(state):
    def works(member):
        is_primary = member.region == state.record.primary
        follows = member.stage == MemberState.FOLLOWING and member.connected
        serves = any(each.serving and each.writer == is_primary for each in member.instances)
        return serves and (is_primary or follows)

    has_both = len(state.members) == 2
    return state.change == GlobalClusterState.NONE and has_both and all(map(works, state.members))


def logs(member, **fields):
    """A condition: from now on, the control plane has logged a line with these fields."""
    path = LocalProcesses(member.config.fleet).log_path(CONTROL)
    offset = path.stat().st_size

    def has_line():
        with path.open("rb") as log:
            log.seek(offset)
            lines = [each for each in log if each.startswith(b"{") and each.endswith(b"\n")]
        return any(fields.items() <= json.loads(line).items() for line in lines)

    return has_line


@contextmanager
def killing(processes, name, reached):
    """Kill the process as soon as `reached()`, and start it again, while the block runs."""
    given_up = Event()

    def kill():
        deadline = time.monotonic() + TIMEOUT_S
        while not reached():  # `until` would poll too slowly to meet a step
            if given_up.wait(0.002):
                return
            assert time.monotonic() < deadline, "the step was never reached"
        processes.kill(name)
        processes.revive(name)

    with ThreadPoolExecutor(1) as pool:
        killed = pool.submit(kill)
        try:
            yield
            killed.result()
        finally:
            given_up.set()


def rows_of(query, table):
    return set(query(f"select client, number from lab_{table}"))


def converged(primary, secondary, table):
    """The ledger's rows, once the secondary's reader has the same as the writer."""
    rows = rows_of(primary.query, table)
    until(lambda: rows_of(secondary.read, table) == rows, "the reader to have the writer's rows")
    return rows


def tails(cluster):
    entries = cluster.catalog(lambda catalog: catalog.listing()).entries
    return [each.spec.name for each in entries if each.spec.name.startswith("unplanned-")]


@pytest.mark.parametrize(
    ("step", "side", "process"),
    cases("switchover", ("yielding", "sealing", "draining", "comparing", "promoting")),
)
def test_a_switchover_is_completed_or_undone(sides, step, side, process):
    old, new, table = sides[OLD], sides[NEW], next(_tables)
    reached = logs(new if step == "promoting" else old, new=step)
    with LedgerRun(new.global_dsn, table, clients=2) as ledger:
        ledger.progress()
        # The call may fail with the process; the regions must come to an end without it.
        with (
            killing(LocalProcesses(sides[side].directory), process, reached),
            suppress(BorealError),
        ):
            old.control(lambda control: control.regions.switchover(GLOBAL, new.region))
        primary, secondary = settled(old, new)
        ledger.progress()
    assert ledger.rows() <= converged(primary, secondary, table)
    assert tails(old) + tails(new) == []


@pytest.mark.parametrize(
    ("step", "side", "process"),
    cases("rejoin", ("comparing", "sealing tail", "saving tail", "reseeding")),
)
def test_a_former_primary_rejoins_and_keeps_its_tail(sides, step, side, process):
    old, new, table = sides[OLD], sides[NEW], next(_tables)
    with LedgerRun(old.global_dsn, table, clients=2) as ledger:
        exists = f"select to_regclass('lab_{table}') is not null"
        until(lambda: new.read(exists) == [(True,)], "the table, which the failover must not lose")
        ledger.progress()
        reached = logs(old, new=step)
        with (
            killing(LocalProcesses(sides[side].directory), process, reached),
            suppress(BorealError),
        ):
            new.control(lambda control: control.regions.failover(GLOBAL, new.region))
        assert settled(old, new) == (new, old)
        ledger.progress()
    lost = ledger.rows() - converged(new, old, table)
    (snapshot,) = tails(old)
    old.boreal("clone", "tail", f"--from={snapshot}")
    try:
        assert lost, "the old primary wrote nothing while the news travelled"
        assert lost <= rows_of(old.sibling("tail").query, table)
    finally:
        for name in ("tail", snapshot):
            old.boreal("drop", name, "--yes")


@pytest.fixture(scope="module")
def source(fleets):
    """The only member of the global cluster `seeded`."""
    east, _ = fleets
    east.boreal("create", "source", "--pause-after=never")
    record = GlobalCluster(name="seeded", members=[Member(region=EAST, cluster="source")])
    east.control(lambda control: control.regions.create(record))
    return east.sibling("source")


def copies(fleet, name, step):
    def has_reached():
        entry = fleet.catalog(lambda catalog: catalog.find(name))
        return entry is not None and (entry.state.restore.step == step or entry.state.volume_id)

    return has_reached


@pytest.mark.parametrize(
    ("step", "side", "process"), cases("seeding", ("seeding", "base image", "following"))
)
def test_a_secondary_is_seeded(fleets, source, step, side, process):
    (east, west), table = fleets, next(_tables)
    name = table.replace("_", "-")
    spec = ClusterSpec(name=name, origin=Origin(global_cluster="seeded"))
    spec.instances.add(tier=1)
    if step == "base image":
        reached = copies(west, name, step)
    else:
        reached = logs(west, cluster=name, new=step)
    fleet = east if side == OLD else west
    home = fleet.directory
    if process == "db-1":
        home = source.directory if side == OLD else directory_of(west.directory, name)
        reached = both(reached, lambda: LocalProcesses(home).status(process).alive)

    async def add(control):
        if await control.catalog.find(name) is None:
            await control.catalog.create(spec)

    with LedgerRun(source.dsn, table) as ledger:
        with killing(LocalProcesses(home), process, reached):
            until(lambda: attempt(west, add), "the secondary to be added")
        primary, secondary = settled(source, west.sibling(name))
        ledger.progress()
    assert ledger.rows() <= converged(primary, secondary, table)
    east.control(lambda control: control.regions.detach("seeded", WEST))
    until(lambda: not secondary.entry().state.HasField("membership"), "the detach")
    west.boreal("drop", name, "--yes")


def both(first, second):
    return lambda: first() and second()


def attempt(fleet, call):
    with suppress(BorealError):
        fleet.control(call)
        return True
    return False
