"""What `boreal up` and `down` do about backups."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Final

from boreal.client.control import command_identity
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.errors import BorealError, NotNow, UnknownOutcome, Unreachable
from boreal.local import process_record
from boreal.local.cluster import ClusterConfig, load, where_option
from boreal.local.command_lines import command_line
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.names import CONTROL, HOST, REPLICATOR
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from boreal.operations.up_options import UpOptions
from boreal.rpc import health
from boreal.system import environment

_CHECK_S: Final = 8.0
_READY_S: Final = 5.0
_POLL_S: Final = 0.1
_RUNS_OR_IS_RESTARTED: Final = (ProcessState.RUNNING, ProcessState.DEAD)
_PROBE: Final = "write-check"


def renew_replicator(config: ClusterConfig, options: UpOptions, processes: LocalProcesses) -> bool:
    """Restart the replicator if its options or the archive's credentials have changed; return
    whether it was.
    """
    record = process_record.read(config.data_dir, REPLICATOR)
    if record is None or not record.wanted:
        return False
    command = command_line(config, REPLICATOR)
    had = environment.store_variables_of(processes.status(REPLICATOR).pid)
    given = environment.renewed(had, os.environ) if options.backups.archive else had
    if record.command == command and given == had:
        return False
    processes.restart(REPLICATOR, command)
    return True


def check_archive(config: ClusterConfig, reporter: Reporter) -> None:
    """Tell the user if the archive cannot be written. The database serves all the same."""
    try:
        asyncio.run(_write_probe(config.fleet.archive_url, config.fleet.local_archive.parent))
    except BorealError as error:
        again = f"boreal up{where_option(config.data_dir)} --archive URL"
        reporter.notice(
            f"the archive cannot be written: {printable(error.message)}\n"
            "  The database serves, and the replicator keeps trying. For another URL or other "
            f"credentials, run `{again}`"
        )


async def _write_probe(url: str, state_dir: Path) -> None:
    from boreal.archive.store import Store  # loads obstore

    store = Store(url, request_s=stretched_s(_CHECK_S), state_dir=state_dir)
    await store.put(_PROBE, b"")
    await store.delete([_PROBE])


def await_replicator_tasks(data_dir: Path, processes: LocalProcesses, reporter: Reporter) -> None:
    """Wait until a replicator that is starting has its tasks, before the control plane is stopped.

    Without them it would not upload the last commits.
    """
    states = [processes.status(name).state for name in (CONTROL, REPLICATOR)]
    if states[0] is not ProcessState.RUNNING or states[1] not in _RUNS_OR_IS_RESTARTED:
        return
    try:
        asyncio.run(_await_ready(load(data_dir)))
    except BorealError as error:
        reporter.notice(
            f"the last commits may reach the archive only at the next start: {error.message}"
        )


async def _await_ready(config: ClusterConfig) -> None:
    address, timeout = f"{HOST}:{config.fleet.replicator_port}", LoadAwareTimeout(_READY_S)
    identity = command_identity(config)
    while True:
        try:
            return await health.check(address, ready=True, within_s=_READY_S, identity=identity)
        except (NotNow, Unreachable, UnknownOutcome) as error:
            if timeout.is_over():
                raise NotNow("the replicator is not ready") from error
        await asyncio.sleep(_POLL_S)
