"""Runs an experiment's application through `boreal exec`, and observes it."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import IO

from prometheus_client.samples import Sample

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, ProcessFailed
from boreal.local.ports import free_ports
from boreal.operations.stored_writes import compare
from boreal.recovery.endpoint_metrics import scrape, symptoms_of
from boreal.recovery.evidence import Symptoms
from boreal.system.credential_faults import CredentialEvent, CredentialFaults
from boreal_launcher import AS_MODULE
from lab.application import stored_ids
from lab.application.process_group import SHELL, ProcessGroup, describe_exit, tail
from lab.application.process_watch import ProcessWatch
from lab.application.proxy_use import ProxyUse
from lab.checkers.lost_processes import LASTING_S, is_complete
from lab.results.redaction import Redactor
from lab.sessions import retrying
from lab.spec.application_spec import ApplicationSpec
from lab.workloads.command import ID_VARIABLE, Command

_STOP_S = 5.0
_POLL_S = 0.2
_PREDECESSOR_S = 5.0
"""How long a command workload may still succeed because of the application's previous run."""
_START_STRETCH = 2
"""The factor by which the start timeout may be extended on a busy machine."""
_PROGRESS_S = 5.0
_PROCESS_INFO = "boreal_process_info"
_IDLE_S = 1.0
"""The time that an application gets to notice that its idle sessions were closed."""
_SETUP_TIMEOUT_S = 3600.0
_QUERY_TIMEOUT_S = 2.0
_KEPT_BYTES = 4 * 2**20
_SHOWN_BYTES = 1500
_LAST_BYTES = 8192


class Application:
    """The running application under test, as `started` returns it."""

    processes: ProcessWatch
    """The recorder of the application's running processes. `await_ready` sets it."""
    uses_python_wrapper = False
    """Whether the application seems to use AWS's driver for Python. `await_ready` sets this."""

    def __init__(
        self,
        group: ProcessGroup,
        output: IO[bytes],
        metrics_port: int,
        redactor: Redactor,
        data_dir: Path,
        proxy: str = "",
    ) -> None:
        self._proxy = ProxyUse(data_dir, proxy) if proxy else None
        self._group, self._output, self._metrics_port = group, output, metrics_port
        self._redactor = redactor
        self._credentials, self._started_at = CredentialFaults.of_cluster(data_dir), time.time()
        self._credentials.start_recording()

    def credential_events(self) -> dict[CredentialEvent, float]:
        """The last Unix time of each credential event of the cluster since the application's
        start.
        """
        return self._credentials.events(self._started_at)

    @property
    def exit(self) -> str:
        """A description of how the application has exited; empty while it runs."""
        code = self._group.process.poll()
        return "" if code is None else describe_exit(code)

    @property
    def output_bytes(self) -> int:
        """The size of the application's output so far."""
        return os.fstat(self._output.fileno()).st_size

    def output(self, since_bytes: int = 0) -> str:
        """Return the application's stdout and stderr from a byte offset on, at most the last
        megabytes.
        """
        return tail(self._output, self._redactor, _KEPT_BYTES, since_bytes)

    def symptoms(self) -> Symptoms | None:
        """Read the application's session counts from the endpoints of `boreal exec`.

        Returns None if the endpoints do not answer.
        """
        found = symptoms_of(self._metrics())
        return self._proxy.added_to(found) if found and self._proxy else found

    def _metrics(self) -> list[Sample]:
        return scrape(self._metrics_port)

    def await_ready(
        self, checks: Sequence[Command], spec: ApplicationSpec, show: Callable[[str], None]
    ) -> None:
        """Wait until the application's endpoints run and each check has succeeded, and record its
        processes.

        `show` gets the last error from time to time. Raises ProcessFailed.
        """
        timeout, shown_s = LoadAwareTimeout(spec.start_timeout_s), 0.0
        attempts = _FirstAttempts(checks)
        while True:
            if self.exit:
                what = f"the application ended at its start, with {self.exit}"
                raise _failure(what, self._output, self._redactor)
            about = next((x.labels for x in self._metrics() if x.name == _PROCESS_INFO), None)
            error = attempts.next_error() if about else "`boreal exec` is still starting"
            if about and not error:
                break
            if timeout.is_over() or timeout.elapsed_s > _START_STRETCH * spec.start_timeout_s:
                raise _failure(
                    f"the application did not work within {timeout.elapsed_s:.0f} s of its start, "
                    f"so no fault was injected: {error}",
                    self._output,
                    self._redactor,
                )
            if timeout.elapsed_s >= shown_s + _PROGRESS_S:
                shown_s = timeout.elapsed_s
                show(self._redactor.text(f"after {shown_s:.0f} s, {error}"))
            time.sleep(_POLL_S)
        ports = {int(about["port"]), *(self._proxy.ports if self._proxy else ())}
        self.processes = ProcessWatch(
            self._group.id,
            ports,
            self._redactor,
            lambda: tail(self._output, self._redactor, _LAST_BYTES),
        )
        self.processes.take_snapshot()
        time.sleep(LASTING_S)
        self.processes.take_snapshot()
        self.uses_python_wrapper = bool(checks) and self._has_python_wrapper(checks[0].dsn())
        self.endpoints_pid = int(about["pid"])

    def survives_idle_close(self) -> bool:
        """Close the application's idle sessions on the writer, and return whether its processes
        survive.

        No check may be running.
        """
        before_s = time.monotonic()
        if not self.exit:
            os.kill(self.endpoints_pid, signal.SIGUSR1)
            time.sleep(_IDLE_S)
        self.processes.take_snapshot()
        snapshots = self.processes.snapshots(time.monotonic())
        return not self.exit and is_complete(snapshots, before_s)

    def _has_python_wrapper(self, dsn: str) -> bool:
        """Whether the application is a Python program with the topology monitor of AWS's driver.

        Ask before any fault, after which the monitor's session may not come back.
        """
        (*_, last) = self.processes.snapshots(0)
        is_python = any(each.is_connected and "python" in each.command for each in last.processes)
        return is_python and retrying(dsn, lambda session: session.has_topology_monitor())


