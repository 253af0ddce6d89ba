"""Goal: kill -9 of any process at any step of a seeding, a switchover or a rejoin loses nothing,
and ends with one primary that the other region follows.

Method: two regions 200 ms apart, and a ledger at the global endpoint. A control plane logs each
step once it is committed; the victim is killed as that line appears, and is started again. CI has
a switchover and a rejoin; `make long` has each step, with a victim that its seed chooses.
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
from boreal.security.encrypted_output import decrypt_lines
from lab.workloads.ledger_run import LedgerRun
from tests.support.incidents import expect
from tests.support.regions import (
    GLOBAL,
    WEST,
    drop_detached,
    link,
    partitioned,
    primary_cluster,
    restore_roles,
    settled,
)
from tests.support.seeds import sample
from tests.support.waiting import TIMEOUT_S, until

OLD, NEW = "old", "new"
"""The region that has the primary at the start, and the other one."""
VICTIMS = list(itertools.product((OLD, NEW), (CONTROL, "replicator", "db-1", "sn-1")))
RATE = 5
"""A client's commits per second while a volume is copied. More only slow the copy down."""
IN_CI = {("switchover", "yielding"): (OLD, "db-1"), ("rejoin", "sealing tail"): (OLD, "sn-1")}
_tables = (f"kills_{number}" for number in itertools.count())


def case(change, step, victim, *marks):
    name = "-".join((change, step, *victim)).replace(" ", "_")
    return pytest.param(step, *victim, id=name, marks=marks)


def cases(change, steps):
    found = []
    for step in steps:
        if in_ci := IN_CI.get((change, step)):
            found.append(case(change, step, in_ci))
        victims = sample(f"{change}/{step}", [each for each in VICTIMS if each != in_ci])
        found += (case(change, step, victim, pytest.mark.long) for victim in victims)
    return found


@pytest.fixture(scope="module")
def fleets(fleets):
    link(*fleets, round_trip_ms=200)
    yield fleets
    link(*fleets, round_trip_ms=0)
    restore_roles(*fleets)


@pytest.fixture
def sides(fleets):
    """The first clusters by side, once their roles have settled."""
    primary, secondary = settled(*fleets)
    return {OLD: primary, NEW: secondary}


def logs(member, **fields):
    """A condition: from now on, the control plane has logged a line with these fields."""
    processes = LocalProcesses(member.config.fleet.directory)
    path = processes.log_path(CONTROL)
    offset = path.stat().st_size

    def has_line():
        with path.open("rb") as log:
            log.seek(offset)
            written = decrypt_lines(log.read(), processes.log_key).splitlines(keepends=True)
        lines = [each for each in written if each.startswith(b"{") and each.endswith(b"\n")]
        return any(fields.items() <= json.loads(line).items() for line in lines)

    return has_line


@contextmanager
def killing(processes, name, reached):
    """Kill the process as soon as `reached()`, and start it again, while the block runs."""
    expect("restart")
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


def all_rows(table):
    return f"select client, number from lab_{table} order by 1, 2"


def converged(primary, secondary, table):
    """The ledger's rows, once the secondary's reader has the same as the writer."""
    rows = primary.query(all_rows(table))
    secondary.await_rows(all_rows(table), rows, across_restarts=True)
    return set(rows)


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
    assert old.tails() + new.tails() == []


@pytest.mark.parametrize(
    ("step", "side", "process"),
    cases("rejoin", ("comparing", "sealing tail", "saving tail", "reseeding")),
)
def test_a_cut_off_primary_rejoins_and_keeps_its_tail(sides, step, side, process):
    old, new = sides[OLD], sides[NEW]
    with (
        checked_failover(old, new) as ledger,
        killing(LocalProcesses(sides[side].directory), process, logs(old, new=step)),
        partitioned(old, new),
    ):
        new.fail_over_here()
        ledger.progress()


@pytest.mark.parametrize(("step", "side", "process"), cases("failover", ("comparing",)))
def test_a_connected_primary_rejoins_and_keeps_its_tail(sides, step, side, process):
    """The former primary compares while the new one is still being promoted."""
    old, new = sides[OLD], sides[NEW]
    with (
        checked_failover(old, new, rate=30),
        killing(LocalProcesses(sides[side].directory), process, logs(old, new=step)),
        suppress(BorealError),
    ):
        new.fail_over_here()


@contextmanager
def checked_failover(old, new, rate=RATE):
    """Run a ledger while the block fails over. The lost commits must be in a snapshot of `old`."""
    table = next(_tables)
    try:
        with LedgerRun(old.global_dsn, table, clients=2, rate=rate) as ledger:
            new.await_rows(f"select count(*) > 0 from lab_{table}", [(True,)])
            yield ledger
            assert settled(old, new) == (new, old)
            ledger.progress()
        lost = ledger.rows() - converged(new, old, table)
        assert lost, "the former primary committed nothing after the failover"
        (snapshot,) = old.tails()
        old.boreal("clone", "tail", f"--from={snapshot}")
        assert lost <= set(old.sibling("tail").query(all_rows(table)))
    finally:
        old.drop("tail", *old.tails())


@pytest.fixture(scope="module")
def source(east, west):
    with primary_cluster(east, west) as primary:
        yield primary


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
    spec = ClusterSpec(name=name, origin=Origin(global_cluster=source.name))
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

    with LedgerRun(source.dsn, table, rate=RATE) as ledger:
        with killing(LocalProcesses(home), process, reached):
            until(lambda: attempt(west, add), "the secondary to be added")
        primary, secondary = settled(source, west.sibling(name))
        ledger.progress()
    assert ledger.rows() <= converged(primary, secondary, table)
    east.control(lambda control: control.regions.detach(source.name, WEST))
    drop_detached(west, name)


def both(first, second):
    return lambda: first() and second()


def attempt(fleet, call):
    with suppress(BorealError):
        fleet.control(call)
        return True
    return False
