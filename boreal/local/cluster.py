"""A local cluster: where it lives, its ports and names, and its password (`cluster.json`)."""

from __future__ import annotations

import json
import os
import re
import secrets
import shlex
import zlib
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, fields, replace
from pathlib import Path
from typing import Any, TypeVar

from boreal import locks
from boreal.engines.postgres.installation import BUNDLED
from boreal.errors import BadUsage, NotNow
from boreal.files import write_atomic
from boreal.local import prometheus
from boreal.local.ports import HIGHEST_PORT, free_ports, is_free
from boreal.loopback import OWN_NETWORKS, Hosts
from boreal.names import (
    COMMAND,
    CONTROL,
    DATABASE,
    DEFAULT_TIER,
    ENDPOINTS,
    HOST,
    INSTANCE_NAMES,
    MASTER_USER,
    MAX_INSTANCES,
    ZONES,
    check_name,
)
from boreal.types import InstanceName, NodeName

POSTGRES_PORT = 54320
"""The writer endpoint's; the reader endpoint's is the next one."""
MASTER_KEY = "master-key"
"""The file of the master key, made for the first encrypted volume."""
ENGINE = "engine"
"""The directory of what all instances run."""

_FIRST_OF_ZONE = frozenset({"sn-1", "sn-3", "sn-5"})
CLUSTERS = "clusters"
"""Where the others are that the storage nodes of a cluster serve, a directory for each."""
_LOCK_S = 30.0
_OWN = (
    "name",
    "postgres_port",
    "reader_port",
    "pause_after_s",
    "stopped",
    "compute",
    "network",
    "encrypt",
)
"""What the file of such a cluster says; all else is said by the first one's."""
_NOT_IN_PATHS = re.compile(r"""[\s:,'"\\]""")
"""LD_PRELOAD ends a path at a space or a colon; libpq's strings have more of the kind."""