class _FirstAttempts:
    """Runs the command workloads while the application starts, until each has succeeded.

    If any has a `stored-ids` query, the id of one of the attempts must also be in the database.
    """

    def __init__(self, checks: Sequence[Command]) -> None:
        self._waiting = list(checks)
        self._counted = [check for check in checks if check.stored_ids]
        self._ids: list[str] = []

    def next_error(self) -> str:
        """Run the command workloads that are still awaited, and return the first error, or "" for
        none.
        """
        for check in list(self._waiting or self._counted):
            self._ids.append(next(check.ids))
            if error := check.attempt(self._ids[-1]):
                return f"`{check.run}` gives {error}"
            del self._waiting[:1]
        error = ""
        for check in self._counted:
            try:
                if compare(self._ids, (), stored_ids.read(check, _QUERY_TIMEOUT_S)).stored:
                    return ""
                error = f"`{check.stored_ids}` returns none of the ids in ${ID_VARIABLE} so far"
            except ProcessFailed as failure:
                error = f"the stored ids cannot be read: {failure.message}"
        return error


@contextmanager
def started(
    spec: ApplicationSpec, data_dir: Path, checks: Sequence[Command], show: Callable[[str], None]
) -> Iterator[Application]:
    """Start the application on the cluster in `data_dir`, and end it after the block.

    `checks` are the commands that test it; `show` gets their last error while it starts. Raises
    BadUsage if they succeed without the application, and ProcessFailed if they never succeed.
    """
    redactor = Redactor(state_dir=data_dir)
    # A check that only queues a job succeeds by itself. The stored ids then show the worker's part.
    if not any(check.stored_ids for check in checks):
        _refuse_independent(checks, redactor)
    (metrics_port,) = free_ports(1)
    command = _through_exec(spec, data_dir, f"--metrics-port={metrics_port}")
    with tempfile.TemporaryFile() as output, ProcessGroup(command, output) as group:
        try:
            application = Application(group, output, metrics_port, redactor, data_dir, spec.proxy)
            application.await_ready(checks, spec, show)
            yield application
        finally:
            group.terminate(_STOP_S)


def set_up(spec: ApplicationSpec, data_dir: Path, log: Path) -> None:
    """Run a set-up command to its end through `boreal exec`, and then write its output to `log`.

    Raises ProcessFailed if it fails.
    """
    redactor = Redactor(state_dir=data_dir)
    with tempfile.TemporaryFile() as output:
        try:
            with ProcessGroup(as_tool(spec, data_dir), output) as group:
                code = group.process.wait(_SETUP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            what = f"the set-up command did not end within {_SETUP_TIMEOUT_S:.0f} s"
            raise _failure(what, output, redactor) from None
        finally:
            output.seek(0)
            redactor.copy(output, log)
        if code:
            raise _failure(f"the set-up command ended with {describe_exit(code)}", output, redactor)


def _failure(what: str, output: IO[bytes], redactor: Redactor) -> ProcessFailed:
    what, printed = redactor.text(what), tail(output, redactor, _SHOWN_BYTES).strip()
    return ProcessFailed(f"{what}\nIts output ends with:\n{printed}" if printed else what)


def as_tool(spec: ApplicationSpec, data_dir: Path) -> Sequence[str]:
    """The command line of a migration or an infrastructure tool: it bypasses the proxy, and the AWS
    API tells it the usual endpoints, which it may store.
    """
    return _through_exec(replace(spec, proxy=""), data_dir, "--no-redirect")


def _through_exec(spec: ApplicationSpec, data_dir: Path, *options: str) -> Sequence[str]:
    """The command line that runs a command through `boreal exec`."""
    return (
        *(*AS_MODULE, "boreal_cli.main", "exec", f"--data-dir={data_dir}"),
        *(f"--stale-dns={spec.stale_dns_s}", *options),
        *(("--silent",) if spec.silent else ()),
        *(("--addresses",) if spec.addresses else ()),
        *((f"--proxy={spec.proxy}",) if spec.proxy else ()),
        *("--", *_arguments(spec.run)),
    )


def _arguments(run: str) -> Sequence[str]:
    """Turn a shell command into arguments, and use a shell only if the command needs one.

    Without it, `boreal exec` sees how the program resolves names.
    """
    try:
        words = shlex.split(run)
    except ValueError:  # the shell reports it
        words = []
    is_plain = words and shlex.join(words) == run and shutil.which(words[0])
    return words if is_plain else (*SHELL, run)


def _refuse_independent(checks: Sequence[Command], redactor: Redactor) -> None:
    """Raise BadUsage if the checks succeed before the application has started.

    Another server on the application's port would pass every experiment in its place.
    """
    deadline_s = time.monotonic() + _PREDECESSOR_S
    while checks and not any(check.attempt() for check in checks):
        if time.monotonic() > deadline_s:
            raise BadUsage(
                f"`{redactor.text(checks[0].run)}` succeeds before the application has started, so "
                "it cannot show that the application fails. Stop any other copy of the "
                "application, and use a command that fails when a request does, such as `curl -f`"
            )
        time.sleep(_POLL_S)
