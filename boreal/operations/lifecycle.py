"""`up`, `down`, `delete` and `restart` of a local fleet."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from boreal.client.control import connect, if_reachable, of_control_plane
from boreal.errors import BadUsage
from boreal.local import (
    aws,
    cluster,
    pending_change,
    ports,
    proxy_processes,
    running_release,
    throwaway,
    warehouse,
)
from boreal.local.aws import NAME as AWS
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.command_lines import (
    command_line,
    control_plane_runs,
    is_command_line,
    is_instance,
    listed,
)
from boreal.local.data_dir import delete_files, has_cluster, prepared, remove_partial
from boreal.local.deletion_protection import check_unprotected
from boreal.local.master_key import check_master_key, preserve_for_archive
from boreal.local.pending_change import PendingChange
from boreal.local.processes import LocalProcesses
from boreal.local.tls_files import certify
from boreal.model import name_case
from boreal.model.disk_space import release_reserves
from boreal.model.identifiers import identifier_of, zone_of
from boreal.names import (
    CACHE_RECORD,
    CONTROL,
    ENDPOINTS,
    REPLICATOR,
    WAREHOUSE,
    ZONE_NAMES,
    by_number,
    is_proxy,
    is_storage_node,
)
from boreal.operations import current, logical_slots
from boreal.operations.aws import serve, serve_if_used
from boreal.operations.backups import await_replicator_tasks, check_archive, renew_replicator
from boreal.operations.capacity import set_capacity
from boreal.operations.interrupt import on_interrupt
from boreal.operations.key_rotation import restart_with_key
from boreal.operations.like_aurora import set_for_cluster
from boreal.operations.prepare import prepare_config
from boreal.operations.regions import joining, leaving
from boreal.operations.regions.membership import is_secondary
from boreal.operations.reporter import Reporter, Silent
from boreal.operations.settings import change, validate_settings
from boreal.operations.starting import Start
from boreal.operations.up_options import UpOptions
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal.system.accounts import Account
from boreal.system.syscalls import check_kernel

_FIRST_TO_STOP = (CONTROL, ENDPOINTS, AWS)
"""The processes that are stopped first, because they start others or cause them to be started."""


def bring_up(options: UpOptions, reporter: Reporter | None = None) -> ClusterConfig:
    """Start whatever of the cluster does not run, and return when it serves SQL. Idempotent.

    Interrupted, it stops again what it had started.
    """
    check_kernel()
    throwaway.check_may_start(options.data_dir)
    Account.unprivileged()
    reporter = reporter or Silent()
    if running_release.is_other(options.data_dir):
        reporter.notice("another release of Boreal started this fleet; restarting all of it")
        take_down(options.data_dir, reporter)
    processes = LocalProcesses(options.data_dir, reporter.notice)
    release_reserves(options.data_dir)
    with prepared(options.data_dir) as found, processes.one_command_at_a_time():
        try:
            _end_strays(processes, reporter)
            options = joining.prepare(options, reporter)
            if options.readers and has_cluster(options.data_dir):
                current.load(options.data_dir)  # its role says how many instances that makes
            if options.settings:
                validate_settings(options)
            reserved = () if has_cluster(options.data_dir) else options.reserved_ports
            with cluster.locked(options.data_dir), ports.reserved(*reserved):
                config = prepare_config(options, processes, reporter)
                pending = pending_change.read(options.data_dir)
        finally:
            remove_partial(options.data_dir, keep=found)
        start = Start(config, processes, reporter, options.regions.round_trip_ms)
        where = where_option(options.data_dir)
        with on_interrupt(lambda: _undo(start.started, processes, reporter, where)):
            renewed = renew_replicator(config, options, processes)
            config = start.run()
            restart_with_key(config, processes, reporter)
            asyncio.run(_send_options(config, options, pending))
            if options.server.like_aurora is not None:
                asyncio.run(set_for_cluster(config, reporter, asked=options.server.like_aurora))
            serve_if_used(config)
    # Only then does the replicator have this command's credentials.
    if config.fleet.archive_url and (
        options.backups.archive or renewed or REPLICATOR in start.started
    ):
        check_archive(config, reporter)
    return config


async def _send_options(config: ClusterConfig, options: UpOptions, stored: PendingChange) -> None:
    """Send the control plane the options of `boreal up` that it must check, and a pending change
    that it has not taken.

    One that was running looks for a pending change only every few seconds.
    """
    if (left := pending_change.read(config.data_dir)) and not left.settings:
        async with connect(config) as remote:
            await remote.catalog.update(config.name, left.apply_to)
        pending_change.remove(config.data_dir, left)
    if options.capacity:
        await set_capacity(config, options.capacity)
    if options.settings.items() - stored.settings.items() or name_case.SETTING in options.settings:
        items = [f"{name}={value}" for name, value in options.settings.items()]
        if slots := await logical_slots.dropped_by_settings(config, items, ()):
            loss = logical_slots.loss("Turning logical replication off", slots)
            where = where_option(config.data_dir)
            raise BadUsage(f"{loss} It stays on; use `boreal settings{where}`, which asks first")
        await change(config, options.settings)


def _undo(started: Sequence[str], processes: LocalProcesses, reporter: Reporter, where: str) -> str:
    """Stop what an interrupted start had started; return the message for the user."""
    if not started:
        return "interrupted. Nothing had been started"
    reporter.notice(f"interrupted: stopping what was started, {listed(started)}")
    again = f"interrupted again: {listed(started)} may still run; `boreal down{where}` stops them"
    with on_interrupt(lambda: again):
        _stop_in_order(processes, started, reporter)
    return f"interrupted. The new processes were stopped; `boreal up{where}` starts them again"


def take_down(data_dir: Path, reporter: Reporter | None = None) -> bool:
    """Stop all processes of a fleet. Idempotent; returns False if there is no cluster and nothing
    ran.
    """
    reporter = reporter or Silent()
    processes = LocalProcesses(data_dir, reporter.notice)
    if not has_cluster(data_dir) and not processes.names():
        return _end_strays(processes, reporter)
    with processes.one_command_at_a_time():
        _stop_all(data_dir, processes, reporter)
    return True


def delete(
    data_dir: Path, reporter: Reporter | None = None, when_stopped: Callable[[], None] | None = None
) -> list[str]:
    """Stop the cluster and delete it with its data; return the names of other files that were left
    there.

    Raises BadUsage if there is none, or if a cluster has deletion protection. The master key of
    an archive that stays is kept. `when_stopped` is called before any file is deleted. If
    interrupted, it can be repeated.
    """
    reporter = reporter or Silent()
    processes = LocalProcesses(data_dir, reporter.notice)
    config = cluster.load(data_dir)
    with processes.one_command_at_a_time():
        check_unprotected(config.fleet)
        _stop_all(data_dir, processes, reporter)
        check_unprotected(config.fleet)  # it may have been turned on until the fleet stopped
        if when_stopped:
            when_stopped()
        if config.is_first:
            preserve_for_archive(cluster.load(data_dir).fleet, reporter.notice)
        if config.fleet.links and config.is_first:
            asyncio.run(leaving.leave(config, reporter))
        return delete_files(data_dir)


def discard(fleet: Path) -> None:
    """Kill every process of a fleet whose directory is about to be deleted."""
    processes = LocalProcesses(fleet)
    processes.discard(*_FIRST_TO_STOP)
    for its in (*map(LocalProcesses, cluster.others(fleet)), processes):
        its.discard(*its.names())


def kill_all(fleet: Path) -> int:
    """Kill -9 every process of a fleet, as the loss of its region would; return how many.

    Then delete the caches of its encrypted clusters, as a stop does.
    """
    killed = 0
    everywhere = [LocalProcesses(directory) for directory in (fleet, *cluster.others(fleet))]
    # The control plane first, or it would start the others again.
    targets = [
        (everywhere[0], CONTROL),
        *((its, name) for its in everywhere for name in its.names()),
    ]
    for processes, name in targets:
        with suppress(BadUsage):  # it does not run
            processes.kill(name)
            killed += 1
    for processes in everywhere:
        processes.delete_encrypted_caches(processes.names())
    return killed


def kill_zone(config: ClusterConfig, zone: str) -> list[str]:
    """Kill -9 the storage nodes and the cluster's instances in a zone; return those that ran."""

    async def read_entry() -> CatalogEntry:
        async with connect(config) as control:
            return await of_control_plane(control.catalog.get(config.name), config)

    if zone not in ZONE_NAMES:
        raise BadUsage(f"there is no zone {zone[:80]!r}; the zones are {', '.join(ZONE_NAMES)}")
    targets = {str(x.name): str(x.name) for x in config.fleet.storage if x.zone == zone}
    entry = asyncio.run(read_entry())
    for instance in entry.spec.instances:
        if zone_of(instance, entry.state.placement) == zone:
            targets[instance.name] = identifier_of(instance)
    killed = []
    for name, shown in targets.items():
        with suppress(BadUsage):  # it does not run
            LocalProcesses(config.home_of(name)).kill(name)
            killed.append(shown)
    return killed


