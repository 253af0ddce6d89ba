"""The configuration of a local cluster (`cluster.json`): its directory, ports and password."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Container, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any

from boreal.engines import POSTGRES, majors
from boreal.errors import BadUsage, NotNow
from boreal.local.fleet import FleetConfig, port_names
from boreal.local.process_record import look
from boreal.model.loopback import Hosts
from boreal.names import (
    CONTROL,
    ENDPOINTS,
    HOST,
    REPLICATOR,
    WAREHOUSE,
    check_engine,
    check_name,
    is_storage_node,
)
from boreal.security.salted_password import salted
from boreal.system.advice import selected
from boreal.system.files import make_public_directory, write_atomic
from boreal.types import InstanceName
from boreal.urls import connection_string

POSTGRES_PORT = 54320
"""The default port of the writer endpoint; the reader endpoint has the next one."""
CLUSTERS = "clusters"
"""The directory of the fleet's other clusters, one subdirectory each."""
_LOCK_S = 30.0
_OF_THE_FLEET = frozenset({CONTROL, ENDPOINTS, REPLICATOR, WAREHOUSE})
_NOT_IN_PATHS = re.compile(r"""[\s:,'"\\]""")
"""The characters that a data directory's path must not have. LD_PRELOAD ends a path at a space or a
colon, and libpq's strings have more such delimiters.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceEntry:
    """One instance: a database server and its agent. The control plane decides its role."""

    name: InstanceName
    tier: int
    """The instance's failover priority, from 0 (first) to 15."""
    agent_port: int
    postgres_port: int
    """The instance's own SQL port, whatever its role."""
    metrics_port: int
    restarts: int = 0
    """The value that `InstanceSpec.restarts` had when the instance last started."""
    build: str = ""
    """The build that the instance runs, as an `EngineBuild.source`; empty for the fleet's
    installation.
    """

    @property
    def ports(self) -> tuple[int, ...]:
        """All ports that the instance listens on."""
        return tuple(getattr(self, name) for name in port_names(self))

    @property
    def agent_address(self) -> str:
        """The gRPC address of the instance's agent."""
        return f"{HOST}:{self.agent_port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterConfig:
    """One local cluster. Its processes listen on loopback, except as `fleet.exposure` says.

    Invariant: at most sixteen instances, and at least one in the first cluster unless it began as a
    headless secondary; names and ports are unique.
    """

    fleet: FleetConfig
    data_dir: Path
    postgres_port: int
    """The port of the writer endpoint."""
    reader_port: int
    """The port of the reader endpoint."""
    compute: tuple[InstanceEntry, ...]
    name: str = ""
    """The cluster's name in the catalog; empty for the first cluster."""
    pause_after_s: int = 0
    stopped: bool = False
    """Whether the cluster is stopped. Like `pause_after_s`, it comes from releases without a
    catalog, and the catalog imports it once.
    """
    engine: str = POSTGRES
    """The cluster's database engine, as in the catalog. It never changes."""
    major: int = 0
    """The cluster's `ClusterSpec.major`. The local runtime updates it at a major upgrade."""
    aurora_version: str = ""
    """The version of Aurora MySQL that the cluster's user asked for, as in the catalog."""
    encrypt: bool = False
    """Whether the volume that the cluster's first instance creates must be encrypted."""
    network: int = 0
    """The loopback network of the cluster's endpoints (boreal.model.loopback)."""
    secondary: bool = False
    foreign_password: str = ""
    """The master password, if the cluster's database began in another fleet
    (boreal.operations.regions). It is cached from the control plane's last answer, as `secondary`
    is.
    """
    password_salt: str = ""
    """The cluster's password salt (boreal.model.password_salt), as in the catalog."""

    def __post_init__(self) -> None:
        check_engine(self.engine)

    @property
    def is_first(self) -> bool:
        """Whether this is the cluster that `boreal up` made, in the fleet's own directory."""
        return not self.name

    def with_fleet(self, **changes: Any) -> ClusterConfig:
        """Return a copy with changed fields of `fleet`. Only the first cluster's `save` stores
        them.
        """
        return replace(self, fleet=replace(self.fleet, **changes))

    @property
    def installation(self) -> str:
        """The engine installation that the cluster's instances run unless their entries name
        another.
        """
        if self.major:
            return majors.numbered(self.major).bundled
        return self.fleet.postgres if self.engine == POSTGRES else self.fleet.mysql

    @property
    def hosts(self) -> Hosts:
        """The loopback addresses of the cluster's endpoints."""
        return Hosts(self.network)

    @property
    def advertised_host(self) -> str:
        """The writer endpoint's host for clients. It is a loopback address unless the fleet
        advertises a host and the cluster is in loopback network 0.
        """
        return (not self.network and self.fleet.exposure.advertised_host) or self.hosts.writer

    def exposed_port(self, instance: str) -> int:
        """The port at `advertised_host` that leads to an instance; 0 if there is none."""
        return self.fleet.exposure.ports_by_instance().get(instance, 0) if self.is_first else 0

    def home_of(self, process: str) -> Path:
        """The directory that a process runs in."""
        return (
            self.fleet.directory
            if process in _OF_THE_FLEET or is_storage_node(process)
            else self.data_dir
        )

    @property
    def control_address(self) -> str:
        """The control plane's gRPC address."""
        return self.fleet.control_address

    @property
    def agent_addresses(self) -> dict[str, str]:
        """The agents' gRPC addresses, by instance."""
        return {entry.name: entry.agent_address for entry in self.compute}

    @property
    def password_file(self) -> Path:
        """A file with only the master password, for the instances."""
        return self.data_dir / "master-password"

    @property
    def dsn(self) -> str:
        """The connection string of the master user at the writer endpoint."""
        return self._dsn_at(self.hosts.writer, self.postgres_port)

    @property
    def reader_dsn(self) -> str:
        """The connection string of the master user at the reader endpoint."""
        return self._dsn_at(self.hosts.writer, self.reader_port)

    @property
    def global_dsn(self) -> str:
        """The master user's connection string for the global writer endpoint of a global cluster's
        member. It names no authority, because the certificate may be another region's.
        """
        host = self.hosts.global_writer
        return connection_string(self.engine, host, self.postgres_port, self.password)

    @property
    def password(self) -> str:
        """The password with which the master user logs in to this cluster."""
        return salted(self.foreign_password or self.fleet.master_password, self.password_salt)

    def instance_dsn(self, name: str) -> str:
        """The master user's connection string for one instance. Raises BadUsage for an unknown
        name.
        """
        return self._dsn_at(HOST, self.instance(name).postgres_port)

    def exposed_dsn(self, name: str) -> str:
        """The connection string for one instance that is shown to users, who may be outside the
        fleet's container.
        """
        return self._dsn_at(HOST, self.exposed_port(name) or self.instance(name).postgres_port)

    def _dsn_at(self, host: str, port: int) -> str:
        authority = self.fleet.url_authority
        return connection_string(self.engine, host, port, self.password, authority=authority)

    def instance(self, name: str) -> InstanceEntry:
        """The instance of that name. Raises BadUsage, with the names there are, if there is
        none.
        """
        for entry in self.compute:
            if entry.name == name:
                return entry
        names = ", ".join(self.instance_names)
        raise BadUsage(f"there is no instance {name} here; the instances are {names}")

    @property
    def instance_names(self) -> tuple[InstanceName, ...]:
        """The names of the cluster's instances."""
        return tuple(entry.name for entry in self.compute)

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all the cluster's processes, in display order."""
        return (*(self.fleet.services if self.is_first else ()), *self.instance_names)

    def is_down(self) -> bool:
        """Whether none of the control plane, the endpoints and the cluster's instances is
        running.
        """
        names = (CONTROL, ENDPOINTS, *self.instance_names)
        return not any(look(self.home_of(name), name).alive for name in names)

    def why_no_control_plane(self) -> str:
        """The error message if the control plane's process does not run; else empty. Nothing
        restarts that process.
        """
        if look(self.home_of(CONTROL), CONTROL).alive:
            return ""
        if self.is_down():
            return self.down_message
        where = where_option(self.fleet.directory)
        return (
            f"the control plane has ended; see `boreal logs{where} {CONTROL}`. After "
            f"`boreal up{where}` it goes on with any change that it had begun"
        )

    @property
    def down_message(self) -> str:
        """The error message for a command that needs this cluster's fleet while that is down."""
        fleet = self.fleet.directory
        return f"the cluster in {fleet} is down; `boreal up{where_option(fleet)}` starts it"

    @property
    def metrics_ports(self) -> dict[str, int]:
        """The metrics port of each process, by name; the page process of sn-1 is named
        sn-1/pages.
        """
        if not self.is_first:
            return {entry.name: entry.metrics_port for entry in self.compute}
        return {
            CONTROL: self.fleet.control_metrics_port,
            ENDPOINTS: self.fleet.endpoints_metrics_port,
            **dict.fromkeys(self.fleet.replicators, self.fleet.replicator_metrics_port),
            **dict.fromkeys(self.fleet.warehouses, self.fleet.warehouse_metrics_port),
            **{node.name: node.metrics_port for node in self.fleet.storage},
            **{f"{node.name}/pages": node.pages_metrics_port for node in self.fleet.storage},
            **{entry.name: entry.metrics_port for entry in self.compute},
        }

    def write_metrics_targets(self, started: Container[str] = ()) -> None:
        """Write Prometheus's scrape targets: all processes for the first cluster, the `started`
        instances for another.
        """
        from boreal.local import prometheus  # `boreal dsn` does not need it

        listed = [each for each in self.compute if self.is_first or each.name in started]
        ports = {str(each.name): each.metrics_port for each in listed}
        if self.is_first:
            prometheus.write_fleet_targets(self.fleet, ports)
        else:
            prometheus.write_cluster_targets(self.data_dir, self.name, ports)

    def save(self) -> None:
        """Write cluster.json and the password file, atomically and readable by the owner only."""
        content = asdict(self)
        del content["data_dir"], content["fleet"]  # both follow from where the file is
        if self.is_first:
            content |= self.fleet.to_json()
        write_atomic(self.password_file, self.fleet.master_password + "\n")
        if self.is_first:
            self.write_metrics_targets()
        # Last, because this file marks the directory as a cluster.
        write_atomic(self.data_dir / "cluster.json", json.dumps(content, indent=2) + "\n")


