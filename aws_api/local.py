"""The clusters on this machine, by the same means as the `boreal` command's."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from aws_api.fleet import Fleet, Member
from boreal.client.recovery_target import RecoveryTarget
from boreal.engines.postgres.binaries import PostgresBinaries, find_binaries
from boreal.errors import BadUsage
from boreal.files import write_atomic
from boreal.instance_size import Size, write_size
from boreal.local import aws, cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.custom_endpoints import Selection, write_selections
from boreal.local.ports import PORTS_VARIABLE, is_free
from boreal.local.processes import LocalProcesses
from boreal.loopback import Hosts
from boreal.waiting import wait_until
from boreal_cli import clusters, instances, lifecycle
from boreal_cli.pausing import is_paused, kept_running
from boreal_cli.reporter import Silent

_QUIET = Silent()
_AURORA_PORT = 5432
_PORT_BOUND_S = 3.0
"""The endpoints look twice a second whether a cluster is gone, and then let go of its port."""
_MARKER = Path(aws.NAME, "created-by-api")
"""In the directory of a cluster that this service made."""


def _is_ours(config: ClusterConfig) -> bool:
    """Whether this service may use, change and delete the cluster.

    Only this service makes clusters without instances. That covers a crash before the marker.
    """
    return not config.fleet_dir or not config.compute or (config.data_dir / _MARKER).exists()


class Local(Fleet):
    """The clusters of the storage nodes in `data_dir`."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir

    def place(self, home: str) -> ClusterConfig:
        """The cluster of that name. BadUsage if `boreal clone` or `boreal create` made it."""
        config = cluster.load(clusters.directory(self._data_dir, home))
        if not _is_ours(config):
            raise BadUsage(
                f"the cluster {home} was not made through the AWS API, which leaves it alone; "
                "use the `boreal` command for it"
            )
        return config

    def _config(self, home: str) -> ClusterConfig | None:
        """Of the cluster of that name, whoever made it."""
        directory = cluster.directory_of(self._data_dir, home)
        return cluster.load(directory) if directory in cluster.others(self._data_dir) else None

    def port(self, home: str) -> int:
        """The writer endpoint's."""
        return self.place(home).postgres_port

    def addresses(self, home: str) -> tuple[str, str]:
        """Of the loopback interface."""
        hosts = self._hosts(home)
        return hosts.writer, hosts.reader

    def address_of(self, home: str, member: str) -> str:
        """Of the loopback interface, too."""
        return self._hosts(home).instances[member]

    def custom_addresses(self, home: str) -> Sequence[str]:
        """In its own network."""
        return self._hosts(home).custom

    def _hosts(self, home: str) -> Hosts:
        try:
            return self.place(home).hosts
        except BadUsage:  # a cluster that failed or was dropped is still described
            return Hosts()

    def check_port(self, port: int) -> None:
        """One that is taken at localhost will do, if it is free in another loopback network."""
        cluster.network_for(cluster.load(self._data_dir), port)

    def dsn(self, home: str) -> str:
        """As `boreal dsn` prints it."""
        return self.place(home).dsn

    def members(self, home: str) -> Sequence[Member]:
        """Those that are to be there."""
        return [Member(name=each.name, tier=each.tier) for each in self.place(home).compute]

    def engine(self) -> PostgresBinaries:
        """The PostgreSQL that the instances run."""
        first = cluster.load(self._data_dir)
        return find_binaries(first.engine_dir, first.postgres)

    def knows(self, home: str) -> bool:
        """A cluster that is being made has its directory before the control plane knows it."""
        return self._config(home) is not None or super().knows(home)

    def drop(self, home: str) -> None:
        """Return once another one can have its port."""
        config = self._config(home)
        if config is None or not _is_ours(config):
            return
        clusters.drop(cluster.load(self._data_dir), home, _QUIET)
        with suppress(TimeoutError):  # somebody else has it already
            wait_until(
                lambda: is_free(config.postgres_port, config.hosts.writer),
                timeout_s=_PORT_BOUND_S,
                otherwise=TimeoutError,
            )

    # --- processes -------------------------------------------------------------------------------

    def found(
        self,
        home: str,
        source: str,
        moment: RecoveryTarget,
        port: int | None,
        *,
        encrypt: bool = False,
    ) -> None:
        """Make its directory, and have the control plane know of it."""
        if self._config(home) is not None and home not in self.listing():
            self.drop(home)  # an earlier attempt was interrupted between the two
        if self._config(home) is None:
            port = port or self._default_port()
            clusters.found(
                cluster.load(self._data_dir), home, source, moment, port, encrypt=encrypt
            )
        self.place(home)  # refuses somebody else's
        self.claim(home)

    def claim(self, home: str) -> None:
        """By a file in its directory, which goes when the cluster is dropped."""
        if config := self._config(home):
            marker = config.data_dir / _MARKER
            marker.parent.mkdir(exist_ok=True)
            write_atomic(marker, "")

    def _default_port(self) -> int | None:
        """Aurora's, if it is free at localhost and the user has not named a range of ports."""
        if os.environ.get(PORTS_VARIABLE):
            return None
        with suppress(BadUsage):  # taken at every address
            if cluster.network_for(cluster.load(self._data_dir), _AURORA_PORT) == 0:
                return _AURORA_PORT
        return None

    def add_instance(self, home: str, tier: int, size: Size) -> str:
        """As `boreal add-reader`."""
        _, entry = instances.add_reader(self.place(home).data_dir, tier, _QUIET, size)
        return entry.name

    def resize(self, home: str, name: str, size: Size) -> None:
        """By the file that its agent looks at."""
        config = self.place(home)
        if name in config.instance_names:
            write_size(config.data_dir / name, size)

    def lead(self, home: str, custom: Mapping[str, Selection]) -> None:
        """By the file that the endpoints look at."""
        write_selections(self.place(home).data_dir, custom)

    def remove_instance(self, home: str, name: str) -> None:
        """As `boreal remove-reader`, and what that refuses."""
        config = self.place(home)
        if name not in config.instance_names:
            return
        if len(config.compute) == 1:
            instances.remove_last(config.data_dir)
            return
        with kept_running(config):
            if self._status(home).writer == name:
                self.fail_over(home, "")
            instances.remove_reader(config.data_dir, name, _QUIET)

    def restart_instance(self, home: str, name: str) -> None:
        """As `boreal restart`."""
        with kept_running(self.place(home)):
            lifecycle.restart(self.place(home), name, _QUIET)

    def stop(self, home: str) -> None:
        """End their processes."""
        config = self.place(home)
        replace(config, stopped=True).save()
        LocalProcesses(config.data_dir).stop(*config.instance_names)

    def start(self, home: str) -> None:
        """Start their processes."""
        config = replace(self.place(home), stopped=False)
        config.save()
        if config.compute:
            clusters.start(config, _QUIET)

    def rest_after(self, home: str, seconds: int) -> None:
        """As `boreal create --pause-after`."""
        with LocalProcesses(self.place(home).data_dir).one_command_at_a_time(patient=True):
            config = self.place(home)
            if config.pause_after_s != seconds:
                replace(config, pause_after_s=seconds).save()

    def _rests(self, home: str) -> bool:
        return is_paused(self.place(home))

    def log_of(self, home: str, name: str) -> Path:
        """In the cluster's directory."""
        return LocalProcesses(self.place(home).data_dir).log_path(name)
