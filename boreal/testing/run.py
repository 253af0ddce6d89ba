"""The fleet, clones and databases of one run of pytest.

The first process that needs a template prepares it in a clone, and takes a snapshot. Each process
makes its tests' databases in a clone of its own, which it replaces by a new clone of the snapshot
after `_CLONE_WAL_BYTES`. That bounds the disk space whatever history the fleet keeps.
"""

from __future__ import annotations

import fcntl
import inspect
import traceback
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from boreal.engines import MYSQL
from boreal.errors import BadUsage, Failed
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.local.data_dir import has_cluster
from boreal.local.ports import free_ports
from boreal.operations.lifecycle import bring_up
from boreal.operations.server_options import ServerOptions
from boreal.operations.up_options import UpOptions
from boreal.system.files import write_atomic
from boreal.testing import entries
from boreal.testing.aws import AwsApi
from boreal.testing.databases import Databases
from boreal.testing.requirements import Requirements
from boreal.testing.template import TEMPLATE, Template
from boreal.testing.workspace import Workspace
from boreal.urls import with_database

Prepare = Callable[[str], object]
"""A function that fills the template database, given its connection string."""

_CLONE_WAL_BYTES: Final = 128 * 1024 * 1024
"""The amount of WAL after which a test process replaces its clone of the cluster. Each of the six
storage nodes holds that much until then.
"""


@dataclass(slots=True, kw_only=True)
class _Server:
    """A clone that has the template database, and the tests' copies of it."""

    clone: ClusterConfig
    databases: Databases
    aws: AwsApi | None = None
    """The AWS API for this clone; None until a test asks for the Data API."""