def load(data_dir: Path) -> ClusterConfig:
    """Read the configuration of the cluster in `data_dir`. Raises BadUsage if there is none."""
    path = data_dir / "cluster.json"
    try:
        raw = json.loads(path.read_text())
        for name in ("pending_capacity", "retention_pending"):  # pending_change.of_earlier_release
            raw.pop(name, None)
        raw.pop("like_aurora", None)  # release 1.2 has stored a copy of the catalog's value
        shared = {each.name: raw.pop(each.name) for each in fields(FleetConfig) if each.name in raw}
        unknown = raw.keys() - {each.name for each in fields(ClusterConfig)}
        if unknown:
            raise BadUsage(
                f"{path} was written by another version of Boreal: this one does not know "
                f"{', '.join(sorted(unknown))}. Use that version, or another --data-dir"
            )
        compute = tuple(InstanceEntry(**entry) for entry in raw.pop("compute"))
        if raw.get("name"):
            fleet = load(data_dir.parent.parent).fleet
        else:
            fleet = FleetConfig.from_json(data_dir, shared)
        return ClusterConfig(fleet=fleet, data_dir=data_dir, compute=compute, **raw)
    except FileNotFoundError:
        raise BadUsage(
            f"there is no cluster in {data_dir}; start one with `boreal up`, or name another "
            "directory with --data-dir"
        ) from None
    except PermissionError:
        raise BadUsage(
            f"{path} belongs to another user; run boreal as the one who made it"
        ) from None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise BadUsage(f"{path} is not a cluster file: {error}") from error


