"""Chooses the ports and the loopback network of new local clusters, nodes and instances."""

from __future__ import annotations

import os
import secrets
import zlib
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from boreal.engines import POSTGRES
from boreal.errors import BadUsage
from boreal.local.cluster import (
    POSTGRES_PORT,
    ClusterConfig,
    InstanceEntry,
    directory_of,
    load,
    others,
    with_changed,
)
from boreal.local.fleet import FleetConfig, StorageEntry, port_names
from boreal.local.ports import HIGHEST_PORT, PORTS_VARIABLE, free_ports, is_free
from boreal.local.regions import recorded_fleet
from boreal.model.loopback import OWN_NETWORKS, Hosts
from boreal.names import (
    CLUSTER_QUOTA,
    DEFAULT_TIER,
    INSTANCE_NAMES,
    MAX_INSTANCES,
    MAX_LOCAL_STORAGE_NODES,
    ZONE_NAMES,
    ZONES,
    is_storage_node,
)
from boreal.types import NodeName

_FIRST_OF_ZONE = frozenset({"sn-1", "sn-3", "sn-5"})


def create(
    data_dir: Path,
    *,
    postgres_port: int,
    reader_port: int | None = None,
    page_copies: int = 6,
    avoid: Collection[int] = (),
) -> ClusterConfig:
    """Choose names, ports and a password for a new fleet with one instance. Writes nothing.

    The reader port defaults to the one after `postgres_port`. With `page_copies` 3 instead of 6,
    one storage node in each zone materializes pages.
    """
    reader_port = reader_port or reader_port_for(postgres_port, avoid)
    ports = iter(free_ports(3 + 6 * len(ZONES), avoid=(postgres_port, reader_port, *avoid)))
    storage = tuple(
        _storage_entry(
            name, zone, ports, keeps_pages=page_copies == len(ZONES) or name in _FIRST_OF_ZONE
        )
        for name, zone in ZONES.items()
    )
    fleet = FleetConfig(
        directory=data_dir,
        control_port=next(ports),
        control_metrics_port=next(ports),
        endpoints_metrics_port=next(ports),
        storage=storage,
        master_password=secrets.token_hex(16),
    )
    config = ClusterConfig(
        fleet=fleet,
        data_dir=data_dir,
        postgres_port=postgres_port,
        reader_port=reader_port,
        compute=(),
    )
    return with_instance(config, avoid=avoid)


def _storage_entry(
    name: str, zone: str, ports: Iterator[int], *, keeps_pages: bool
) -> StorageEntry:
    return StorageEntry(
        name=NodeName(name),
        zone=zone,
        log_port=next(ports),
        frames_port=next(ports),
        pages_port=next(ports),
        page_frames_port=next(ports),
        metrics_port=next(ports),
        pages_metrics_port=next(ports),
        keeps_pages=keeps_pages,
    )


def with_storage_node(
    config: ClusterConfig, zone: str = "", *, replaces: str = "", taken: Collection[str] = ()
) -> ClusterConfig:
    """Return the configuration with one more storage node, which has free ports and a name that
    none has had. Raises BadUsage.

    It gets the zone and the kind of the node that it `replaces`. Otherwise the zone is by default
    the one with the fewest nodes, and with three page copies the kind is the zone's rarer one.
    """
    if replaces:
        former = config.fleet.storage_node(replaces)
        zone, keeps_pages = former.zone, former.keeps_pages
    else:
        if len(config.fleet.storage) >= MAX_LOCAL_STORAGE_NODES:
            raise BadUsage(f"a local fleet has at most {MAX_LOCAL_STORAGE_NODES} storage nodes")
        if zone not in {"", *ZONE_NAMES}:
            raise BadUsage(f"there is no zone {zone[:80]!r}; the zones are {', '.join(ZONE_NAMES)}")
        sizes = Counter(entry.zone for entry in config.fleet.storage)
        zone = zone or min(ZONE_NAMES, key=lambda each: sizes[each])
        kinds = Counter(entry.keeps_pages for entry in config.fleet.storage if entry.zone == zone)
        keeps_pages = config.fleet.page_copies == len(ZONES) or kinds[True] <= kinds[False]
    name = f"sn-{last_storage_number(config, taken) + 1}"
    ports = iter(free_ports(6, avoid=ports_here(config)))
    entry = replace(_storage_entry(name, zone, ports, keeps_pages=keeps_pages), replaces=replaces)
    return config.with_fleet(storage=(*config.fleet.storage, entry))


def with_storage_nodes(config: ClusterConfig, count: int) -> ClusterConfig:
    """Add storage nodes until there are `count`; takes none away."""
    while len(config.fleet.storage) < count:
        config = with_storage_node(config)
    return config


