"""The command lines and ports of a local cluster's processes."""

from __future__ import annotations

from collections.abc import Sequence

from boreal.engines import POSTGRES, majors
from boreal.errors import BadUsage
from boreal.local import init_progress, proxy_list
from boreal.local.aws import NAME as AWS
from boreal.local.aws import find as find_aws
from boreal.local.aws import keys_file
from boreal.local.cluster import ClusterConfig, InstanceEntry, named_directory
from boreal.local.fleet import StorageEntry
from boreal.local.process_record import look
from boreal.model import aurora_versions
from boreal.model.regions import DEFAULT_REGION
from boreal.names import CONTROL, ENDPOINTS, HOST, REPLICATOR, WAREHOUSE, is_proxy, is_storage_node
from boreal.system.credential_faults import CredentialFaults
from boreal_launcher import AS_MODULE

_PROGRAMS = frozenset(
    {
        "control_plane",
        "control_plane.endpoints",
        "storage_node",
        "compute_node",
        "compute_node.replicator",
        "aws_api",
        "db_proxy",
        "warehouse",
    }
)


def is_command_line(words: Sequence[str]) -> bool:
    """Whether `words` are the command line of a Boreal process of any cluster."""
    return tuple(words[1:4]) == AS_MODULE[1:] and not _PROGRAMS.isdisjoint(words[4:5])


def is_instance(name: str) -> bool:
    """Whether a process name is an instance's, even of one that `cluster.json` no longer lists."""
    services = {CONTROL, ENDPOINTS, AWS, REPLICATOR, WAREHOUSE}
    return not (name in services or is_storage_node(name) or is_proxy(name))


def control_plane_runs(config: ClusterConfig) -> bool:
    """Whether the control plane's process exists."""
    return look(config.home_of(CONTROL), CONTROL).alive


def check_name(config: ClusterConfig, name: str) -> str:
    """Return `name` if the cluster has such a process; else raise BadUsage with the valid names."""
    proxies = (each.id for each in proxy_list.read(config.data_dir).proxies)
    names = (*config.names, *((AWS,) if find_aws(config.data_dir) else ()), *proxies)
    if name not in names:
        raise BadUsage(f"there is no {name} here; the processes are {', '.join(names)}")
    return name


def listed(names: Sequence[str]) -> str:
    """Join process names, with consecutive ones as ranges: `control, sn-1 to sn-6, db-1`."""
    runs: list[list[str]] = []
    for name in names:
        if runs and _follows(runs[-1][-1], name):
            runs[-1].append(name)
        else:
            runs.append([name])
    return ", ".join(f"{run[0]} to {run[-1]}" if len(run) > 2 else ", ".join(run) for run in runs)


def lacking(name: str, extensions: Sequence[str]) -> str:
    """The warning about an instance that lacks extensions which others have."""
    return (
        f"{name} lacks extensions that other instances have: {', '.join(extensions)}. What uses "
        f"them fails there. Install them for its PostgreSQL, then `boreal restart {name}`"
    )


def _follows(former: str, name: str) -> bool:
    (kind, _, number), (other_kind, _, other) = former.rpartition("-"), name.rpartition("-")
    if not kind or kind != other_kind or not (number.isdecimal() and other.isdecimal()):
        return False
    return int(other) == int(number) + 1


def command_line(config: ClusterConfig, name: str) -> tuple[str, ...]:
    """The command line that starts the process `name`."""
    identity = "--insecure" if config.fleet.insecure else f"--tls-dir={config.fleet.tls_dir / name}"
    if name == CONTROL:
        return (*AS_MODULE, "control_plane", identity, *_control_options(config))
    if name == ENDPOINTS:
        return (*AS_MODULE, "control_plane.endpoints", identity, *_endpoints_options(config))
    if name == REPLICATOR:
        return (*AS_MODULE, "compute_node.replicator", identity, *_replicator_options(config))
    if name == WAREHOUSE:
        return (*AS_MODULE, "warehouse", identity, *_warehouse_options(config))
    if is_storage_node(name):
        options = _storage_options(config, config.fleet.storage_node(name))
        return (*AS_MODULE, "storage_node", identity, *options)
    return (*AS_MODULE, "compute_node", identity, *_compute_options(config, config.instance(name)))