@contextmanager
def editing(data_dir: Path) -> Iterator[ClusterConfig]:
    """Load a configuration under the fleet's lock, so that it can be changed and saved."""
    with locked(data_dir):
        yield load(data_dir)


def locked(data_dir: Path) -> AbstractContextManager[int]:
    """Return the lock on a fleet's configuration. There is one for all its clusters, so that two
    cannot choose the same ports.
    """
    from boreal.concurrency import locks  # loads asyncio, which `boreal dsn` does not need

    return locks.held(
        fleet_of(data_dir) / "run" / "config.lock",
        within_s=_LOCK_S,
        otherwise=lambda holder: NotNow(f"pid {holder} is still changing cluster.json; try again"),
    )


def directory_of(data_dir: Path, name: str) -> Path:
    """The directory of the fleet's cluster `name`; `data_dir` itself for an empty name.

    Raises BadUsage for an invalid name, which could be a path to anywhere.
    """
    if not name:
        return data_dir
    check_name(name)
    return data_dir / CLUSTERS / name


def others(data_dir: Path) -> list[Path]:
    """The directories of the fleet's other clusters."""
    try:
        there = sorted((data_dir / CLUSTERS).iterdir())
    except FileNotFoundError:
        return []
    return [each for each in there if (each / "cluster.json").exists()]