def last_storage_number(config: ClusterConfig, taken: Collection[str] = ()) -> int:
    """The highest number in the name of a present or former storage node, or in `taken`."""
    names = filter(is_storage_node, (*config.fleet.storage_names, *taken))
    return max(config.fleet.last_storage_number, *(int(name.removeprefix("sn-")) for name in names))


def port_for_region(avoid: Collection[int]) -> int:
    """Choose the writer endpoint's port for a new region's fleet, with room after it for its
    clusters.

    If the user has named a range of ports, it is one of those.
    """
    usual = range(POSTGRES_PORT, HIGHEST_PORT, 2 * CLUSTER_QUOTA)
    for port in () if os.environ.get(PORTS_VARIABLE) else usual:
        if all(each not in avoid and is_free(each) for each in (port, port + 1)):
            return port
    return free_ports(1, avoid=avoid)[0]


def reader_port_for(postgres_port: int, avoid: Collection[int] = ()) -> int:
    """Choose the reader endpoint's port: the one after the writer endpoint's, or if that is taken,
    any.
    """
    following = postgres_port + 1
    if following <= HIGHEST_PORT and following not in avoid and is_free(following):
        return following
    return free_ports(1, avoid=[postgres_port, *avoid])[0]


def network_for(first: ClusterConfig, port: int) -> int:
    """Choose a loopback network, 0 if possible, in which a new cluster can have `port`. Raises
    BadUsage.
    """
    there = _clusters_here(first)
    taken = {each.network for each in there if port in {each.postgres_port, each.reader_port}}
    if any(port in internal_ports(each) for each in there):
        taken.add(0)
    # Each fleet begins elsewhere, or it would take the addresses of another fleet that is down.
    start = zlib.crc32(os.fsencode(first.fleet.directory)) % len(OWN_NETWORKS)
    candidates: list[int] = [0, *OWN_NETWORKS[start:], *OWN_NETWORKS[:start]]
    for network in candidates:
        if network not in taken and is_free(port, Hosts(network).writer):
            return network
    raise BadUsage(
        f"port {port} cannot be had at any loopback address: another program listens there on all "
        "of them, or it is a privileged port. Choose another one"
    )


def another(
    first: ClusterConfig,
    name: str,
    postgres_port: int | None = None,
    *,
    encrypt: bool = False,
    engine: str = POSTGRES,
    major: int = 0,
) -> ClusterConfig:
    """Make the configuration of a further cluster in the fleet, with free ports and no instances.
    Writes nothing.
    """
    taken = ports_here(first)
    if postgres_port is None:
        candidates = range(first.postgres_port + 2, HIGHEST_PORT, 2)
        free = (p for p in candidates if not taken & {p, p + 1} and is_free(p) and is_free(p + 1))
        postgres_port = next(free, None) or free_ports(1, avoid=taken)[0]
    network = network_for(first, postgres_port)
    return ClusterConfig(
        fleet=first.fleet,
        data_dir=directory_of(first.data_dir, name),
        name=name,
        postgres_port=postgres_port,
        reader_port=reader_port_for(postgres_port, avoid=taken),
        network=network,
        encrypt=encrypt,
        engine=engine,
        major=major,
        compute=(),
    )


def with_port(config: ClusterConfig, port: int, *, may_move: bool) -> ClusterConfig:
    """Give a further cluster's endpoints another port. Writes nothing. Raises BadUsage.

    The cluster keeps its addresses if the port is free there. Otherwise it gets those of another
    loopback network, unless `may_move` is false or clients on other machines would lose it.
    """
    there = [each for each in _clusters_here(config) if each.data_dir != config.data_dir]
    neighbours = (each for each in there if each.network == config.network)
    taken = {port for each in neighbours for port in (each.postgres_port, each.reader_port)}
    if not config.network:
        taken.update(*map(internal_ports, (config, *there)))
    if port in taken or not (port == config.reader_port or is_free(port, config.hosts.writer)):
        if not may_move or (config.fleet.exposure.is_external and not config.network):
            raise BadUsage(f"port {port} is taken at {config.hosts.writer}; choose another one")
        config = replace(config, network=network_for(load(config.fleet.directory), port))
    reader_port = reader_port_for(port, avoid=ports_here(config))
    return replace(config, postgres_port=port, reader_port=reader_port)


def with_instance(
    config: ClusterConfig, tier: int = DEFAULT_TIER, name: str = "", avoid: Collection[int] = ()
) -> ClusterConfig:
    """Add an instance with free ports, by default under the first free name. Raises BadUsage if the
    cluster is full.
    """
    if name in config.instance_names:
        return with_changed(config, name, tier=tier)
    taken = config.instance_names
    free = [each for each in INSTANCE_NAMES if each not in taken and name in {"", each}]
    if not free:
        raise BadUsage(
            f"a cluster has at most {MAX_INSTANCES} instances, a writer and "
            f"{MAX_INSTANCES - 1} readers; `boreal remove-reader` makes room"
        )
    agent_port, postgres_port, metrics_port = free_ports(3, avoid={*ports_here(config), *avoid})
    entry = InstanceEntry(
        name=free[0],
        tier=tier,
        agent_port=agent_port,
        postgres_port=postgres_port,
        metrics_port=metrics_port,
    )
    compute = sorted((*config.compute, entry), key=lambda each: INSTANCE_NAMES.index(each.name))
    return replace(config, compute=tuple(compute))