def ports_of(config: ClusterConfig, name: str) -> tuple[int, ...]:
    """The ports that the process `name` listens on."""
    if name == CONTROL:
        return (config.fleet.control_port, config.fleet.control_metrics_port)
    if name == ENDPOINTS:
        return (config.postgres_port, config.reader_port, config.fleet.endpoints_metrics_port)
    if name == REPLICATOR:
        return (config.fleet.replicator_port, config.fleet.replicator_metrics_port)
    if name == WAREHOUSE:
        return (config.fleet.warehouse_port, config.fleet.warehouse_metrics_port)
    if is_storage_node(name):
        return config.fleet.storage_node(name).ports
    return config.instance(name).ports


def _engine_version(config: ClusterConfig) -> str | None:
    if config.engine == POSTGRES:
        return str(majors.numbered(config.major).number)
    version = config.aurora_version
    return aurora_versions.engine_version(version) if version else None


def _option(name: str, value: int | str | None) -> tuple[str, ...]:
    return () if value is None else (f"--{name}={value}",)


def _control_options(config: ClusterConfig) -> tuple[str, ...]:
    return (
        f"--data-dir={config.data_dir / CONTROL}",
        f"--host={HOST}",
        f"--port={config.fleet.control_port}",
        f"--metrics-port={config.fleet.control_metrics_port}",
        f"--launch={config.data_dir}",
        f"--engine={config.engine}",
        *_option("engine-version", _engine_version(config)),
        *((f"--region={config.fleet.region}",) if config.fleet.region != DEFAULT_REGION else ()),
        *((f"--secondary-of={config.fleet.secondary_of}",) if config.fleet.secondary_of else ()),
        *_option("replace-after", config.fleet.replace_after_s),
    )


def _endpoints_options(config: ClusterConfig) -> tuple[str, ...]:
    fleet = config.fleet.directory
    return (
        f"--control={config.control_address}",
        f"--host={HOST}",
        f"--writer-port={config.postgres_port}",
        f"--reader-port={config.reader_port}",
        f"--metrics-port={config.fleet.endpoints_metrics_port}",
        f"--others={config.data_dir}",
        *(f"--external-host={each}" for each in config.fleet.exposure.external_addresses()),
        *_option("instance-ports", config.fleet.exposure.instance_ports or None),
        *((f"--await-init={fleet}",) if init_progress.is_pending(fleet) else ()),
    )


def _replicator_options(config: ClusterConfig) -> tuple[str, ...]:
    return (
        f"--data-dir={config.fleet.local_archive.parent}",
        f"--control={config.control_address}",
        f"--host={HOST}",
        f"--port={config.fleet.replicator_port}",
        f"--metrics-port={config.fleet.replicator_metrics_port}",
        f"--password-file={config.fleet.directory / config.password_file.name}",
        *_region_options(config),
        *_key_files(config),
        *(() if config.fleet.encrypted else ("--encrypt-on-request",)),
        *((f"--archive={config.fleet.archive_url}",) if config.fleet.archive_url else ()),
        *(
            (f"--archive-timeout={config.fleet.archive_timeout_s:g}",)
            if config.fleet.archive_timeout_s
            else ()
        ),
    )


def _region_options(config: ClusterConfig) -> tuple[str, ...]:
    if not config.fleet.region_port:
        return ()
    return (
        f"--region-listen={config.fleet.region_host}:{config.fleet.region_port}",
        *(
            (f"--region-address={config.fleet.region_address}",)
            if config.fleet.region_address
            else ()
        ),
    )


def _warehouse_options(config: ClusterConfig) -> tuple[str, ...]:
    return (
        f"--data-dir={config.fleet.directory / WAREHOUSE}",
        f"--control={config.control_address}",
        f"--host={HOST}",
        f"--port={config.fleet.warehouse_port}",
        f"--metrics-port={config.fleet.warehouse_metrics_port}",
        *(
            f"--{name.replace('_', '-')}={value}"
            for name, value in config.fleet.warehouse_limits.items()
        ),
    )