def _stop_all(data_dir: Path, processes: LocalProcesses, reporter: Reporter) -> None:
    where = where_option(data_dir)
    again = f"interrupted: some processes may still run; `boreal down{where}` stops them"
    with on_interrupt(lambda: again):
        await_replicator_tasks(data_dir, processes, reporter)
        # The control plane first, or its reconciler could start an instance that is not listed.
        leading = [name for name in _FIRST_TO_STOP if name in processes.names()]
        _stop_in_order(processes, leading, reporter)
        clones = {
            LocalProcesses(clone, reporter.notice): f" of {clone.name}"
            for clone in cluster.others(data_dir)
        }
        with ExitStack() as locks:
            for its in clones:
                locks.enter_context(its.one_command_at_a_time(patient=True))
            _stop_in_order(processes, processes.names(), reporter, clones)
        _end_strays(processes, reporter)
        _delete_encrypted_caches(data_dir, reporter)


def _delete_encrypted_caches(data_dir: Path, reporter: Reporter) -> None:
    """Delete the caches of the stopped fleet's encrypted clusters, also those that agents of an
    earlier release have left.
    """
    for directory in (data_dir, *cluster.others(data_dir)):
        with suppress(BadUsage):  # `down` works without a readable cluster.json
            config = cluster.load(directory)
            for name in config.instance_names if config.encrypt or config.fleet.encrypted else ():
                LocalProcesses(directory, reporter.notice).delete_cache(name)


