"""Databases for your own tests. This module is public API.

`Cluster` starts a throwaway cluster, and deletes it afterwards:

    with Cluster(readers=1) as cluster:
        psycopg.connect(cluster.dsn)
        cluster.fail_over()

Two of them can be the regions of a global cluster:

    with Cluster() as west, Cluster(region="us-east-2", secondary_of=west, readers=1) as east:
        psycopg.connect(east.global_dsn)
        east.switch_over_here()

`cloned` gives a copy of a cluster that is running already, in about a second whatever its size.
With `pytest_plugins = ["boreal.testing"]` in `conftest.py`, the fixture `boreal_dsn` is such a
clone for one test, and `boreal_session_dsn` one for all tests of a process. `--boreal-data-dir` and
`--boreal-from` say what is cloned.
"""

from __future__ import annotations

import asyncio
import importlib.util
import os
import secrets
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Self

from boreal.capacity import CapacityRange
from boreal.client.control import connect
from boreal.client.recovery_target import RecoveryTarget
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.command_lines import check_name
from boreal.local.ports import free_ports
from boreal.local.processes import LocalProcesses
from boreal.names import DEFAULT_TIER
from boreal.operations import clusters, current, instances, lifecycle
from boreal.operations.prepare import UpOptions
from boreal.operations.regions import links
from boreal.operations.reporter import Silent

__all__ = ["Cluster", "cloned"]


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
        readers: int = 0,
        settings: Mapping[str, str] | None = None,
        capacity: str | None = None,
        region: str | None = None,
        secondary_of: Cluster | None = None,
    ) -> None:
        """`engine` is "postgres", the default, or "mysql". PostgreSQL's `engine_version` is "16",
        the default, "17" or "18". `settings` are the server's. With a
        `capacity` such as "0.5:16" its instances are serverless.

        With `secondary_of`, which must be running by the start, it is a secondary of that cluster
        in `region`, and has its engine. Without readers it is then headless.
        """
        self._capacity = None if capacity is None else CapacityRange.parse(capacity)
        self._region = region
        self._secondary_of = secondary_of
        self._engine, self._engine_version = engine, engine_version
        self._readers = readers
        self._settings = dict(settings or {})
        self._data_dir: Path | None = None

    def __enter__(self) -> Self:
        if self._data_dir is not None:
            raise BadUsage("this cluster is running already")
        self._data_dir = Path(tempfile.mkdtemp(prefix="boreal-"))
        try:
            self._data_dir.chmod(0o755)  # under root, the server has an account of its own
            port, reader_port = free_ports(2)
            options = UpOptions(
                data_dir=self._data_dir,
                engine=self._engine,
                engine_version=self._engine_version,
                postgres_port=port,
                reader_port=reader_port,
                readers=self._readers,
                settings=self._settings,
                capacity=self._capacity,
                region=self._region,
                secondary_of=self._secondary_of.data_dir if self._secondary_of else None,
            )
            lifecycle.bring_up(options)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        lifecycle.take_down(self.data_dir)
        shutil.rmtree(self.data_dir)
        self._data_dir = None

    @property
    def data_dir(self) -> Path:
        """For `boreal --data-dir`; the logs are in its `logs` directory."""
        if self._data_dir is None:
            raise BadUsage("the cluster is not running; use it as `with Cluster() as cluster:`")
        return self._data_dir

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

    def link(self, *others: Cluster, round_trip_ms: int | None = None) -> None:
        """Link this region and the others, all pairs, or change their simulated distance."""
        fleets = [each._config() for each in (self, *others)]  # noqa: SLF001
        asyncio.run(links.link_all(fleets, round_trip_ms, Silent()))

    def switch_over_here(self, *, allow_data_loss: bool = False) -> None:
        """Make this secondary the primary. With `allow_data_loss` it is a region failover."""

        async def change(config: cluster.ClusterConfig) -> None:
            async with connect(config) as control:
                name = (await control.catalog.get("")).state.membership.global_cluster
                if not name:
                    raise BadUsage("this cluster is not a member of a global cluster")
                call = control.regions.failover if allow_data_loss else control.regions.switchover
                await call(name, config.fleet.region)

        asyncio.run(change(self._config()))

    def kill_region(self) -> None:
        """Kill every process, as the loss of the region would. None comes back."""
        lifecycle.kill_all(self.data_dir)

    def start_region(self) -> None:
        """Start what does not run, and return once the cluster serves in its present role."""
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
        """Make a reader the writer, losing nothing; return its name once it serves."""
        return asyncio.run(instances.fail_over(self._config(), target)).writer

    def kill(self, process: str) -> None:
        """Kill a process as a crash would. An instance comes back; a storage node does not."""
        LocalProcesses(self.data_dir).kill(check_name(self._config(), process))

    def restart(self, process: str) -> None:
        """Stop a process if it runs, start it, and return once it works."""
        lifecycle.restart(self._config(), check_name(self._config(), process))

    def clone(self) -> AbstractContextManager[str]:
        """`cloned` for this cluster."""
        return cloned(self.data_dir)

    def _config(self) -> cluster.ClusterConfig:
        return current.load(self.data_dir)


@contextmanager
def cloned(data_dir: Path | None = None, source: str = "") -> Iterator[str]:
    """Yield the connection string of a new clone of a cluster or snapshot, and drop it afterwards.

    `data_dir` is as for the `boreal` command, and that cluster must be up. BadUsage.
    """
    named = os.environ.get("BOREAL_DATA_DIR")
    first = cluster.load(data_dir or (Path(named) if named else cluster.default_data_dir()))
    spec = clusters.new_spec(f"test-{secrets.token_hex(6)}", source, RecoveryTarget())
    try:
        yield clusters.create(first, spec, None, 0, Silent())
    finally:
        if cluster.directory_of(first.fleet.directory, spec.name).exists():
            asyncio.run(clusters.drop(first, spec.name, Silent()))


if TYPE_CHECKING or importlib.util.find_spec("pytest"):
    import pytest

    def pytest_addoption(parser: pytest.Parser) -> None:
        """Add the options that say what is cloned."""
        group = parser.getgroup("boreal")
        group.addoption("--boreal-data-dir", type=Path, help="The cluster's --data-dir.")
        group.addoption("--boreal-from", default="", help="Its clone or snapshot.  [default: main]")

    def _cloned(config: pytest.Config) -> Iterator[str]:
        with cloned(config.getoption("boreal_data_dir"), config.getoption("boreal_from")) as dsn:
            yield dsn

    @pytest.fixture
    def boreal_dsn(pytestconfig: pytest.Config) -> Iterator[str]:
        """A database for this test."""
        yield from _cloned(pytestconfig)

    @pytest.fixture(scope="session")
    def boreal_session_dsn(pytestconfig: pytest.Config) -> Iterator[str]:
        """A database for all tests of this process."""
        yield from _cloned(pytestconfig)