def with_readers(config: ClusterConfig, readers: int) -> ClusterConfig:
    """Add instances until there are `readers` beside the writer, if any; takes none away."""
    while readers and len(config.compute) < readers + (not config.secondary):
        config = with_instance(config)
    return config


def with_replicator(config: ClusterConfig) -> ClusterConfig:
    """Assign free ports to a replicator that is not running, keeping its former ones if
    possible.
    """
    config = with_region_port(config)
    if config.fleet.replicator_port and all(map(is_free, _replicator_ports(config))):
        return config
    port, metrics_port = free_ports(2, avoid=ports_here(config))
    return config.with_fleet(replicator_port=port, replicator_metrics_port=metrics_port)


def with_warehouse(config: ClusterConfig) -> ClusterConfig:
    """Return the configuration with ports for the warehouse, unless it already has them."""
    if config.fleet.warehouses:
        return config
    port, metrics_port = free_ports(2, avoid=ports_here(config))
    return config.with_fleet(warehouse_port=port, warehouse_metrics_port=metrics_port)


def with_region_port(config: ClusterConfig) -> ClusterConfig:
    """Give the fleet a replication port, unless it has one."""
    if config.fleet.region_port:
        return config
    return config.with_fleet(region_port=free_ports(1, avoid=ports_here(config))[0])


def _replicator_ports(config: ClusterConfig) -> tuple[int, ...]:
    return (
        (config.fleet.replicator_port, config.fleet.replicator_metrics_port)
        if config.fleet.replicators
        else ()
    )


def internal_ports(config: ClusterConfig) -> tuple[int, ...]:
    """All of the cluster's ports except those that clients connect to."""
    instances = tuple(port for instance in config.compute for port in instance.ports)
    if not config.is_first:
        return instances
    return (
        config.fleet.control_port,
        config.fleet.control_metrics_port,
        config.fleet.endpoints_metrics_port,
        *_replicator_ports(config),
        *(
            (config.fleet.warehouse_port, config.fleet.warehouse_metrics_port)
            if config.fleet.warehouses
            else ()
        ),
        *(port for node in config.fleet.storage for port in node.ports),
        *instances,
    )


def ports_here(config: ClusterConfig) -> set[int]:
    """The ports of all clusters of the fleet and of the fleets linked to it, running or not."""
    return {
        port
        for each in _clusters_here(config)
        for port in (
            each.postgres_port,
            each.reader_port,
            each.fleet.region_port,
            *internal_ports(each),
        )
    }


def _clusters_here(config: ClusterConfig) -> list[ClusterConfig]:
    first = config if config.is_first else load(config.fleet.directory)
    # Not `linked_fleets`: a new secondary has no cluster.json yet.
    fleets = [first, *filter(None, (recorded_fleet(first, each) for each in first.fleet.links))]
    return [
        config,
        *fleets,
        *(load(path) for each in fleets for path in others(each.data_dir)),
    ]


def with_free_ports(config: ClusterConfig) -> tuple[ClusterConfig, dict[int, int]]:
    """Replace the internal ports that other programs took; also return old → new.

    Only for a stopped cluster, because its own ports would count as taken.
    """
    taken = [port for port in internal_ports(config) if not is_free(port)]
    fresh = free_ports(len(taken), avoid=ports_here(config))
    moved = dict(zip(taken, fresh, strict=True))

    def now(port: int) -> int:
        return moved.get(port, port)

    def settled[Entry: ("StorageEntry", "InstanceEntry")](entry: Entry) -> Entry:
        ports: Any = {name: now(getattr(entry, name)) for name in port_names(entry)}
        return replace(entry, **ports)

    config = config.with_fleet(
        control_port=now(config.fleet.control_port),
        control_metrics_port=now(config.fleet.control_metrics_port),
        endpoints_metrics_port=now(config.fleet.endpoints_metrics_port),
        replicator_port=now(config.fleet.replicator_port),
        replicator_metrics_port=now(config.fleet.replicator_metrics_port),
        warehouse_port=now(config.fleet.warehouse_port),
        warehouse_metrics_port=now(config.fleet.warehouse_metrics_port),
        storage=tuple(map(settled, config.fleet.storage)),
    )
    return replace(config, compute=tuple(map(settled, config.compute))), moved
