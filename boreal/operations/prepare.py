"""Preparation for `boreal up`: check prerequisites and ports, then save the configuration."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from boreal.concurrency.waiting import wait_until
from boreal.engines import MYSQL, POSTGRES
from boreal.engines.postgres import build_choices
from boreal.engines.postgres.settings import LOGICAL_REPLICATION, is_on
from boreal.engines.versions import chosen_build
from boreal.errors import BadUsage
from boreal.local import (
    allocation,
    aws,
    cluster,
    init_progress,
    master_key,
    pending_change,
    ports,
    replicator,
    throwaway,
)
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs, ports_of
from boreal.local.fleet import ENGINE, MASTER_KEY
from boreal.local.pending_change import PendingChange
from boreal.local.processes import LocalProcesses
from boreal.local.tls_files import certify
from boreal.model import like_aurora
from boreal.model.regions import DEFAULT_REGION
from boreal.names import (
    CONTROL,
    DEFAULT_RETENTION_DAYS,
    ENDPOINTS,
    ENGINE_TITLES,
    REPLICATOR,
    ZONES,
)
from boreal.operations import init_script_checks
from boreal.operations.engine_choice import (
    aurora_version_of,
    check_prerequisites,
    check_replacement,
    engine_of,
    first_postgres,
    locale_of,
    major_of,
    mysql_of,
    postgres_of,
)
from boreal.operations.given_secrets import PASSWORD_VARIABLE
from boreal.operations.reporter import Reporter
from boreal.operations.tested_versions import check_installation
from boreal.operations.up_options import UpOptions

_PORT_FREE_BOUND_S = 3.0
_DUMP_TOOLS = {POSTGRES: "pg_dump", MYSQL: "mysqldump"}


def former(data_dir: Path) -> ClusterConfig | None:
    """Load the cluster's configuration as it was saved before this `boreal up`; None if there is no
    cluster yet.
    """
    return cluster.load(data_dir) if (data_dir / "cluster.json").exists() else None


def prepare_config(
    options: UpOptions, processes: LocalProcesses, reporter: Reporter
) -> ClusterConfig:
    """Apply the options of `boreal up` to the fleet's configuration, and save it. Raises BadUsage
    if the cluster cannot start with them.
    """
    before = former(options.data_dir)
    engine = engine_of(options.server.engine, before)
    postgres, mysql = postgres_of(options, before), mysql_of(options, before)
    engine_dir = before.fleet.engine_dir if before else options.data_dir
    allow, had = options.builds.allow_untested, before.fleet if before else None
    check_installation(POSTGRES, postgres, had.postgres if had else None, reporter, allow=allow)
    check_installation(MYSQL, mysql, had.mysql if had else None, reporter, allow=allow)
    major, version = major_of(options, before), aurora_version_of(options, engine, before)
    locale = locale_of(options, engine, before, reporter)
    for source in build_choices.from_environment():
        check_installation(POSTGRES, source, None, reporter, allow=allow)
        build_choices.set_default(options.data_dir / ENGINE, source)
    installation = mysql if engine == MYSQL else first_postgres(options, before)
    check_prerequisites(engine, installation, engine_dir)
    config = _with_ports(before, options, processes) if before else _new(options)
    _check_region(config, options)
    config = allocation.with_readers(config, options.readers or 0)
    config = _with_storage(config, options, processes, reporter)
    config = _with_fleet_options(config, options).with_fleet(postgres=postgres, mysql=mysql)
    config = _with_retention(config, options, before)
    config = replace(config, engine=engine, major=major, aurora_version=version)
    copies = config.fleet.page_copies
    config = _with_same_key(config, options) if before else _with_first_key(config, options)
    has_key = _check_key(config, reporter)
    if options.storage.page_copies not in {None, copies}:
        raise BadUsage(
            f"{copies} storage nodes have the pages of this cluster, and that cannot be changed. "
            "Create another cluster with --page-copies, and copy the data with "
            f"{_DUMP_TOOLS[engine]}"
        )
    if before:
        _check_can_change(before, config, processes)
    if before and not any(processes.status(name).alive for name in config.names):
        # The records of dead processes would restart them with their old command lines.
        processes.stop(*processes.names())
        master_key.delete_orphaned_log_key(config.fleet)
        _await_ports(config, config.names)
        config, moved = allocation.with_free_ports(config)
        for old, new in moved.items():
            reporter.notice(
                f"internal port {old} was taken by another program; using {new} instead"
            )
    config = replicator.configured(config, processes)
    if before:
        _check_ports(config, processes)
        config = _with_usable_region_port(config, processes, reporter)
    certify(config)
    change = change_asked_for(options, config, before)
    if not before:
        change = replace(change, locale=locale, build=chosen_build(options.server.engine_version))
        init_progress.write(options.data_dir, _init_scripts(options, reporter))
    pending_change.write(options.data_dir, change)
    if change or config != before:
        _save(config, before, reporter)
    if has_key:
        master_key.record_master_key(config.fleet)
    _prepare_access(config, options, reporter)
    return config


def _with_fleet_options(config: ClusterConfig, options: UpOptions) -> ClusterConfig:
    storage, backups = options.storage, options.backups
    asked = {
        "retain_log_mib": storage.retain_log_mib or None,
        "history_bytes": storage.history_bytes,
        "history_s": storage.history_s,
        "backtrack_wal_bytes": storage.backtrack_wal_bytes,
        "cache_bytes": storage.cache_bytes,
        "replace_after_s": storage.replace_after_s,
        "scrub_interval_s": storage.scrub_interval_s,
        "archive_url": backups.archive,
        "archive_timeout_s": backups.archive_timeout_s,
        "backup_wal_bytes": backups.backup_wal_bytes,
        "insecure": options.insecure,
        "exposure": options.exposure,
        "master_password": options.master_password,
    }
    return config.with_fleet(**{name: value for name, value in asked.items() if value is not None})


def _prepare_access(config: ClusterConfig, options: UpOptions, reporter: Reporter) -> None:
    if options.aws_port:
        aws.configure_as(options.data_dir, options.aws_port, options.access_key)
    if options.exposure is None and config.fleet.exposure.is_external:
        reporter.notice("SQL and the AWS API are open on every interface, as `boreal serve` asked")


def _check_can_change(
    before: ClusterConfig, config: ClusterConfig, processes: LocalProcesses
) -> None:
    if before.fleet.master_password != config.fleet.master_password:
        raise BadUsage(
            f"this cluster was made with another password than ${PASSWORD_VARIABLE}. Unset that; "
            "`aws rds modify-db-cluster --master-user-password` changes a password"
        )
    if before.fleet.postgres != config.fleet.postgres:
        _check_instances_stopped(before, POSTGRES)
        check_replacement(before, config.fleet.postgres)
    if before.fleet.mysql != config.fleet.mysql:
        _check_instances_stopped(before, MYSQL)
    if before.fleet.insecure is not config.fleet.insecure:
        _check_stopped(before, processes)


def _check_region(config: ClusterConfig, options: UpOptions) -> None:
    if options.regions.region not in {None, config.fleet.region}:
        raise BadUsage(
            f"this fleet is the region {config.fleet.region}, and that cannot be changed; choose "
            f"another --data-dir for {options.regions.region}"
        )
    if options.insecure and config.fleet.links:
        raise BadUsage(
            "linked regions authenticate each other with TLS certificates; leave out --insecure"
        )


def _with_storage(
    config: ClusterConfig, options: UpOptions, processes: LocalProcesses, reporter: Reporter
) -> ClusterConfig:
    where = cluster.where_option(config.fleet.directory)
    changes = options.storage.replace_after_s not in {None, config.fleet.replace_after_s}
    if changes and processes.status(CONTROL).alive:
        reporter.notice(f"--replace-after takes effect with `boreal restart{where} {CONTROL}`")
    if options.storage.storage_nodes and options.storage.storage_nodes < len(config.fleet.storage):
        reporter.notice(
            f"the fleet keeps its {len(config.fleet.storage)} storage nodes; `boreal storage drain"
            f"{where} NODE` removes one"
        )
    return allocation.with_storage_nodes(config, options.storage.storage_nodes or 0)


def change_asked_for(
    options: UpOptions, config: ClusterConfig, before: ClusterConfig | None
) -> PendingChange:
    """The change to the catalog that this `boreal up`, and earlier ones that failed, ask for."""
    fleet, change = config.fleet, PendingChange()
    if before:
        directory = fleet.directory
        change = pending_change.read(directory) or pending_change.of_earlier_release(directory)
    # Only the control plane knows whether the cluster of a linked region may pause.
    if options.capacity and (options.capacity.min_acu or not fleet.links):
        change = replace(change, capacity=options.capacity)
    if before and options.server.like_aurora is not None:
        change = replace(change, like_aurora=options.server.like_aurora)
    if not (before or like_aurora.of_new_fleet(os.environ, asked=options.server.like_aurora)):
        opt_out = {} if options.regions.secondary_of else like_aurora.as_settings(asked=False)
        change = replace(change, like_aurora=False, settings=opt_out)
    has_new_archive = before and fleet.archive_url != before.fleet.archive_url
    if options.backups.retention_days is not None or has_new_archive:
        change = replace(change, default_retention_days=fleet.retention_days)
    if options.backups.retention_days is not None:
        change = replace(change, retention_days=options.backups.retention_days)
    if not control_plane_runs(config):  # one that runs has its instances check them first
        settings = dict(options.settings)
        if before and not is_on(settings.get(LOGICAL_REPLICATION, "on")):
            del settings[LOGICAL_REPLICATION]  # a writer must first tell which slots that drops
        change = replace(change, settings={**change.settings, **settings})
    return change


def _save(config: ClusterConfig, before: ClusterConfig | None, reporter: Reporter) -> None:
    """Store the configuration, after preserving the key of an archive that the fleet leaves."""
    if before and before.fleet.archive_url != config.fleet.archive_url:
        master_key.preserve_for_archive(before.fleet, reporter.notice)
    config.save()


def _with_retention(
    config: ClusterConfig, options: UpOptions, before: ClusterConfig | None
) -> ClusterConfig:
    """Return the configuration with its backup retention: as asked, else as before. A fleet's first
    archive URL turns backups on.
    """
    days = options.backups.retention_days
    if days is None:
        is_first_url = options.backups.archive and not (before and before.fleet.archive_url)
        days = config.fleet.retention_days or (DEFAULT_RETENTION_DAYS if is_first_url else 0)
    return config.with_fleet(retention_days=days)


def _init_scripts(options: UpOptions, reporter: Reporter) -> init_progress.InitProgress:
    scripts = []
    for path in sorted(options.init.absolute().iterdir()) if options.init else ():
        if path.name.startswith(".") or path.is_dir():
            continue
        if path.name.endswith(init_progress.SUFFIXES):
            init_script_checks.check(path)
            scripts.append(str(path))
        else:
            reporter.notice(f"{path} is not run: it is not a .sql, .sql.gz or .sh file")
    if scripts and options.regions.secondary_of:
        raise BadUsage("a secondary gets its data from its primary; leave out --init")
    return init_progress.InitProgress(scripts)


def _with_first_key(config: ClusterConfig, options: UpOptions) -> ClusterConfig:
    if options.encryption.master_key:
        master_key.check_is_key(options.encryption.master_key)
        return config.with_fleet(master_key=str(options.encryption.master_key.absolute()))
    if not options.encryption.encrypt:
        return config
    master_key.make_key_file(options.data_dir / MASTER_KEY)
    return config.with_fleet(master_key=MASTER_KEY)


def _with_same_key(config: ClusterConfig, options: UpOptions) -> ClusterConfig:
    """Apply --master-key to an existing fleet, where it can only say where the same key has
    moved.
    """
    fleet, file = config.fleet, options.encryption.master_key
    needed = master_key.needed_fingerprint(fleet)
    if not fleet.encrypted and (options.encryption.encrypt or (file and not needed)):
        raise BadUsage(
            "this cluster is not encrypted on its disks, and that cannot be changed. Create "
            "another one with `boreal create NAME --encrypt`, and copy the data with "
            f"{_DUMP_TOOLS[config.engine]}"
        )
    if file is None:
        return config
    moved = master_key.with_key_file(config, file)
    if needed and moved != config and not master_key.keys_of(moved.fleet).find(needed):
        raise BadUsage(
            f"this fleet's data is encrypted under the master key {needed}, and {file} has another "
            "one. Leave out --master-key; or change the key with `boreal rotate-key"
            f"{cluster.where_option(fleet.directory)} {shlex.quote(str(file))}`"
        )
    return moved


def _check_key(config: ClusterConfig, reporter: Reporter) -> bool:
    """Whether the fleet has a master key and its file is there. Raises BadUsage if it is missing
    and all volumes need it.
    """
    try:
        master_key.check_master_key(config.fleet)
    except BadUsage as error:
        if config.fleet.encrypted:
            raise
        reporter.notice(f"only the unencrypted clusters can start: {error.message}")
        return False
    return config.fleet.encrypted or bool(master_key.needed_fingerprint(config.fleet))


def _new(options: UpOptions) -> ClusterConfig:
    other = cluster.load(options.regions.secondary_of) if options.regions.secondary_of else None
    taken = allocation.ports_here(other) if other else set()
    port = options.postgres_port or (
        allocation.port_for_region(taken) if options.regions.region else cluster.POSTGRES_PORT
    )
    _check_distinct(port, options.reader_port)
    _check_endpoint_free(options.data_dir, port, "--port")
    if options.reader_port:
        _check_endpoint_free(options.data_dir, options.reader_port, "--reader-port")
    copies = throwaway.PAGE_COPIES if throwaway.is_throwaway(options.data_dir) else len(ZONES)
    config = allocation.create(
        options.data_dir,
        postgres_port=port,
        reader_port=options.reader_port,
        page_copies=options.storage.page_copies or copies,
        avoid=taken,
    )
    config = config.with_fleet(region=options.regions.region or DEFAULT_REGION)
    if other is None:
        return config
    compute = () if options.readers == 0 else config.compute
    return replace(config, secondary=True, compute=compute).with_fleet(
        secondary_of=options.regions.global_cluster,
        links={other.fleet.region: str(other.fleet.directory)},
        region_port=ports.free_ports(1, avoid=taken | allocation.ports_here(config))[0],
    )


def _with_ports(
    config: ClusterConfig, options: UpOptions, processes: LocalProcesses
) -> ClusterConfig:
    """Apply --port and --reader-port. By default the reader endpoint moves with the writer's."""
    port = options.postgres_port or config.postgres_port
    moves = port != config.postgres_port
    follows = allocation.reader_port_for(port) if moves else config.reader_port
    reader_port = options.reader_port or follows
    _check_distinct(port, reader_port)
    if (port, reader_port) == (config.postgres_port, config.reader_port):
        return config
    if processes.status(ENDPOINTS).alive:
        raise BadUsage(
            f"the cluster serves on ports {config.postgres_port} (writer) and {config.reader_port} "
            "(readers) already; to change that, stop it first with `boreal down`"
        )
    return replace(config, postgres_port=port, reader_port=reader_port)


