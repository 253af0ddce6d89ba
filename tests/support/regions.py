"""Linked local fleets for tests, driven by the `boreal` command and the control plane's client."""

from __future__ import annotations

import asyncio
import itertools
import shutil
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from boreal.client.control import connect
from boreal.engines import MYSQL, POSTGRES
from boreal.local import cluster
from boreal.names import FIRST
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Member, MemberState
from boreal_cli.lifecycle import kill_all
from boreal_cli.regions import current
from tests.e2e.local import BOREAL, LocalCluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.waiting import TIMEOUT_S, until

EAST, WEST, EUROPE = "us-east-2", "us-west-2", "eu-west-1"
_numbers = itertools.count(1)


class RegionalCluster(LocalCluster):
    """A cluster in a linked fleet. Its connection strings have the password that is valid now."""

    @property
    def region(self):
        return self.config.region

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

    def read(self, statement):
        """`query` at the reader endpoint."""
        return self.query(statement, self.reader_dsn)

    def control(self, call):
        """The result of `call`, a coroutine function that takes the `ControlClient`."""

        async def ask():
            async with connect(self.config) as control:
                return await call(control)

        return asyncio.run(ask())

    def global_(self, verb, *arguments, check=True):
        """Run `boreal global VERB` in this region; return what it printed."""
        done = subprocess.run(
            [BOREAL, "global", verb, f"--data-dir={self.config.fleet}", *map(str, arguments)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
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

    def kill_region(self):
        """kill -9 every process of its fleet, as `boreal kill --all` does."""
        kill_all(self.config.fleet)

    def revive_region(self):
        """`boreal up` of its fleet; return what that printed."""
        return LocalCluster(self.config.fleet).boreal("up")

    def sibling(self, name):
        """Another cluster of its fleet."""
        home = cluster.directory_of(self.config.fleet, name)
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
    directory = Path(tempfile.mkdtemp(prefix="boreal-", dir="/var/tmp"))
    directory.chmod(0o755)  # the server's account must get in
    fleet = cluster_at(directory, secondary_of.config.engine if secondary_of else engine)
    origin = f"--secondary-of={secondary_of.directory}" if secondary_of else f"--engine={engine}"
    try:
        fleet.up(f"--region={name}", f"--readers={readers}", origin, *options)
        yield fleet
    finally:
        try:
            if (directory / "cluster.json").exists():
                fleet.kill_region()  # far quicker than a clean stop
            fleet.boreal("down")
        finally:
            shutil.rmtree(directory)


@dataclass(frozen=True)
class GlobalPair:
    """A global cluster with two members, named by their roles at its creation."""

    name: str
    primary: RegionalCluster
    secondary: RegionalCluster


@contextmanager
def global_cluster(one, other, engine=POSTGRES, *, readers=1, encrypt=False):
    """A new global cluster on two linked fleets: its primary in `one`. Removed afterwards."""
    name = f"global-{next(_numbers)}"
    with ExitStack() as stack:
        options = ("--pause-after=never", f"--engine={engine}", *(("--encrypt",) * encrypt))
        for fleet in (one, other):
            stack.callback(_drop, fleet, name)
        stack.callback(_dissolve, one, name)
        one.boreal("create", name, *options)
        record = GlobalCluster(name=name, members=[Member(region=one.region, cluster=name)])
        one.control(lambda control: control.regions.create(record))
        spec = ClusterSpec(name=name, origin=Origin(global_cluster=name))
        for _ in range(readers):
            spec.instances.add(tier=1)
        other.catalog(lambda catalog: catalog.create(spec))
        secondary = other.sibling(name)
        other.boreal("up", f"--cluster={name}")
        yield GlobalPair(name, one.sibling(name), secondary)


def _dissolve(fleet, name):
    async def dissolve(control):
        if state := await control.regions.find(name):
            record = state.record
            for member in sorted(record.members, key=lambda each: each.region == record.primary):
                await control.regions.detach(name, member.region)
            await control.regions.delete(name)

    fleet.control(dissolve)


def _drop(fleet, name):
    def find():
        return fleet.catalog(lambda catalog: catalog.find(name))

    if find():
        until(lambda: not find().state.HasField("membership"), f"{name} to be detached")
        fleet.boreal("drop", name, "--yes")
