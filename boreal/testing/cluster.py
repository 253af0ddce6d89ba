"""Throwaway clusters, and throwaway clones of a running one."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Self

from boreal.client.control import connect
from boreal.engines import POSTGRES, locales
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.allocation import ports_here
from boreal.local.command_lines import check_name
from boreal.local.ports import free_ports
from boreal.local.processes import LocalProcesses
from boreal.model.capacity import CapacityRange
from boreal.names import DEFAULT_TIER
from boreal.operations import (
    clusters,
    current,
    instances,
    lifecycle,
    logical_slots,
    pausing,
    rehearsal,
)
from boreal.operations.aws_traffic import statements_through_aws
from boreal.operations.regions import links
from boreal.operations.reporter import Silent
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import RegionOptions, UpOptions
from boreal.recovery.endpoint_metrics import scrape, symptoms_of
from boreal.recovery.sampler import Sampler
from boreal.system.credential_faults import DEFAULT_GAP_S, MAX_GAP_S
from boreal.testing import blue_green
from boreal.testing.aws import AwsApi, start_api
from boreal.testing.entries import create_clone
from boreal.testing.instance_sessions import instances_of
from boreal.testing.rehearsal import Rehearsal
from boreal.testing.workspace import Workspace


class Cluster:
    """A throwaway cluster on free ports, with storage nodes of its own.

    It starts on entering the `with` block, and is deleted with all its data on leaving it. The
    methods block, and raise `boreal.errors.BorealError`; in a coroutine use `asyncio.to_thread`.
    """

    def __init__(
        self,
        *,
        engine: str | None = None,
        engine_version: str | None = None,
        locale: str | None = None,
        like_aurora: bool | None = None,
        readers: int = 0,
        settings: Mapping[str, str] | None = None,
        capacity: str | None = None,
        region: str | None = None,
        secondary_of: Cluster | None = None,
    ) -> None:
        """Describe the cluster; it starts on entering the `with` block. `engine` is "postgres", the
        default, or "mysql". PostgreSQL's `engine_version` is "17", the default, "16", "18" or a
        build such as "18.6+postgis". MySQL's is "8.4", the default, "3" or a release of Aurora such
        as "3.08.2". The default `locale` is Aurora's, "en_US.UTF-8". `settings` are the
        server's. With a `capacity` such as "0.5:16" its instances are serverless. With
        `like_aurora=False`, what Aurora refuses is only logged.

        With `secondary_of`, which must be running by the start, it is a secondary of that cluster
        in `region`, and has its engine and settings. Without readers it is then headless.
        """
        self._capacity = None if capacity is None else CapacityRange.parse(capacity)
        self._region = region
        self._secondary_of = secondary_of
        self._engine, self._engine_version = engine, engine_version
        self._locale = locale and locales.of_new_cluster(locale, engine or POSTGRES)
        self._like_aurora = like_aurora
        self._readers = readers
        self._settings = dict(settings or {})
        self._workspace: Workspace | None = None
        self._aws: AwsApi | None = None

    def __enter__(self) -> Self:
        if self._workspace is not None:
            raise BadUsage("this cluster is running already")
        self._workspace = Workspace.create()
        try:
            port, reader_port = free_ports(2)
            options = UpOptions(
                data_dir=self.data_dir,
                server=ServerOptions(
                    engine=self._engine,
                    engine_version=self._engine_version,
                    locale=self._locale,
                    like_aurora=self._like_aurora,
                ),
                postgres_port=port,
                reader_port=reader_port,
                readers=self._readers,
                settings=self._settings,
                capacity=self._capacity,
                regions=RegionOptions(
                    region=self._region,
                    secondary_of=self._secondary_of.data_dir if self._secondary_of else None,
                ),
            )
            lifecycle.bring_up(options)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        workspace, self._workspace, self._aws = self._workspace, None, None
        if workspace is not None:
            workspace.close()

    @property
    def data_dir(self) -> Path:
        """The cluster's directory, for `boreal --data-dir`. The logs are in its `logs`
        directory.
        """
        if self._workspace is None:
            raise BadUsage("the cluster is not running; use it as `with Cluster() as cluster:`")
        return self._workspace.fleet

    @property
    def dsn(self) -> str:
        """The connection string of the writer endpoint. It follows a failover."""
        return self._config().dsn

    @property
    def reader_dsn(self) -> str:
        """The connection string of the reader endpoint."""
        return self._config().reader_dsn

    @property
    def global_dsn(self) -> str:
        """The connection string of a member's global endpoint. It follows the primary region."""
        return self._config().global_dsn

    @property
    def aws(self) -> AwsApi:
        """The endpoint, keys and ARNs for boto3. The first use starts the AWS API."""
        if self._aws is None:
            self._aws = start_api(self._config())
        return self._aws

    def link(self, *others: Cluster, round_trip_ms: int | None = None) -> None:
        """Link this region and the others, all pairs, or change their simulated distance."""
        fleets = [each._config() for each in (self, *others)]  # noqa: SLF001
        asyncio.run(links.link_all(fleets, round_trip_ms, Silent()))

    def switch_over_here(self, *, allow_data_loss: bool = False, drop_slots: bool = False) -> None:
        """Make this secondary the primary. With `allow_data_loss` it is a region failover.

        Either drops the primary's logical replication slots. If it has any, a switchover raises
        BadUsage unless `drop_slots` is given.
        """

        async def change(config: cluster.ClusterConfig) -> None:
            async with connect(config) as control:
                name = (await control.catalog.get("")).state.membership.global_cluster
                if not name:
                    raise BadUsage("this cluster is not a member of a global cluster")
                if not (allow_data_loss or drop_slots):
                    state = await control.regions.get(name)
                    if slots := await logical_slots.of_primary(config, state):
                        loss = logical_slots.loss("A switchover", slots)
                        raise BadUsage(f"nothing was changed. {loss} Pass drop_slots=True")
                call = control.regions.failover if allow_data_loss else control.regions.switchover
                await call(name, config.fleet.region)

        asyncio.run(change(self._config()))

    def kill_region(self) -> None:
        """Kill every process of this cluster's fleet, as the loss of its region would. None
        restarts by itself.
        """
        lifecycle.kill_all(self.data_dir)

    def start_region(self) -> None:
        """Start the region's processes that do not run, and return once the cluster serves in its
        present role.
        """
        self._aws = None  # its port may change
        lifecycle.bring_up(UpOptions(data_dir=self.data_dir))

    def writer(self) -> str:
        """The name of the instance that is the writer, such as `db-1`."""

        async def ask() -> str:
            async with connect(self._config()) as control:
                return (await control.cluster_status()).writer

        return asyncio.run(ask())

    def add_reader(self) -> str:
        """Add an instance; return its own connection string once it takes clients."""
        return instances.add_reader(self._config(), DEFAULT_TIER, Silent())

    def fail_over(self, target: str = "") -> str:
        """Make a reader the writer, losing nothing; return its name once it serves.

        The endpoints of `dsn` hide most of a failover from clients. To see how your application
        would fare on Aurora, connect it through `rehearsal`.
        """
        return asyncio.run(instances.fail_over(self._config(), target)).writer

    def pause(self, name: str = "", *, idle_within_s: float = pausing.IDLE_WITHIN_S) -> None:
        """Pause a cluster with a `capacity` such as "0:2" now, as if it had been idle for long.

        The next connection resumes it, which takes Aurora's 15 seconds. Raises NotNow if a session
        stays open for `idle_within_s`. `name` is a cluster that was created through `aws`.
        """
        asyncio.run(pausing.pause(self._config(name), idle_within_s))

    def kill(self, process: str) -> None:
        """Kill a process as a crash would. An instance comes back; a storage node does not."""
        LocalProcesses(self.data_dir).kill(check_name(self._config(), process))

    def restart(self, process: str) -> None:
        """Stop a process if it runs, start it, and return once it works."""
        lifecycle.restart(self._config(), check_name(self._config(), process))

    def rotate_secret(self, name: str, *, gap_s: float = DEFAULT_GAP_S) -> None:
        """Rotate the managed secret of the cluster `name`, which was created through `aws`, and end
        the sessions of its master user and of its proxies.

        The database has the new password for `gap_s` before the secret does.
        """
        from boreal.operations import credentials  # loads botocore

        if not 0 <= gap_s <= MAX_GAP_S:
            raise BadUsage(f"gap_s must be from 0 to {MAX_GAP_S:g}")
        credentials.rotate_secret(self._config(name), gap_s)

    def expired_tokens(self, name: str = "") -> AbstractContextManager[None]:
        """Return a context in which earlier IAM tokens count as expired. Entering it ends the
        sessions of IAM users and of proxies.

        `name` is a cluster that was created through `aws`; by default this one.
        """
        from boreal.operations import credentials  # loads botocore

        return credentials.expired_tokens(self._config(name))

    @contextmanager
    def rehearsal(
        self,
        name: str = "",
        *,
        stale_dns_s: float = 5.0,
        silent: bool = False,
        reader_lag_s: float = 0.0,
    ) -> Iterator[Rehearsal]:
        """Yield endpoints that fail over as Aurora's do, as those of `boreal exec --addresses`.

        The writer endpoint leads to a former writer until that has been a reader for
        `stale_dns_s`. With `silent`, a killed writer's sessions get no further packet. The readers
        stay `reader_lag_s` behind until the block ends, for all of the cluster's clients.

        `name` is a cluster that was created through `aws`; by default this one.
        """
        if not stale_dns_s >= 0:
            raise BadUsage("stale_dns_s must be 0 or more")
        (metrics_port,) = free_ports(1, avoid=ports_here(self._config(name)))
        behaviour = rehearsal.Rehearsal(
            stale_dns_s=stale_dns_s,
            silent=silent,
            reader_lag_s=reader_lag_s,
            addresses=True,
            metrics_port=metrics_port,
        )

        def new_sampler() -> Sampler:
            return Sampler(
                instances_of(self._config(name)),
                lambda: symptoms_of(scrape(metrics_port)),
                time.monotonic,
                lambda: statements_through_aws(clusters.directory(self.data_dir, name)),
            )

        instances_of(self._config(name)).record_locks()
        with (
            rehearsal.private_endpoints(self._config(name), behaviour) as endpoints,
            ExitStack() as kept,
        ):

            def switch_over() -> None:
                former = kept.enter_context(blue_green.former_blue(self._config(name)))
                blue_green.switch_over(endpoints.pid, former)

            yield Rehearsal(
                dsn=endpoints.url,
                reader_dsn=endpoints.reader_url,
                _switch_over=switch_over,
                _new_sampler=new_sampler,
            )

    def clone(self) -> AbstractContextManager[str]:
        """Return a context that yields the connection string of a new clone of this cluster, and
        drops it afterwards.
        """
        return cloned(self.data_dir)

    def _config(self, name: str = "") -> cluster.ClusterConfig:
        return current.load(clusters.directory(self.data_dir, name))


@contextmanager
def cloned(data_dir: Path | None = None, source: str = "") -> Iterator[str]:
    """Yield the connection string of a new clone of a cluster or snapshot, and drop it afterwards.

    `data_dir` is as for the `boreal` command. Raises BadUsage unless that cluster is up.
    """
    fleet = data_dir or named_data_dir() or cluster.default_data_dir()
    with Workspace.create() as workspace:
        yield create_clone(workspace.directory, fleet, source).dsn


def named_data_dir() -> Path | None:
    """The data directory that BOREAL_DATA_DIR names, if it is set."""
    named = os.environ.get("BOREAL_DATA_DIR")
    return Path(named) if named else None