def _storage_options(config: ClusterConfig, entry: StorageEntry) -> tuple[str, ...]:
    return (
        f"--name={entry.name}",
        f"--zone={entry.zone}",
        f"--data-dir={config.data_dir / entry.name}",
        f"--control={config.control_address}",
        f"--host={HOST}",
        f"--log-port={entry.log_port}",
        f"--frames-port={entry.frames_port}",
        f"--pages-port={entry.pages_port}",
        f"--page-frames-port={entry.page_frames_port}",
        f"--metrics-port={entry.metrics_port}",
        f"--pages-metrics-port={entry.pages_metrics_port}",
        *(() if entry.keeps_pages else ("--log-only",)),
        *(
            (f"--retain-log-mib={config.fleet.retain_log_mib}",)
            if config.fleet.retain_log_mib
            else ()
        ),
        *_history_option(config.fleet.history_bytes),
        *((f"--history-seconds={config.fleet.history_s}",) if config.fleet.history_s else ()),
        *_limit_option("--backup-retention-mib", config.fleet.backup_wal_bytes),
        *_limit_option("--backtrack-limit-mib", config.fleet.backtrack_wal_bytes),
        *_option("scrub-interval", config.fleet.scrub_interval_s),
        *_key_files(config),
        *(() if config.fleet.encrypted else ("--encrypt-on-request",)),
    )


def key_option(config: ClusterConfig) -> tuple[str, ...]:
    """The option that passes the master key to a storage node's tools, if there is a key."""
    has_key = config.fleet.encrypted or config.fleet.master_key_file.exists()
    return _key_files(config) if has_key else ()


def _key_files(config: ClusterConfig) -> tuple[str, ...]:
    history = config.fleet.key_history_file
    return (
        f"--master-key={config.fleet.master_key_file}",
        *((f"--key-history={history}",) if history.exists() else ()),
    )


def _history_option(history_bytes: int | None) -> tuple[str, ...]:
    # Rounded up: it is the least that is kept.
    return () if history_bytes is None else (f"--history-mib={-(-history_bytes // 2**20)}",)


def _limit_option(name: str, wal_bytes: int) -> tuple[str, ...]:
    return (f"{name}={wal_bytes // 2**20}",) if wal_bytes else ()


def _cluster_option(config: ClusterConfig) -> tuple[str, ...]:
    return (f"--cluster={config.name}",) if config.name else ()


def _compute_options(config: ClusterConfig, entry: InstanceEntry) -> tuple[str, ...]:
    return (
        f"--name={entry.name}",
        f"--data-dir={config.data_dir / entry.name}",
        f"--engine-dir={config.fleet.engine_dir}",
        f"--control={config.control_address}",
        f"--host={HOST}",
        f"--port={entry.agent_port}",
        f"--postgres-port={entry.postgres_port}",
        f"--metrics-port={entry.metrics_port}",
        f"--tier={entry.tier}",
        f"--password-file={config.password_file}",
        f"--engine={config.engine}",
        f"--{config.engine}={entry.build or config.installation}",
        *_cluster_option(config),
        *(() if (cache := config.fleet.cache_bytes) is None else (f"--cache-size={cache}",)),
        *(("--encrypt",) if config.encrypt else ()),
        *(("--encrypted-storage",) if config.fleet.encrypted else ()),
        *((f"--loopback-network={config.network}",) if config.network else ()),
        f"--access-keys={keys_file(config.fleet.directory)}",
        f"--fleet-dir={named_directory(config.fleet.directory)}",
        f"--credential-faults={CredentialFaults.of_cluster(config.data_dir).directory}",
        *(f"--known-as={address}" for address in _addresses(config, entry)),
    )


def _addresses(config: ClusterConfig, entry: InstanceEntry) -> list[str]:
    """Every address at which clients can reach the instance. An IAM token names one of them."""
    own = config.hosts
    # In another network than 0, localhost at these ports is another cluster.
    hosts = (
        *(() if config.network else ("localhost",)),
        *dict.fromkeys((own.writer, config.advertised_host)),
        own.reader,
        own.instances[entry.name],
    )
    return [
        *(
            f"{host}:{port}"
            for host in hosts
            for port in (config.postgres_port, config.reader_port, config.exposed_port(entry.name))
            if port
        ),
        *(f"{host}:{entry.postgres_port}" for host in dict.fromkeys((*hosts, "localhost", HOST))),
        *(f"{host}:{config.postgres_port}" for host in (*own.custom, own.global_writer)),
    ]
