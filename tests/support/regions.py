"""Linked local fleets for tests, driven by the `boreal` command and the control plane's client."""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import psycopg

from boreal.client.control import connect
from boreal.engines import MYSQL, POSTGRES
from boreal.errors import BorealError, UnknownOutcome, Unreachable
from boreal.local import cluster
from boreal.local.command_lines import control_plane_runs
from boreal.names import FIRST, HOST
from boreal.operations import clusters, current
from boreal.operations.lifecycle import kill_all
from boreal.operations.regions import links
from boreal.operations.reporter import Silent
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, MemberState
from tests.e2e.local import LocalCluster, fleet_directory
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.command import run_boreal
from tests.support.incidents import expect, fleet_logs
from tests.support.waiting import until

EAST, WEST, EUROPE = "us-east-2", "us-west-2", "eu-west-1"
GLOBAL = "main-global"
_numbers = itertools.count(1)


class RegionalCluster(LocalCluster):
    """A cluster in a linked fleet. Its connection strings have the password that is valid now."""

    @property
    def region(self):
        return self.config.fleet.region

    @property
    def name(self):
        return self.config.name or FIRST

    @property
    def dsn(self):
        return current.load(self.directory).dsn

    @property
    def reader_dsn(self):
        return current.load(self.directory).reader_dsn

    @property
    def global_dsn(self):
        return current.load(self.directory).global_dsn

    def dsn_of(self, instance):
        return current.load(self.directory).instance_dsn(instance)

    def read(self, statement, **options):
        """`query` at the reader endpoint."""
        return self.query(statement, self.reader_dsn, **options)

    def await_rows(self, statement, rows, **options):
        """Wait until `read` returns `rows`. A PostgreSQL table need not have arrived yet."""

        def has_them():
            with suppress(psycopg.errors.UndefinedTable):
                return self.read(statement, **options) == rows

        until(has_them, f"{len(rows)} rows like {rows[-3:]} from {statement!r} in {self.region}")

    def control(self, call):
        """The result of `call`, a coroutine function that takes the `ControlClient`."""

        async def ask():
            async with connect(self.config) as control:
                return await call(control)

        return asyncio.run(ask())

    def global_(self, verb, *arguments, check=True):
        """Run `boreal global VERB` in this region; return what it printed."""
        where = f"--data-dir={self.config.fleet.directory}"
        done = run_boreal("global", verb, where, *arguments, merged=True)
        assert done.returncode == 0 or not check, f"boreal global {verb} failed:\n{done.stdout}"
        return done.stdout

    def global_state(self):
        """The `GlobalClusterState` of its global cluster, as this region knows it."""
        name = self.entry().state.membership.global_cluster
        return self.control(lambda control: control.regions.find(name, local=True))

    def await_following(self):
        """Return once it is a secondary that receives WAL."""

        def follows():
            state = self.global_state()
            return any(
                each.region == self.region
                and each.stage == MemberState.FOLLOWING
                and each.connected
                for each in (state.members if state else ())
            )

        until(follows, f"{self.name} in {self.region} to follow")

    def switch_over_here(self, name=GLOBAL):
        """Make it the primary of the global cluster `name`, without loss."""
        expect("restart", "failover")
        return self.control(lambda control: control.regions.switchover(name, self.region))

    def fail_over_here(self, name=GLOBAL):
        """Make it the primary of the global cluster `name`, with the WAL that it has."""
        expect("restart", "failover")
        return self.control(lambda control: control.regions.failover(name, self.region))

    def tails(self):
        """The names of the snapshots in which its fleet keeps diverged volumes."""
        entries = self.catalog(lambda catalog: catalog.listing()).entries
        return [each.spec.name for each in entries if each.spec.name.startswith("unplanned-")]

    def stores_in_the_clear(self, name, word):
        """Whether a storage node's file of the cluster or snapshot `name` contains `word`."""
        volume = self.catalog(lambda catalog: catalog.get(name)).state.volume_id
        found = []
        for path in self.config.fleet.directory.glob(f"sn-*/volumes/{volume}"):
            for directory, _, files in os.walk(path):
                for file in files:
                    with suppress(FileNotFoundError):  # a running node deletes files
                        found.append(word.encode() in Path(directory, file).read_bytes())
        assert found, f"{volume} has no files"
        return any(found)

    def drop(self, *names):
        """Drop those of these clusters and snapshots that its fleet has."""
        fleet_logs.open_new()
        for name in names:
            if self.catalog(lambda catalog, name=name: catalog.find(name)):
                asyncio.run(
                    clusters.drop(cluster.load(self.config.fleet.directory), name, Silent())
                )

    def kill_region(self):
        """kill -9 every process of its fleet, as `boreal kill --all` does."""
        expect("restart", "failover")
        kill_all(self.config.fleet.directory)

    def revive_region(self):
        """`boreal up` of its fleet; return what that printed."""
        return LocalCluster(self.config.fleet.directory).boreal("up")

    def sibling(self, name):
        """Another cluster of its fleet."""
        home = cluster.directory_of(self.config.fleet.directory, name)
        until((home / "cluster.json").exists, f"the directory of {name}")
        return cluster_at(home, cluster.load(home).engine)


class RegionalMysqlCluster(RegionalCluster, MysqlCluster):
    """The same with PyMySQL."""


def cluster_at(directory, engine):
    return (RegionalMysqlCluster if engine == MYSQL else RegionalCluster)(directory)


