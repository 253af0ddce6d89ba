"""The console's sources of data: the control plane, the AWS API and, locally, process states."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from boreal.client.aws import AwsClient
from boreal.client.control import ControlClient, Place
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import BadUsage, BorealError, UnknownOutcome
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.process_record import ProcessState, look
from boreal.model.identifiers import (
    chosen_database,
    chosen_identifier,
    chosen_master_user,
    find_instance,
    identifier_of,
)
from boreal.names import FIRST, MASTER_USER
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, CatalogListing, ClusterSpec, InstanceSpec
from boreal.rpc.generated.control_pb2 import Event
from boreal_console.blocking import in_daemon_thread

STANDALONE: Final = "db:"
BRANCH: Final = "branch:"
"""The prefix of a DBClusterIdentifier that stands for a branch. One that stands for an RDS instance
has the prefix STANDALONE.
"""
_READ_S: Final = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """The location of the fleet and the AWS variables that `boreal console` was started with."""

    place: Place
    aws_variables: Mapping[str, str]
    before_verb: tuple[str, ...] = ()
    """The options that another `boreal` command needs, in this environment, to reach the fleet."""
    after_verb: tuple[str, ...] = ()


class Fleet:
    """The console's access to one fleet's control plane and AWS API, shared by all browser tabs.

    No read connects to a database, so none resumes a cluster.
    """

    def __init__(self, setup: Setup, control: ControlClient) -> None:
        self.setup = setup
        self.control = control
        self.known = CatalogListing()
        """The catalog's last listing. It keeps the AWS API's pages working while the control plane
        is down.
        """
        self.checked_call = asyncio.Lock()
        """Held from the check of a call's precondition to the end of that call."""
        self._events: dict[str, Sequence[Event]] = {}
        self._aws: AwsClient | None = None

    @property
    def is_local(self) -> bool:
        """Whether the fleet's processes run on this machine, outside containers."""
        return isinstance(self.setup.place, ClusterConfig)

    async def listing(self) -> CatalogListing:
        """Fetch the catalog's listing, and keep it in `known`."""
        try:
            async with asyncio.timeout(stretched_s(2.0)):
                self.known = await self.control.catalog.listing()
        except TimeoutError:
            raise UnknownOutcome("the control plane does not answer") from None
        return self.known

    async def entry(self, name: str) -> CatalogEntry:
        """A cluster as of the last listing. Raises BadUsage if there is none."""
        entry = _cluster(self.known, name) or _cluster(await self.listing(), name)
        if entry is None:
            raise _no_cluster(name)
        return entry

    async def present_entry(self, name: str) -> CatalogEntry | None:
        """A cluster as it is now; None if there is none, or the control plane does not answer."""
        with suppress(BorealError):  # the frame reports the outage
            return _cluster(await self.listing(), name)
        return None

    async def identifier(self, name: str) -> str:
        """A cluster's DBClusterIdentifier."""
        return identifier_of((await self.entry(name)).spec)

    async def known_events(self, identifier: str) -> Sequence[Event]:
        """The events of the cluster with that DBClusterIdentifier; none if there is no such one.

        While the control plane is down they are the last ones read, so that charts still work.
        """
        specs = {x.spec.uid: x.spec for x in self.known.entries if not x.spec.snapshot}
        self._events = {uid: events for uid, events in self._events.items() if uid in specs}
        spec = next((x for x in specs.values() if identifier_of(x) == identifier), None)
        if spec is None:
            return ()
        with suppress(BorealError, TimeoutError):  # the frame reports the outage
            async with asyncio.timeout(stretched_s(2.0)):
                events = await self.control.of(spec.name).events()
            self._events[spec.uid] = events
        return self._events.get(spec.uid, ())

    def instance_identifier(self, spec: ClusterSpec, instance: InstanceSpec) -> str:
        """An instance's DBInstanceIdentifier, as of the last listing.

        It is empty where a call with it would not reach that instance: for a branch's instance, and
        if an instance of another cluster has the same.
        """
        own = _instance_identifier(spec, instance)
        others = (each.spec for each in self.known.entries if each.spec.name != spec.name)
        taken = {_instance_identifier(other, each) for other in others for each in other.instances}
        return "" if own in taken or own.startswith(BRANCH) else own

    def master_user(self, name: str) -> str:
        """A cluster's master user."""
        return self._inherited(name, chosen_master_user) or MASTER_USER

    def database(self, name: str) -> str:
        """The database that a cluster was created with, for its application; else empty."""
        return self._inherited(name, chosen_database)

    def _inherited(self, name: str, chosen: Callable[[ClusterSpec], str]) -> str:
        """Return the spec field that `chosen` reads, from the cluster or else from its nearest
        ancestor that has it, as of the last listing.

        A clone that `boreal` made has no value of its own.
        """
        return next(filter(None, map(chosen, self.ancestry(name))), "")

    def ancestry(self, name: str) -> Iterator[ClusterSpec]:
        """Yield a cluster's spec, its source's, and so on, as of the last listing."""
        specs = {each.spec.uid: each.spec for each in self.known.entries}
        spec = next((each for each in specs.values() if each.name == name), None)
        while spec:
            yield spec
            spec = specs.get(spec.origin.source_uid)

    def config(self, name: str) -> ClusterConfig | None:
        """The configuration of a local cluster; None with --control. Raises BadUsage."""
        if not isinstance(place := self.setup.place, ClusterConfig):
            return None
        directory = cluster.directory_of(place.fleet.directory, "" if name == FIRST else name)
        if name != FIRST and not (directory / "cluster.json").exists():
            raise _no_cluster(name)
        return cluster.load(directory)

    def place_of(self, name: str) -> Place:
        """A local cluster's configuration, or with --control the fleet's address."""
        return self.config(name) or self.setup.place

    def processes(self, name: str, instances: Iterable[str]) -> dict[str, ProcessState]:
        """The process states of a local cluster's `instances` and of all storage nodes; empty with
        --control.
        """
        if (config := self.config(name)) is None:
            return {}
        names = (*config.fleet.storage_names, *instances)
        return {each: look(config.home_of(each), each).state for each in names}

    async def with_aws[T](self, work: Callable[[AwsClient], T], within_s: float = _READ_S) -> T:
        """Run blocking calls of the AWS API in a thread, with a timeout. Raises BorealError."""
        client = self.aws_client()
        try:
            async with asyncio.timeout(stretched_s(within_s)):
                return await in_daemon_thread(lambda: work(client))
        except TimeoutError:
            raise UnknownOutcome(f"the AWS API at {client.url} does not answer") from None

    async def aws(self, service: str, operation: str, **parameters: Any) -> dict[str, Any]:
        """Make one read-only call of the AWS API, and return its response."""
        return await self.with_aws(lambda client: client.call(service, operation, **parameters))

    def aws_client(self) -> AwsClient:
        """Return the shared client of the AWS API.

        Raises BadUsage without the AWS variables, which only some pages need.
        """
        self._aws = self._aws or AwsClient(self.setup.aws_variables)
        return self._aws