def _check_stopped(config: ClusterConfig, processes: LocalProcesses) -> None:
    if any(processes.status(name).alive for name in config.names):
        now, wanted = ("without", "with") if config.fleet.insecure else ("with", "without")
        raise BadUsage(
            f"the cluster runs {now} TLS; to start it {wanted}, stop it first with `boreal down`: "
            "processes with and without TLS cannot communicate"
        )


def _check_instances_stopped(first: ClusterConfig, engine: str) -> None:
    for config in (first, *map(cluster.load, cluster.others(first.fleet.directory))):
        processes = LocalProcesses(config.data_dir)
        runs = any(processes.status(name).alive for name in config.instance_names)
        if runs and config.engine == engine:
            raise BadUsage(
                f"the cluster runs another {ENGINE_TITLES[engine]}, {config.installation}; to "
                "change that, stop it first with `boreal down`: all instances must run the same "
                "build"
            )


def _check_distinct(port: int, reader_port: int | None) -> None:
    if port == reader_port:
        raise BadUsage(
            f"port {port} cannot be both the writer port and the reader port: choose another "
            "--reader-port"
        )


def _check_ports(config: ClusterConfig, processes: LocalProcesses) -> None:
    """Raise BadUsage if another program has taken a port of a stopped process."""
    missing = [name for name in config.names if not processes.status(name).alive]
    _await_ports(config, missing)
    for name in missing:
        for port in ports_of(config, name):
            # The control plane may bring the process back at this very moment.
            if not ports.is_free(port) and not processes.status(name).alive:
                if port in {config.postgres_port, config.reader_port}:
                    option = "--port" if port == config.postgres_port else "--reader-port"
                    _check_endpoint_free(config.data_dir, port, option)
                raise BadUsage(
                    f"port {port}, which {name} needs, is taken by another program; stop that, or "
                    "run `boreal down` and `boreal up`: a start from a stopped cluster chooses "
                    "new ports"
                )