@contextmanager
def region(name, *options, engine=POSTGRES, secondary_of=None, readers=0):
    """A running fleet, gone afterwards. `options` are those of `boreal up`.

    With `secondary_of`, a fleet, its first cluster is a secondary, headless without `readers`.
    """
    origin = f"--secondary-of={secondary_of.directory}" if secondary_of else f"--engine={engine}"
    with fleet_directory() as directory:
        fleet = cluster_at(directory, secondary_of.config.engine if secondary_of else engine)
        fleet.up(f"--region={name}", f"--readers={readers}", origin, *options)
        yield fleet
        expect("restart", "failover")
        kill_all(directory)  # far quicker than a clean stop


class SharedRegions:
    """A primary and a secondary region, which start when a test first needs them."""

    def __init__(self):
        self._stack = ExitStack()
        self._fleets = None

    def acquire(self):
        """The fleets us-east-2 and us-west-2."""
        if self._fleets is None:
            options = ("--postgres=bundled", "--setting=rds.logical_replication=1")  # for slots
            east = self._stack.enter_context(region(EAST, *options))
            west = self._stack.enter_context(region(WEST, secondary_of=east, readers=1))
            self._fleets = settled(east, west)
        return self._fleets

    def close(self):
        """Delete both fleets; `acquire` then starts new ones."""
        self._fleets = None
        self._stack.close()


def roles(one, other):
    """The primary and the secondary, if both agree on that and their instances serve."""
    with suppress(BorealError):
        states = [one.global_state(), other.global_state()]
        if all(states) and states[0].record == states[1].record and all(map(_is_steady, states)):
            return (one, other) if states[0].record.primary == one.region else (other, one)
    return None


def _is_steady(state):
    def works(member):
        is_primary = member.region == state.record.primary
        follows = member.stage == MemberState.FOLLOWING and member.connected
        serves = member.instances and all(each.serving for each in member.instances)
        writes = any(each.writer for each in member.instances)
        return serves and writes == is_primary and (is_primary or follows)

    has_both = len(state.members) == 2
    return state.change == GlobalClusterState.NONE and has_both and all(map(works, state.members))


def settled(one, other):
    """Wait for `roles`, and return them."""
    return until(lambda: roles(one, other), "one primary that the other region follows")


def restore_roles(primary, secondary):
    """Give two first clusters these roles again, and drop the snapshots of their failovers."""
    for fleet in (primary, secondary):
        if not control_plane_runs(fleet.config):
            fleet.revive_region()
    if settled(primary, secondary) != (primary, secondary):
        primary.switch_over_here()
        settled(primary, secondary)
    for fleet in (primary, secondary):
        fleet.drop(*fleet.tails())


def link(*fleets, round_trip_ms=None):
    """Link the fleets, or change their simulated distance; return once the links work."""
    asyncio.run(links.link_all([each.config for each in fleets], round_trip_ms, Silent()))


@contextmanager
def partitioned(*fleets):
    """Within it, the links between these fleets lead to a port that refuses connections."""
    names = {each.region for each in fleets}

    async def misdirect(control):
        for state in (await control.regions.links()).links:
            if state.link.region in names:
                state.link.address = address
                await control.regions.add_link(state.link)

    def is_cut(fleet):
        known = fleet.control(lambda control: control.regions.links()).links
        return all(address in each.error for each in known if each.link.region in names)

    invitations = [each.control(lambda control: control.regions.invite()) for each in fleets]
    with socket.socket() as refusing:
        refusing.bind((HOST, 0))
        address = f"{HOST}:{refusing.getsockname()[1]}"
        try:
            for fleet in fleets:
                fleet.control(misdirect)
            until(lambda: all(map(is_cut, fleets)), "the links to fail")
            yield
        finally:
            for fleet, invitation in itertools.product(fleets, invitations):
                if invitation.region != fleet.region:
                    until(partial(_accepts, fleet, invitation), "the link to be restored")


def _accepts(fleet, invitation):
    with suppress(Unreachable, UnknownOutcome):  # a test may kill a control plane meanwhile
        asyncio.run(links.accept(fleet.config, invitation, None))
        return True
    return False


@dataclass(frozen=True)
class GlobalPair:
    """A global cluster with two members, named by their roles at its creation."""

    name: str
    primary: RegionalCluster
    secondary: RegionalCluster


@contextmanager
def primary_cluster(one, other, engine=POSTGRES, *, encrypt=False):
    """A new cluster in `one`, the only member of a global cluster of the same name.

    It is a clone of the first cluster if possible. Afterwards that name is removed in both fleets.
    """
    name = f"global-{next(_numbers)}"
    with ExitStack() as stack:
        for fleet in (one, other):
            stack.callback(drop_detached, fleet, name)
        stack.callback(_dissolve, one, name)
        if engine == POSTGRES and not encrypt:
            one.boreal("clone", name, "--pause-after=never")
        else:
            options = (f"--engine={engine}", *(("--encrypt",) * encrypt))
            one.boreal("create", name, "--pause-after=never", *options)
        one.global_("create", name, f"--cluster={name}")
        yield one.sibling(name)


@contextmanager
def global_cluster(one, other, engine=POSTGRES, *, readers=1, **options):
    """A `primary_cluster` with a secondary in `other`, as a `GlobalPair`."""
    with primary_cluster(one, other, engine, **options) as primary:
        other.global_("add", primary.name, f"--readers={readers}")
        yield GlobalPair(primary.name, primary, other.sibling(primary.name))


def _dissolve(fleet, name):
    async def dissolve(control):
        if state := await control.regions.find(name):
            record = state.record
            for member in sorted(record.members, key=lambda each: each.region == record.primary):
                await control.regions.detach(name, member.region)
            await control.regions.delete(name)

    fleet.control(dissolve)


def drop_detached(fleet, name):
    """Drop a former member, once its region knows that it was detached."""

    def find():
        return fleet.catalog(lambda catalog: catalog.find(name))

    if find():
        until(lambda: not find().state.HasField("membership"), f"{name} to be detached")
        fleet.drop(name)