def primary_region_of(entry: CatalogEntry) -> str:
    """The region that a secondary follows; empty for any other cluster."""
    membership = entry.state.membership
    return "" if membership.primary else membership.primary_region


def _no_cluster(name: str) -> BadUsage:
    return BadUsage(f"There is no cluster {name!r}. It may have been deleted; choose another one.")


def _cluster(listing: CatalogListing, name: str) -> CatalogEntry | None:
    found = (each for each in listing.entries if each.spec.name == name and not each.spec.snapshot)
    return next(found, None)


def _instance_identifier(spec: ClusterSpec, instance: InstanceSpec) -> str:
    """Return an instance's DBInstanceIdentifier: the chosen one, or its name with a prefix.

    The AWS API prefixes the cluster's identifier to a name that no user chose.
    """
    if chosen := chosen_identifier(instance):
        return chosen
    prefix = f"{identifier_of(spec)}-"
    return prefix + instance.name.removeprefix(prefix)


def shown_name(spec: ClusterSpec, given: str) -> str:
    """The one name by which all pages show an instance, from its name or its AWS identifier."""
    found = find_instance(spec, given)
    return identifier_of(found) if found else given


def described(client: AwsClient, cluster: str) -> dict[str, Any]:
    """Fetch the description of a DB cluster from the RDS API. The call blocks."""
    answer = client.call("rds", "describe_db_clusters", DBClusterIdentifier=cluster)
    return dict(answer["DBClusters"][0])


def instances_of(cluster: Mapping[str, Any]) -> list[str]:
    """The identifiers of a DBCluster's instances."""
    return [each["DBInstanceIdentifier"] for each in cluster["DBClusterMembers"]]