def with_changed(config: ClusterConfig, name: str, **changes: Any) -> ClusterConfig:
    """Return the configuration with changed fields of the instance `name`."""
    compute = (replace(each, **changes) if each.name == name else each for each in config.compute)
    return replace(config, compute=tuple(compute))


def without_instance(config: ClusterConfig, name: str) -> ClusterConfig:
    """Return the configuration without the instance `name`."""
    compute = tuple(entry for entry in config.compute if entry.name != name)
    return replace(config, compute=compute)


# --- the directory -------------------------------------------------------------------------------


def default_data_dir() -> Path:
    """The default data directory: /var/lib/boreal for root, else `boreal` in the XDG data
    directory.
    """
    if os.geteuid() == 0:
        return Path("/var/lib/boreal")
    base = os.environ.get("XDG_DATA_HOME")
    # Path.home() raises for a user id without an account, which `boreal up` explains.
    return Path(base or os.path.expanduser("~/.local/share"), "boreal")  # noqa: PTH111


def fleet_of(data_dir: Path) -> Path:
    """The directory of the fleet that the cluster in `data_dir` belongs to."""
    first = data_dir.parent.parent
    is_other = first / CLUSTERS / data_dir.name == data_dir and (first / "cluster.json").exists()
    return first if is_other else data_dir


def named_directory(fleet: Path) -> str:
    """The `--data-dir` that commands need for a fleet; empty for the default one."""
    return "" if fleet == default_data_dir() else str(fleet)


def where_option(data_dir: Path) -> str:
    """The command-line options that select this cluster, with a leading space; empty for the
    default one.
    """
    if (first := fleet_of(data_dir)) != data_dir:
        return f"{where_option(first)} --cluster {data_dir.name}"
    if data_dir == default_data_dir() and not selected.get().data_dir:
        return ""
    return f" --data-dir {shlex.quote(str(data_dir))}"


def prepare_directory(data_dir: Path) -> None:
    """Create a cluster's data directory. Raises BadUsage if a database server could not work
    there.
    """
    if wrong := _NOT_IN_PATHS.search(str(data_dir)):
        raise BadUsage(
            f"{data_dir} has {wrong[0]!r} in it, where the server or the system's loader would "
            "take its path for two; choose another --data-dir"
        )
    try:
        make_public_directory(data_dir)  # what is secret inside is closed by itself
    except OSError as error:
        raise BadUsage(
            f"cannot make {data_dir}: {error.strerror}; choose another --data-dir"
        ) from error
    if os.statvfs(fleet_of(data_dir)).f_flag & os.ST_NOEXEC:
        raise BadUsage(
            f"{data_dir} is on a file system that is mounted noexec, and a fleet runs programs "
            "and libraries from its directory. Mount it with `exec`, or choose another --data-dir; "
            "for `boreal exec --throwaway` and boreal.testing, another $TMPDIR"
        )
    if os.geteuid() == 0:
        _check_reachable(data_dir.resolve())


def _check_reachable(data_dir: Path) -> None:
    for directory in (data_dir, *data_dir.parents):
        if not directory.stat().st_mode & 0o001:
            raise BadUsage(
                f"{directory} is closed to other users, and the server does not run as root: it "
                f"will run as an unprivileged account that must get through to {data_dir}. Choose "
                f"another --data-dir (such as /var/lib/boreal), or run: chmod o+x {directory}"
            )
