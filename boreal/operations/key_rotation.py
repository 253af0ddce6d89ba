"""`boreal rotate-key`: replaces the master key of a local fleet.

1. The former key is stored, wrapped by the new one, in the archive and in the fleet's key history.
2. `cluster.json` names the new key file. This is the commit: before it the former key opens
   everything, and after it the new one does.
3. The storage nodes and the replicator restart one by one. At its start a node wraps its data keys
   with the new key. `boreal up` does this step too, so either command finishes after a crash.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from pathlib import Path

from boreal.errors import BadUsage
from boreal.local import cluster, master_key, process_record, running_release
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.command_lines import command_line, control_plane_runs, key_option, listed
from boreal.local.fleet import FleetConfig
from boreal.local.processes import LocalProcesses
from boreal.local.replicator import has_local_archive, url_of
from boreal.names import CONTROL, REPLICATOR
from boreal.operations.interrupt import on_interrupt
from boreal.operations.reporter import Reporter
from boreal.operations.starting import Start
from boreal.security.encryption import Keys, write_history
from boreal_launcher import AS_MODULE


def rotate(data_dir: Path, new_file: Path, reporter: Reporter) -> str:
    """Make the key in `new_file` the fleet's, and return what to tell the user. Idempotent."""
    directory = cluster.load(data_dir).fleet.directory
    processes = LocalProcesses(directory, reporter.notice)
    again = "interrupted. Keep both keys, and run the command again"
    with processes.one_command_at_a_time(), on_interrupt(lambda: again):
        before = cluster.load(directory)
        _check_can_restart(before, processes)
        config = commit(before, new_file)
        restart_with_key(config, processes, reporter)
        fleet = config.fleet
        _rewrap_stopped(config, processes)
        if left := _nodes_with_former_key(fleet):
            reporter.notice(
                f"the former key still decrypts data on {listed(left)}, until a restart there "
                "succeeds"
            )
    former_file = before.fleet.master_key_file
    where = "" if former_file == fleet.master_key_file else f", {former_file}"
    return (
        f"the master key is {master_key.keys_of(fleet).name}, in {fleet.master_key_file}. Keep a "
        f"copy on another machine.\nThis fleet and its backups no longer need the former key{where}"
        "\nKeep it if you may restore from an archive that this fleet no longer writes to"
    )


def commit(before: ClusterConfig, new_file: Path) -> ClusterConfig:
    """Store the key history, and make the key in `new_file` the fleet's master key (steps 1 and 2
    of a rotation).

    Raises BadUsage or the archive's errors; the fleet then keeps its key.
    """
    fleet = before.fleet
    if not master_key.needed_fingerprint(fleet):
        raise BadUsage(
            "this fleet has no master key, because it has never had an encrypted cluster; "
            f"`boreal create{where_option(fleet.directory)} NAME --encrypt` makes one"
        )
    master_key.check_master_key(fleet)
    master_key.check_is_key(new_file)
    present, new = master_key.keys_of(fleet), Keys(file=new_file)
    history = present.history()
    if new.name != present.name:
        if present.find(new.name):
            raise BadUsage(f"{new_file} has a key that this fleet has replaced; make a new one")
        history |= new.replacing(present)
    elif new_file.absolute() != fleet.master_key_file or not history:
        raise BadUsage(f"{new_file} has the fleet's present key, {new.name}; make a new one")
    if fleet.archive_url or has_local_archive(before):
        asyncio.run(_store_in_archive(before, history))
    with cluster.editing(fleet.directory) as current:
        write_history(fleet.key_history_file, history)
        config = master_key.with_key_file(current, new_file)
        config.save()
        master_key.record_master_key(config.fleet)
    return config


async def _store_in_archive(config: ClusterConfig, history: dict[str, bytes]) -> None:
    # `boreal up` needs this module, and not these.
    from boreal.archive.objects import Archive
    from boreal.archive.store import Store

    # As the replicator does, refuse a directory whose disk is not mounted.
    state_dir = config.fleet.local_archive.parent if config.fleet.archive_url else None
    await Archive(Store(url_of(config), state_dir=state_dir)).put_key_history(history)


def restart_with_key(config: ClusterConfig, processes: LocalProcesses, reporter: Reporter) -> None:
    """Restart, one at a time, the processes that run with a former key or key file."""
    fleet = config.fleet
    if not (fleet.master_key or fleet.key_history_file.exists()) or not control_plane_runs(config):
        return
    try:
        master_key.check_master_key(fleet)
    except BadUsage:  # `up` has said so, and a process that runs may still have the key
        return
    behind = _nodes_with_former_key(fleet)
    for name in (*fleet.replicators, *fleet.storage_names):
        record = process_record.read(fleet.directory, name)
        if record is None or not record.wanted:  # a rotation was killed during this restart
            is_due = name in behind or name == REPLICATOR
        else:
            is_stale = (
                name in behind or f"--master-key={fleet.master_key_file}" not in record.command
            )
            # The supervisor would start a dead replicator with the command in its record.
            is_due = is_stale and (record.lives or name == REPLICATOR)
        if is_due:
            began = time.monotonic()
            pid = processes.restart(name, command_line(config, name))
            asyncio.run(Start(config, processes, reporter).await_one(name, pid))
            reporter.phase(f"{name} runs with {fleet.master_key_file}", time.monotonic() - began)


def _rewrap_stopped(config: ClusterConfig, processes: LocalProcesses) -> None:
    """Rewrap the data keys of stopped storage nodes with the new master key.

    A failure does no harm: the node tries again at its start.
    """
    for name in _nodes_with_former_key(config.fleet):
        if not processes.status(name).alive:
            program = (*AS_MODULE, "storage_node.rewrap")
            subprocess.run([*program, *key_option(config), config.data_dir / name], check=False)


def _nodes_with_former_key(fleet: FleetConfig) -> list[str]:
    try:
        former = master_key.keys_of(fleet).former().keys()
    except BadUsage:  # a restart would not help
        return []
    return [
        name for name in fleet.storage_names if former & master_key.fingerprints_on(fleet, name)
    ]


def _check_can_restart(config: ClusterConfig, processes: LocalProcesses) -> None:
    where = where_option(config.data_dir)
    running_release.check(config.data_dir)
    running = [name for name in config.fleet.services if processes.status(name).alive]
    if running and CONTROL not in running:
        raise BadUsage(
            "the control plane does not run, so the storage nodes cannot be restarted one by one; "
            f"first run `boreal up{where}` or `boreal down{where}`"
        )