def _stop_in_order(
    processes: LocalProcesses,
    present: Sequence[str],
    reporter: Reporter,
    clones: Mapping[LocalProcesses, str] | None = None,
) -> None:
    """Stop processes in a safe order, beginning with the control plane, which would otherwise fail
    over when the writer stops.

    The warehouse stops before its sources, whose shutdown would wait for its replication sessions.
    The storage nodes stop last, because the writer stores a last bundle and the replicator
    uploads the last WAL. The processes of `clones` stop together with the instances; each clone
    has the words that name it in a message.
    """
    clones = clones or {}
    instances = sorted(filter(is_instance, present), key=by_number)
    nodes = sorted(filter(is_storage_node, present), key=by_number)
    clients = (*filter(is_proxy, present), WAREHOUSE)
    for group in (_FIRST_TO_STOP, clients, instances, (REPLICATOR,), nodes):
        chosen = {its: sorted(its.names(), key=by_number) for its in clones if group is instances}
        chosen[processes] = [name for name in group if name in present]
        began = time.monotonic()
        for its, killed in LocalProcesses.stop_together(chosen).items():
            if chosen[its]:
                text = f"stopped {listed(chosen[its])}{clones.get(its, '')}"
                reporter.phase(text, time.monotonic() - began)
            if killed:
                reporter.notice(f"{listed(killed)} did not stop in time and had to be killed")


def _end_strays(processes: LocalProcesses, reporter: Reporter) -> bool:
    """Stop the leftover processes of a cluster whose directory was deleted; return whether there
    were any.
    """
    strays = processes.strays(is_command_line)
    if strays:
        pids = ", ".join(str(process.pid) for process in strays)
        processes.end(strays)
        reporter.notice(
            f"stopped the processes that a deleted cluster had left running: pid {pids}"
        )
    return bool(strays)


def restart(
    config: ClusterConfig, name: str, reporter: Reporter | None = None, *, cold: bool = False
) -> int:
    """Stop process `name` if it runs, start it, and return its pid once it does its work.

    An instance does when it takes clients, in whatever role; and if it was the writer, when there
    is one again, which may be another instance. Raises BadUsage while the control plane is away,
    without which nothing comes back to work. A `cold` instance gets every page from storage again.
    """
    if cold and not is_instance(name):
        raise BadUsage(f"--cold is for instances, and {name} is not one; leave out --cold")
    running_release.check(config.fleet.directory)
    reporter = reporter or Silent()
    began = time.monotonic()
    processes = LocalProcesses(config.data_dir, reporter.notice)
    if name != CONTROL and not control_plane_runs(config):
        if config.is_down():
            raise BadUsage(config.down_message)
        raise BadUsage(
            f"{name} was not restarted: the control plane does not run, and a process cannot "
            f"become ready without it. First run: boreal restart{where_option(config.data_dir)} "
            f"{CONTROL}"
        )
    if name == WAREHOUSE:
        warehouse.check_installed()
    if (name == REPLICATOR or is_storage_node(name)) and processes.status(name).alive:
        check_master_key(config.fleet)  # it has the key now, and would come back without
    certify(config)
    if cold:
        (config.data_dir / name / CACHE_RECORD).unlink(missing_ok=True)
    where = where_option(config.data_dir)
    goes_on = f"interrupted. `boreal status{where}` shows the state of {name}"
    with on_interrupt(lambda: goes_on):
        pid = _restart(config, name, processes, reporter)
    reporter.phase(f"{name} is running again, pid {pid}", time.monotonic() - began)
    return pid


def _restart(
    config: ClusterConfig, name: str, processes: LocalProcesses, reporter: Reporter
) -> int:
    if name == AWS and (service := aws.find(config.fleet.directory)):
        pid = processes.restart(name, aws.command_line(config, service))
        serve(config)  # waits until it listens
        return pid
    if is_proxy(name):
        serve(config)  # it has the proxy's configuration
        return proxy_processes.restart(config.fleet.directory, name)
    writes = is_instance(name) and asyncio.run(_wrote_last(config, name))
    pid = processes.restart(name, command_line(config, name))
    asyncio.run(Start(config, processes, reporter).await_one(name, pid, writes=writes))
    return pid


async def _wrote_last(config: ClusterConfig, name: str) -> bool:
    async with connect(config) as remote:
        status = await if_reachable(remote.cluster_status())
        entry = await if_reachable(remote.catalog.find(config.name))
    if entry and is_secondary(entry):
        return False
    return len(config.compute) == 1 or (status is not None and status.writer == name)