def _with_usable_region_port(
    config: ClusterConfig, processes: LocalProcesses, reporter: Reporter
) -> ClusterConfig:
    """Replace a replication port that another program took, unless other regions know it."""
    host, port = config.fleet.region_host, config.fleet.region_port
    if not port or processes.status(REPLICATOR).alive or ports.is_free(port, host):
        return config
    if not (config.fleet.links or config.fleet.region_address):
        return allocation.with_region_port(config.with_fleet(region_port=0))
    reporter.notice(
        f"other regions cannot reach this one: another program has its replication port, {host}:"
        f"{port}. Stop that, or move the port with `boreal global invite"
        f"{cluster.where_option(config.fleet.directory)} --address HOST:PORT`"
    )
    return config


def _await_ports(config: ClusterConfig, names: Sequence[str]) -> None:
    """Wait briefly for processes that were just killed to release their ports."""
    awaited = [port for name in names for port in ports_of(config, name)]
    try:
        wait_until(
            lambda: all(map(ports.is_free, awaited)),
            timeout_s=_PORT_FREE_BOUND_S,
            otherwise=TimeoutError,
        )
    except TimeoutError:
        return  # the caller reports the port


def _check_endpoint_free(data_dir: Path, port: int, option: str) -> None:
    if not ports.is_free(port):
        (other,) = ports.free_ports(1, avoid=[port])
        raise BadUsage(
            f"port {port}, which an endpoint needs, is taken by another program. Choose another "
            f"one: boreal up{cluster.where_option(data_dir)} {option} {other}"
        )