class Run:
    """The clones and test databases of one pytest process. The workers of pytest-xdist share the
    workspace.
    """

    def __init__(
        self, workspace: Workspace, *, data_dir: Path | None, source: str, required: Requirements
    ) -> None:
        """Store the plugin's options; nothing is cloned until a fixture asks."""
        self._workspace = workspace
        self._data_dir = data_dir
        self._source = source
        self._required = required
        self._servers: dict[str, _Server] = {}
        """The clones that hold a template database, by the key of the `boreal_prepare` function
        that filled it.
        """

    def close(self) -> None:
        """Close the connections to the clones. The clones themselves are deleted with the
        workspace.
        """
        for server in self._servers.values():
            server.databases.close()

    @cached_property
    def authority(self) -> Path:
        """The certificate of the authority of the tests' fleet."""
        return cluster.load(self._fleet().absolute()).fleet.authority

    @contextmanager
    def clone(self) -> Iterator[str]:
        """Yield the connection string of a clone of the source, and drop it afterwards."""
        clone = self._clone(self._source)
        try:
            yield clone.dsn
        finally:
            self._drop(clone)

    @contextmanager
    def database(self, prepare: Prepare, key: str) -> Iterator[str]:
        """Yield the connection string of a copy of the template, and drop it afterwards.

        `key` identifies the preparation in every process, and is part of a file name.
        """
        name, is_reusable = self._take(prepare, key), False
        server = self._servers[key]
        try:
            yield with_database(server.clone.dsn, name)
            try:
                is_reusable = server.databases.give_back(name, max_wal_bytes=_CLONE_WAL_BYTES)
            except Exception as error:  # noqa: BLE001 - each driver has its own
                _warn("dropping a test's database", error)
        finally:
            if not is_reusable:  # also after a failure, which must not fail all later tests
                self._retire(key)

    def _take(self, prepare: Prepare, key: str) -> str:
        """Return the name of an unused copy of the template, in a new clone if necessary."""
        if key in self._servers:
            try:
                return self._servers[key].databases.take()
            except Exception as error:  # noqa: BLE001 - the previous test may have caused it
                self._retire(key)
                _warn("making this test's database during the previous test", error)
        self._servers[key] = self._start_server(key, prepare)
        try:
            return self._servers[key].databases.take()
        except BaseException:
            self._retire(key)
            raise

    def _retire(self, key: str) -> None:
        server = self._servers.pop(key)
        server.databases.close()
        self._drop(server.clone)

    def aws(self, dsn: str) -> AwsApi:
        """The AWS API's endpoint, keys and ARNs for the test database `dsn`, which `database` has
        yielded. The first call starts the API.
        """
        name = urlsplit(dsn).path.removeprefix("/")
        (server,) = (x for x in self._servers.values() if with_database(x.clone.dsn, name) == dsn)
        if server.aws is None:
            server.aws = entries.serve_aws(self._workspace.directory, server.clone)
        return replace(server.aws, database=name)

    def _start_server(self, key: str, prepare: Prepare) -> _Server:
        snapshot, failure = (
            self._workspace.directory / f"{key}.{x}" for x in ("snapshot", "error")
        )
        clone = None
        with self._exclusive(key):
            if failure.exists():
                raise Failed(f"the template could not be prepared: {failure.read_text()}")
            if not snapshot.exists():
                clone = self._clone(self._source)
                try:
                    _fill_template(clone, prepare)
                except Exception as error:
                    write_atomic(failure, "".join(traceback.format_exception_only(error)))
                    raise
                write_atomic(snapshot, entries.create_snapshot(self._workspace.directory, clone))
        is_cold = clone is None
        clone = clone or self._clone(snapshot.read_text())
        template = _connect(clone)
        if is_cold:
            template.warm()
        return _Server(clone=clone, databases=Databases(template, _connect(clone)))

    def _clone(self, source: str) -> ClusterConfig:
        clone = entries.create_clone(self._workspace.directory, self._fleet(), source)
        try:
            self._required.check(clone)
        except BadUsage:
            self._drop(clone)
            raise
        return clone

    def _drop(self, clone: ClusterConfig) -> None:
        entries.delete_entry(self._workspace.directory, clone.name)

    def _fleet(self) -> Path:
        """The directory of the fleet that the tests use: the one that the options name, else the
        default one if it runs and is suitable, else a throwaway one.
        """
        default, chosen = cluster.default_data_dir(), self._workspace.directory / "chosen-fleet"
        if self._data_dir or self._source:
            return self._data_dir or default
        with self._exclusive("fleet"):
            if not chosen.exists():
                chosen.symlink_to(default if self._suits(default) else self._start_fleet())
        return chosen.readlink()

    def _suits(self, fleet: Path) -> bool:
        if not has_cluster(fleet):
            return False
        first = cluster.load(fleet)
        return control_plane_runs(first) and self._required.accepts_default_fleet(first)

    def _start_fleet(self) -> Path:
        fleet = self._workspace.fleet
        port, reader_port = (None, None) if has_cluster(fleet) else free_ports(2)
        options = UpOptions(
            data_dir=fleet,
            postgres_port=port,
            reader_port=reader_port,
            server=ServerOptions(**asdict(self._required)),
        )
        bring_up(options)
        return fleet

    @contextmanager
    def _exclusive(self, name: str) -> Iterator[None]:
        """Hold a lock that excludes the other workers. The wait has no limit, as a user's
        migrations have none.
        """
        with (self._workspace.directory / f"{name}.lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield


def _warn(step: str, error: Exception) -> None:
    message = f"boreal_database replaces its server, because {step} has failed: {error}"
    warnings.warn(message, RuntimeWarning, stacklevel=1)


def _fill_template(clone: ClusterConfig, prepare: Prepare) -> None:
    template = _connect(clone)
    try:
        template.create()
        if inspect.iscoroutine(result := prepare(with_database(clone.dsn, TEMPLATE))):
            result.close()
            raise BadUsage("the function of boreal_prepare is async; call it with asyncio.run")
        template.finish()
    finally:
        template.close()


def _connect(clone: ClusterConfig) -> Template:
    """Connect to a clone with its engine's `Template`. Only that engine's driver is imported."""
    if clone.engine == MYSQL:
        from boreal.testing.mysql import MysqlTemplate

        return MysqlTemplate(clone.dsn)
    from boreal.testing.postgres import PostgresTemplate

    return PostgresTemplate(clone.dsn)
