"""The warehouse process of a local fleet: its address and its start.

A fleet has none until its first integration or statement, for which the AWS API starts it. It then
gets its ports and its certificate, and from then on is one of `ClusterConfig.names`.
"""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path
from typing import Final

from boreal.concurrency.waiting import wait_until
from boreal.errors import BadUsage
from boreal.installation.extras import install_command, wait_for_installation
from boreal.local import allocation, cluster, running_release
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import command_line
from boreal.local.ports import accepts
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.local.tls_files import certify
from boreal.names import HOST, WAREHOUSE

_EXTRA: Final = ("duckdb", "pyarrow", "sqlglot", "pyiceberg")
_LISTENS_BOUND_S: Final = 20.0


def is_installed() -> bool:
    """Whether the packages of the extra `warehouse` are there. Imports none of them.

    Waits if they are being installed.
    """
    wait_for_installation()
    return all(map(find_spec, _EXTRA))


def not_installed() -> str:
    """The message for a missing extra `warehouse`, with the command that installs it."""
    command = install_command("warehouse")
    return f"zero-ETL needs DuckDB and other packages; install them with: {command}"


def check_installed() -> None:
    """Raise BadUsage, with the command that installs them, unless the warehouse's packages are
    there.
    """
    if not is_installed():
        raise BadUsage(not_installed())


def address(fleet: Path) -> str:
    """The warehouse's address as HOST:PORT; empty if the fleet has no warehouse."""
    return _address(cluster.load(fleet))


def ensure(fleet: Path) -> str:
    """Start the fleet's warehouse unless it was started, wait until it listens, and return its
    address.

    If it has died since, the supervisor restarts it. Raises BadUsage or ProcessFailed.
    """
    check_installed()
    running_release.check(fleet)
    processes = LocalProcesses(fleet)
    with cluster.editing(fleet) as before:
        config = allocation.with_warehouse(before)
        if processes.status(WAREHOUSE).state is ProcessState.STOPPED:
            certify(config)
            if config != before:
                config.save()
            store = processes.next_store(WAREHOUSE)  # the caller has no credentials of a store
            processes.start(WAREHOUSE, command_line(config, WAREHOUSE), store=store)
    wait_until(
        lambda: accepts(config.fleet.warehouse_port),
        timeout_s=_LISTENS_BOUND_S,
        otherwise=lambda: processes.failure(WAREHOUSE, "does not listen"),
        poll_s=0.05,
    )
    return _address(config)


def _address(config: ClusterConfig) -> str:
    return f"{HOST}:{config.fleet.warehouse_port}" if config.fleet.warehouses else ""
