"""Installation and options of Boreal's plugin for MySQL. `plugin.c` lists what it does."""

from __future__ import annotations

import os
from pathlib import Path

from boreal.engines.differences.model import in_force
from boreal.engines.differences.mysql_refusals import REFUSALS
from boreal.engines.mysql import binlog
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.model import aurora_versions, like_aurora
from boreal.quorum import SIX_WAY
from boreal.system import libraries
from compute_node.config import ComputeConfig
from compute_node.replica_status import Row

OF_PRIMARY: Row = {
    "durability_lag_in_msec": 0,
    "rpo_lag_in_msec": 0,
    "last_lag_calculation_time": "1970-01-01T00:00:00",
}
"""The column values that mark the primary region in `aurora_global_db_status`, in any time zone."""
_DIRECTORY, _LIBRARY = "plugins", "boreal.so"
_READ_COMMITTED = "aurora_read_replica_read_committed"
_COMPONENTS = ("component_reference_cache.so", "component_validate_password.so")
"""The file names of stock components: one for every start, and one that a setting loads."""
BUDGET_BYTES = 16
"""The size of the CPU budget file, which is that of the struct `Budget` in plugin.h."""


def install(into: Path) -> Path:
    """Copy the plugin, if missing, to a directory that MySQL's account can read. Return its
    path.
    """
    return libraries.install("boreal_mysql_plugin", into)


def status_file(config: ComputeConfig) -> Path:
    """The file behind `information_schema.replica_host_status`."""
    return config.run_dir / "replica_status.json"


def global_status_file(config: ComputeConfig) -> Path:
    """The file behind `information_schema.aurora_global_db_status` and `…_instance_status`."""
    return config.run_dir / "global_status.json"


def budget_file(config: ComputeConfig) -> Path:
    """The file in which the agent and `throttle.c` share the CPU limit and the time spent
    throttled.
    """
    return config.run_dir / "budget"


def replay_socket(config: ComputeConfig) -> Path:
    """The socket on which the plugin's `replay.c` asks the agent whether a statement may be
    replayed.
    """
    return config.run_dir / "replay"


def topology_socket(config: ComputeConfig) -> Path:
    """The socket on which a driver's topology query waits for a reader's agent."""
    return config.run_dir / "topology"


def fault_socket(config: ComputeConfig) -> Path:
    """The socket on which `faults.c` passes ALTER SYSTEM to the agent."""
    return config.run_dir / "faults"


def link_libraries(config: ComputeConfig, binaries: MysqlBinaries) -> None:
    """Fill the server's plugin directory, in `run_dir`. Call it before a start."""
    directory = config.run_dir / _DIRECTORY
    directory.mkdir(exist_ok=True)
    binaries.account.own(directory)
    targets = {name: binaries.plugin_dir / name for name in _COMPONENTS}
    targets[_LIBRARY] = install(config.engine_dir)
    for name, target in targets.items():
        (directory / name).unlink(missing_ok=True)
        (directory / name).symlink_to(target.absolute())


def sockets(config: ComputeConfig) -> dict[str, Path]:
    """The agent's sockets to which the plugin connects, by the server option that names each."""
    return {
        "aurora_login_socket": config.login_socket,
        "aurora_replay_socket": replay_socket(config),
        "aurora_topology_socket": topology_socket(config),
        "aurora_fault_socket": fault_socket(config),
    }


def options(config: ComputeConfig, *, writer: bool) -> dict[str, str]:
    """The server options that load the plugin."""
    return {
        "plugin_dir": str(config.run_dir / _DIRECTORY),
        "plugin_load": _LIBRARY,
        "aurora": "FORCE_PLUS_PERMANENT",
        **_versions(config),
        "aurora_like_aurora": "ON" if like_aurora.is_on(dict(config.settings)) else "OFF",
        "aurora_refusals": "\n".join(
            f"{each.rule}|{each.code}|{each.message}|{config.advice(each.remedy)}"
            for each in in_force(REFUSALS, dict(config.settings))
        ),
        "aurora_server_id": config.identifier or config.name,
        "aurora_reader": "OFF" if writer else "ON",
        "aurora_read_only": dict(config.settings).get("read_only", "0"),
        _READ_COMMITTED: dict(config.settings).get(_READ_COMMITTED, "0"),
        **binlog.plugin_options(dict(config.settings)),
        "aurora_performance_schema": dict(config.settings).get("performance_schema", "0"),
        "aurora_status_file": str(status_file(config)),
        "aurora_global_status_file": str(global_status_file(config)),
        "aurora_volume_nodes": str(SIX_WAY.copies),
        "aurora_agent_uid": str(os.geteuid()),
        "aurora_budget_file": str(budget_file(config)),
    }


def _versions(config: ComputeConfig) -> dict[str, str]:
    version = config.aurora_version or aurora_versions.NEWEST
    return {
        "aurora_version": version,
        "aurora_mysql_version": aurora_versions.mysql_version(version),
    }