_Entry = TypeVar("_Entry", "StorageEntry", "InstanceEntry")


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageEntry:
    """One storage node: its name, its zone and its ports."""

    name: NodeName
    zone: str
    log_port: int
    frames_port: int
    pages_port: int
    page_frames_port: int
    metrics_port: int
    pages_metrics_port: int
    keeps_pages: bool = True
    """False: only the log, of which others make pages."""

    @property
    def ports(self) -> tuple[int, ...]:
        """All it listens on."""
        return _ports_of(self)


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceEntry:
    """One instance: a PostgreSQL and its agent. Which one is the writer is not settled here."""

    name: InstanceName
    tier: int
    """Who takes over first when the writer fails: 0 before 1, up to 15."""
    agent_port: int
    postgres_port: int
    """Where this very instance serves SQL, whatever its role."""
    metrics_port: int
    restarts: int = 0
    """`InstanceSpec.restarts` as of its last start."""

    @property
    def ports(self) -> tuple[int, ...]:
        """All it listens on."""
        return _ports_of(self)

    @property
    def agent_address(self) -> str:
        """Its agent's gRPC address."""
        return f"{HOST}:{self.agent_port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterConfig:
    """One local cluster. Everything in it listens on the loopback interface only.

    Invariant: at most sixteen instances, and none only of another cluster than the first; names and
    ports occur once.
    """

    data_dir: Path
    postgres_port: int
    """The writer endpoint's."""
    reader_port: int
    """The reader endpoint's."""
    control_port: int
    control_metrics_port: int
    endpoints_metrics_port: int
    storage: tuple[StorageEntry, ...]
    compute: tuple[InstanceEntry, ...]
    master_password: str
    retain_log_mib: int | None = None
    """How much log below the floor each storage node keeps; None: what storage nodes think best."""
    history_bytes: int | None = None
    """How much log each storage node keeps to go back over; None: what they think best."""
    history_s: int = 0
    """For how long at the most; 0: without a bound."""
    cache_bytes: int = 0
    """Bound on the pages a compute node keeps locally; 0: none."""
    insecure: bool = False
    """Whether its processes talk unencrypted, to anybody who comes."""
    name: str = ""
    """By which the control plane knows it; empty: it is the first cluster of its storage nodes."""
    pause_after_s: int = 0
    stopped: bool = False
    """These two are from releases without a catalog, which imports them once."""
    fleet_dir: Path | None = None
    """Of another than the first: the first one's directory. It has the control plane, the storage
    nodes and all that is said of them."""
    postgres: str = BUNDLED
    """What its instances run: the directory of a PostgreSQL 16, or the one that comes with Boreal,
    as all did before there was a choice."""
    master_key: str = ""
    """The file with the key under which its storage nodes encrypt what they keep, in the cluster's
    directory unless the path says otherwise; empty: they encrypt only volumes that require it."""
    encrypt: bool = False
    """Whether the volume that its first instance creates must be encrypted."""
    network: int = 0
    """Of its endpoints' addresses (boreal.loopback)."""

    @property
    def hosts(self) -> Hosts:
        """The addresses of its endpoints."""
        return Hosts(self.network)

    @property
    def encrypted(self) -> bool:
        """Whether its storage nodes encrypt every volume."""
        return bool(self.master_key)

    @property
    def master_key_file(self) -> Path:
        """The file of the master key. It need not exist while no volume is encrypted."""
        return self.fleet / (self.master_key or MASTER_KEY)

    @property
    def fleet(self) -> Path:
        """The directory of the control plane and the storage nodes."""
        return self.fleet_dir or self.data_dir

    def home_of(self, process: str) -> Path:
        """In whose directory a process runs."""
        return self.fleet if process in (CONTROL, ENDPOINTS, *ZONES) else self.data_dir

    @property
    def tls_dir(self) -> Path:
        """The authority's certificate, and a directory for each process's own."""
        return self.fleet / "tls"

    @property
    def command_tls_dir(self) -> Path:
        """The `boreal` command's own."""
        return self.tls_dir / COMMAND

    @property
    def control_address(self) -> str:
        """The control plane's gRPC address."""
        return f"{HOST}:{self.control_port}"

    @property
    def agent_addresses(self) -> dict[str, str]:
        """The agents' gRPC addresses, by instance."""
        return {entry.name: entry.agent_address for entry in self.compute}

    @property
    def engine_dir(self) -> Path:
        """What all compute nodes run: the page shim, PostgreSQL if it had to be copied."""
        return self.fleet / ENGINE

    @property
    def password_file(self) -> Path:
        """The master password by itself, for the compute node."""
        return self.data_dir / "master-password"

    @property
    def dsn(self) -> str:
        """The connection string of the master user at the writer endpoint."""
        return self._dsn_at(self.hosts.writer, self.postgres_port)

    @property
    def reader_dsn(self) -> str:
        """The connection string of the master user at the reader endpoint."""
        return self._dsn_at(self.hosts.writer, self.reader_port)

    def instance_dsn(self, name: str) -> str:
        """The connection string at one instance; BadUsage for an unknown name."""
        return self._dsn_at(HOST, self.instance(name).postgres_port)

    def _dsn_at(self, host: str, port: int) -> str:
        return f"postgresql://{MASTER_USER}:{self.master_password}@{host}:{port}/{DATABASE}"

    def instance(self, name: str) -> InstanceEntry:
        """The instance of that name; BadUsage, with the names there are, if there is none."""
        for entry in self.compute:
            if entry.name == name:
                return entry
        names = ", ".join(self.instance_names)
        raise BadUsage(f"there is no instance {name} here; the instances are {names}")

    @property
    def instance_names(self) -> tuple[InstanceName, ...]:
        """Every instance."""
        return tuple(entry.name for entry in self.compute)

    @property
    def names(self) -> tuple[str, ...]:
        """Every process of the cluster, in the order people think of them."""
        if self.fleet_dir:
            return self.instance_names
        storage = (entry.name for entry in self.storage)
        return (CONTROL, ENDPOINTS, *storage, *self.instance_names)

    @property
    def metrics_ports(self) -> dict[str, int]:
        """Where each process serves its metrics; the page process of sn-1 is named sn-1/pages."""
        if self.fleet_dir:
            return {entry.name: entry.metrics_port for entry in self.compute}
        return {
            CONTROL: self.control_metrics_port,
            ENDPOINTS: self.endpoints_metrics_port,
            **{node.name: node.metrics_port for node in self.storage},
            **{f"{node.name}/pages": node.pages_metrics_port for node in self.storage},
            **{entry.name: entry.metrics_port for entry in self.compute},
        }

    def save(self) -> None:
        """Write cluster.json and the password file, atomically, for the owner's eyes only."""
        content = asdict(self)
        del content["data_dir"], content["fleet_dir"]  # it is where the file is
        if self.fleet_dir:
            content = {name: content[name] for name in _OWN}
        write_atomic(self.password_file, self.master_password + "\n")
        if not self.fleet_dir:
            prometheus.write_targets(self)
        # The last: with it there is a cluster.
        write_atomic(self.data_dir / "cluster.json", json.dumps(content, indent=2) + "\n")


