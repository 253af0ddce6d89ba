"""Adds, starts and removes the storage nodes of a local fleet.

Which volumes a node holds is the control plane's business. A node joins the fleet by reporting to
it, and is removed here once the control plane has taken it out of all protection groups.

Invariant: a node is started only while `cluster.json` lists it. So none runs, and none is given
copies, that the next `boreal up` would not start.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from boreal.local import allocation, cluster, running_release
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import command_line
from boreal.local.fleet import StorageEntry
from boreal.local.master_key import check_master_key
from boreal.local.processes import LocalProcesses
from boreal.local.tls_files import certify
from boreal.names import is_storage_node


def add(
    fleet: Path, zone: str = "", *, replaces: str = "", taken: Collection[str] = ()
) -> StorageEntry:
    """Add a storage node to the fleet and start it, without waiting for its first heartbeat. Raises
    BadUsage.

    `zone` is by default the one with the fewest nodes. A node that `replaces` another has that
    one's zone and kind, and is allocated only once however often this is called. `taken` are names
    of nodes that run elsewhere.
    """
    running_release.check(fleet)
    with cluster.editing(fleet) as config:
        entry = replacement_of(config, replaces) if replaces else None
        if entry is None:
            check_master_key(config.fleet)  # or it would encrypt its copies under another one
            grown = allocation.with_storage_node(config, zone, replaces=replaces, taken=taken)
            certify(grown)
            grown.save()
            entry = grown.fleet.storage[-1]
    start(fleet, entry.name)
    return entry


def replacement_of(config: ClusterConfig, name: str) -> StorageEntry | None:
    """The storage node that was added to replace the node `name`; None if there is none."""
    return next((entry for entry in config.fleet.storage if entry.replaces == name), None)


def forget_replacement(fleet: Path, name: str) -> None:
    """Make the node that was added to replace `name` an ordinary spare."""
    with cluster.editing(fleet) as config:
        if replacement_of(config, name):
            _unreserved(config, name).save()


def start(fleet: Path, name: str) -> None:
    """Start a local fleet's storage node, unless it runs or has been removed."""
    with cluster.editing(fleet) as config:
        if name in config.fleet.storage_names:
            LocalProcesses(fleet).start(name, command_line(config, name))


def remove(fleet: Path, name: str) -> None:
    """Stop a node that is in no protection group, and delete its entry, data and certificate.

    Its log stays. Idempotent, also beside another caller.
    """
    if not is_storage_node(name):
        return  # it runs elsewhere, and its name could be any path
    with cluster.editing(fleet) as config:
        if name in config.fleet.storage_names:
            left = tuple(entry for entry in config.fleet.storage if entry.name != name)
            last = allocation.last_storage_number(config)
            _unreserved(config.with_fleet(storage=left, last_storage_number=last), name).save()
    processes = LocalProcesses(fleet)
    if name in processes.names():
        processes.stop(name)
    for directory in (config.fleet.tls_dir / name, fleet / name):
        _delete(directory)


def _unreserved(config: ClusterConfig, name: str) -> ClusterConfig:
    storage = (replace(e, replaces="") if e.replaces == name else e for e in config.fleet.storage)
    return config.with_fleet(storage=tuple(storage))


def _delete(directory: Path) -> None:
    if directory.is_symlink():  # to another disk, which is the user's
        directory.unlink(missing_ok=True)
    while directory.exists():
        with suppress(FileNotFoundError):  # another caller deletes it too
            shutil.rmtree(directory)