def load(data_dir: Path) -> ClusterConfig:
    """Read the cluster of `data_dir`; BadUsage if there is none."""
    path = data_dir / "cluster.json"
    try:
        raw = json.loads(path.read_text())
        unknown = raw.keys() - {field.name for field in fields(ClusterConfig)}
        if unknown:
            raise BadUsage(
                f"{path} was written by another version of Boreal: this one does not know "
                f"{', '.join(sorted(unknown))}. Use that version, or another --data-dir"
            )
        compute = tuple(InstanceEntry(**entry) for entry in raw.pop("compute"))
        if raw.get("name"):
            fleet = load(data_dir.parent.parent)
            return replace(
                fleet, data_dir=data_dir, fleet_dir=fleet.data_dir, compute=compute, **raw
            )
        storage = tuple(StorageEntry(**entry) for entry in raw.pop("storage"))
        return ClusterConfig(data_dir=data_dir, storage=storage, compute=compute, **raw)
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
    """One lock for a whole fleet: two clusters must not choose the same ports."""
    return locks.held(
        fleet_of(data_dir) / "run" / "config.lock",
        within_s=_LOCK_S,
        otherwise=lambda holder: NotNow(f"pid {holder} is still changing cluster.json; try again"),
    )


def create(
    data_dir: Path, *, postgres_port: int, reader_port: int | None = None, page_copies: int = 6
) -> ClusterConfig:
    """Settle names, ports and a password for a new cluster of one instance. Writes nothing.

    Without a `reader_port` it is the one after `postgres_port`, or any where that one is taken.
    `page_copies` is 6, or 3: one storage node of each zone makes pages then.
    """
    reader_port = reader_port or reader_port_for(postgres_port)
    ports = iter(free_ports(3 + 6 * len(ZONES), avoid=(postgres_port, reader_port)))
    storage = tuple(
        StorageEntry(
            name=NodeName(name),
            zone=zone,
            log_port=next(ports),
            frames_port=next(ports),
            pages_port=next(ports),
            page_frames_port=next(ports),
            metrics_port=next(ports),
            pages_metrics_port=next(ports),
            keeps_pages=page_copies == len(ZONES) or name in _FIRST_OF_ZONE,
        )
        for name, zone in ZONES.items()
    )
    config = ClusterConfig(
        data_dir=data_dir,
        postgres_port=postgres_port,
        reader_port=reader_port,
        control_port=next(ports),
        control_metrics_port=next(ports),
        endpoints_metrics_port=next(ports),
        storage=storage,
        compute=(),
        master_password=secrets.token_hex(16),
    )
    return with_instance(config)


def reader_port_for(postgres_port: int, avoid: Collection[int] = ()) -> int:
    """The reader endpoint's port next to that of the writer endpoint; any where it is taken."""
    following = postgres_port + 1
    if following <= HIGHEST_PORT and following not in avoid and is_free(following):
        return following
    return free_ports(1, avoid=[postgres_port, *avoid])[0]


def network_for(first: ClusterConfig, port: int) -> int:
    """A loopback network, 0 if possible, where a new cluster can have `port`. BadUsage."""
    there = [first, *(load(path) for path in others(first.fleet))]
    taken = {each.network for each in there if port in {each.postgres_port, each.reader_port}}
    if any(port in internal_ports(each) for each in there):
        taken.add(0)
    # Each fleet begins elsewhere, or it would take the addresses of another fleet that is down.
    start = zlib.crc32(os.fsencode(first.fleet)) % len(OWN_NETWORKS)
    candidates: list[int] = [0, *OWN_NETWORKS[start:], *OWN_NETWORKS[:start]]
    for network in candidates:
        if network not in taken and is_free(port, Hosts(network).writer):
            return network
    raise BadUsage(
        f"port {port} cannot be had at any loopback address: another program listens there on all "
        "of them, or it is a privileged port. Choose another one"
    )


def directory_of(data_dir: Path, name: str) -> Path:
    """Where a cluster is that the storage nodes of the one in `data_dir` serve; without a name that
    one itself. BadUsage for what can be no name: it may be a path to anywhere.
    """
    if not name:
        return data_dir
    check_name(name)
    return data_dir / CLUSTERS / name


def others(data_dir: Path) -> list[Path]:
    """The directories of the other clusters that the storage nodes of this one serve. Cheap."""
    try:
        there = sorted((data_dir / CLUSTERS).iterdir())
    except FileNotFoundError:
        return []
    return [each for each in there if (each / "cluster.json").exists()]


def another(
    first: ClusterConfig,
    name: str,
    postgres_port: int | None = None,
    *,
    encrypt: bool = False,
) -> ClusterConfig:
    """Settle ports for another cluster of the fleet, without instances. Writes nothing."""
    taken = _ports_here(first)
    if postgres_port is None:
        candidates = range(first.postgres_port + 2, HIGHEST_PORT, 2)
        postgres_port = next(
            port
            for port in candidates
            if not taken & {port, port + 1} and is_free(port) and is_free(port + 1)
        )
    network = network_for(first, postgres_port)
    return replace(
        first,
        data_dir=directory_of(first.data_dir, name),
        fleet_dir=first.data_dir,
        name=name,
        postgres_port=postgres_port,
        reader_port=reader_port_for(postgres_port, avoid=taken),
        network=network,
        encrypt=encrypt,
        pause_after_s=0,
        stopped=False,
        compute=(),
    )


# --- instances -----------------------------------------------------------------------------------


def with_instance(config: ClusterConfig, tier: int = DEFAULT_TIER, name: str = "") -> ClusterConfig:
    """Add an instance with free ports, by default under the first free name. BadUsage."""
    if name in config.instance_names:
        return with_changed(config, name, tier=tier)
    taken = config.instance_names
    free = [each for each in INSTANCE_NAMES if each not in taken and name in {"", each}]
    if not free:
        raise BadUsage(
            f"a cluster has at most {MAX_INSTANCES} instances, a writer and "
            f"{MAX_INSTANCES - 1} readers; `boreal remove-reader` makes room"
        )
    agent_port, postgres_port, metrics_port = free_ports(3, avoid=_ports_here(config))
    entry = InstanceEntry(
        name=free[0],
        tier=tier,
        agent_port=agent_port,
        postgres_port=postgres_port,
        metrics_port=metrics_port,
    )
    compute = sorted((*config.compute, entry), key=lambda each: INSTANCE_NAMES.index(each.name))
    return replace(config, compute=tuple(compute))


def with_changed(config: ClusterConfig, name: str, **changes: Any) -> ClusterConfig:
    """Change fields of one instance."""
    compute = (replace(each, **changes) if each.name == name else each for each in config.compute)
    return replace(config, compute=tuple(compute))


def with_readers(config: ClusterConfig, readers: int) -> ClusterConfig:
    """Add instances until there is one more than `readers`; takes none away."""
    while len(config.compute) < readers + 1:
        config = with_instance(config)
    return config


def without_instance(config: ClusterConfig, name: str) -> ClusterConfig:
    """Take an instance out."""
    compute = tuple(entry for entry in config.compute if entry.name != name)
    return replace(config, compute=compute)


# --- ports ---------------------------------------------------------------------------------------


def _ports_of(entry: StorageEntry | InstanceEntry) -> tuple[int, ...]:
    return tuple(getattr(entry, name) for name in _port_names(entry))


def _port_names(entry: StorageEntry | InstanceEntry) -> list[str]:
    return [field.name for field in fields(entry) if field.name.endswith("_port")]


def internal_ports(config: ClusterConfig) -> tuple[int, ...]:
    """The cluster's own ports but for the endpoints': those a user need not know."""
    instances = tuple(port for instance in config.compute for port in instance.ports)
    if config.fleet_dir:
        return instances
    return (
        config.control_port,
        config.control_metrics_port,
        config.endpoints_metrics_port,
        *(port for node in config.storage for port in node.ports),
        *instances,
    )


def _ports_here(config: ClusterConfig) -> set[int]:
    """Those of this cluster and of all others on the same storage nodes, at work or at rest."""
    there = [load(path) for path in others(config.fleet)]
    if config.fleet_dir:
        there.append(load(config.fleet_dir))
    return {
        port
        for each in (config, *there)
        for port in (each.postgres_port, each.reader_port, *internal_ports(each))
    }


def with_free_ports(config: ClusterConfig) -> tuple[ClusterConfig, dict[int, int]]:
    """Replace the internal ports that somebody else took; also return old → new.

    Only for a cluster of which nothing runs: a port of our own counts as taken too.
    """
    taken = [port for port in internal_ports(config) if not is_free(port)]
    fresh = free_ports(len(taken), avoid=_ports_here(config))
    moved = dict(zip(taken, fresh, strict=True))

    def now(port: int) -> int:
        return moved.get(port, port)

    def settled(entry: _Entry) -> _Entry:
        ports: Any = {name: now(getattr(entry, name)) for name in _port_names(entry)}
        return replace(entry, **ports)

    config = replace(
        config,
        control_port=now(config.control_port),
        control_metrics_port=now(config.control_metrics_port),
        endpoints_metrics_port=now(config.endpoints_metrics_port),
        storage=tuple(map(settled, config.storage)),
        compute=tuple(map(settled, config.compute)),
    )
    return config, moved


# --- the directory -------------------------------------------------------------------------------


def default_data_dir() -> Path:
    """The one fixed place: /var/lib/boreal for root, the XDG data directory for others."""
    if os.geteuid() == 0:
        return Path("/var/lib/boreal")
    base = os.environ.get("XDG_DATA_HOME")
    return (Path(base) if base else Path.home() / ".local" / "share") / "boreal"


def fleet_of(data_dir: Path) -> Path:
    """The directory of the first cluster on the storage nodes of the one in `data_dir`."""
    first = data_dir.parent.parent
    is_other = first / CLUSTERS / data_dir.name == data_dir and (first / "cluster.json").exists()
    return first if is_other else data_dir


def where_option(data_dir: Path) -> str:
    """What names this cluster on a command line, with a space before; nothing for the usual one."""
    if (first := fleet_of(data_dir)) != data_dir:
        return f"{where_option(first)} --cluster {data_dir.name}"
    if data_dir == default_data_dir():
        return ""
    return f" --data-dir {shlex.quote(str(data_dir))}"


def prepare_directory(data_dir: Path) -> None:
    """Make the directory. BadUsage if PostgreSQL could not work there."""
    if wrong := _NOT_IN_PATHS.search(str(data_dir)):
        raise BadUsage(
            f"{data_dir} has {wrong[0]!r} in it, where PostgreSQL or the system's loader would "
            "take its path for two; choose another --data-dir"
        )
    try:
        data_dir.parent.mkdir(parents=True, exist_ok=True)
        if not data_dir.is_dir():
            data_dir.mkdir()
            data_dir.chmod(0o755)  # whatever the umask; what is secret inside is closed by itself
    except OSError as error:
        raise BadUsage(
            f"cannot make {data_dir}: {error.strerror}; choose another --data-dir"
        ) from error
    if os.geteuid() == 0:
        _check_reachable(data_dir.resolve())


def _check_reachable(data_dir: Path) -> None:
    for directory in (data_dir, *data_dir.parents):
        if not directory.stat().st_mode & 0o001:
            raise BadUsage(
                f"{directory} is closed to other users, and PostgreSQL does not run as root: it "
                f"will run as an unprivileged account that must get through to {data_dir}. Choose "
                f"another --data-dir (such as /var/lib/boreal), or run: chmod o+x {directory}"
            )
