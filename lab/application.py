"""Runs an experiment's application through `boreal exec`, and observes it."""

from __future__ import annotations

import os
import shlex
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import IO

from prometheus_client.parser import text_string_to_metric_families

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, ProcessFailed
from boreal.local.ports import free_ports
from boreal.names import HOST
from boreal_launcher import AS_MODULE
from lab.application_spec import ApplicationSpec
from lab.checkers.errors_end import Symptoms
from lab.process_group import SHELL, ProcessGroup, describe_exit, tail
from lab.workloads.command import Command

_STOP_S = 5.0
_POLL_S = 0.2
_METRICS_TIMEOUT_S = 5.0
_PREDECESSOR_S = 5.0
"""How long a check may still succeed because of the application's previous run."""
_KEPT_BYTES = 4 * 2**20
_SHOWN_BYTES = 1500


class Application:
    """A running application. `started` makes one."""

    def __init__(self, group: ProcessGroup, output: IO[bytes], metrics_port: int) -> None:
        self._group, self._output, self._metrics_port = group, output, metrics_port

    @property
    def exit(self) -> str:
        """How it has exited; empty while it runs."""
        code = self._group.process.poll()
        return "" if code is None else describe_exit(code)

    @property
    def output_bytes(self) -> int:
        """The size of its output so far."""
        return os.fstat(self._output.fileno()).st_size

    def output(self, since_bytes: int = 0) -> str:
        """Its standard output and error from that offset on, or their last megabytes."""
        return tail(self._output, _KEPT_BYTES, since_bytes)

    def symptoms(self) -> Symptoms | None:
        """What its endpoints report; None if they do not answer, as after its exit."""
        connection = HTTPConnection(HOST, self._metrics_port, timeout=_METRICS_TIMEOUT_S)
        try:
            with closing(connection):
                connection.request("GET", "/metrics")
                text = connection.getresponse().read().decode()
        except (OSError, HTTPException):
            return None
        samples = [each for its in text_string_to_metric_families(text) for each in its.samples]

        def total(name: str) -> int:
            return int(sum(each.value for each in samples if each.name == name))

        return Symptoms(
            connections=total("boreal_endpoint_connections_total"),
            stale_sessions=total("boreal_endpoint_stale_sessions"),
            silent_sessions=total("boreal_endpoint_silent_sessions"),
        )

    def await_ready(self, checks: Sequence[Command], within_s: float) -> None:
        """Wait until its endpoints run and each check has succeeded. ProcessFailed."""
        timeout = LoadAwareTimeout(within_s)
        waiting = list(checks)
        while True:
            if self.exit:
                raise self._failure(f"the application ended at its start, with {self.exit}")
            error = "its endpoints do not answer"
            if self.symptoms():
                while waiting and not (error := waiting[0].attempt()):
                    del waiting[0]
                if not waiting:
                    return
                error = f"`{waiting[0].run}` gives {error}"
            if timeout.is_over():
                raise self._failure(
                    f"the application did not work within {timeout.elapsed_s:.0f} s of its start, "
                    f"so no fault was injected: {error}"
                )
            time.sleep(_POLL_S)

    def _failure(self, what: str) -> ProcessFailed:
        printed = tail(self._output, _SHOWN_BYTES).strip()
        return ProcessFailed(f"{what}\nIts output ends with:\n{printed}" if printed else what)


@contextmanager
def started(
    spec: ApplicationSpec, data_dir: Path, checks: Sequence[Command]
) -> Iterator[Application]:
    """Start the application on the cluster in `data_dir`, and end it after the block.

    BadUsage if the checks do not depend on it, ProcessFailed if they never succeed.
    """
    _refuse_independent(checks)
    (metrics_port,) = free_ports(1)
    command = (
        *(*AS_MODULE, "boreal_cli.main", "exec", f"--data-dir={data_dir}"),
        *(f"--stale-dns={spec.stale_dns_s}", f"--metrics-port={metrics_port}"),
        *(("--silent",) if spec.silent else ()),
        *(("--addresses",) if spec.addresses else ()),
        *("--", *_arguments(spec.run)),
    )
    with tempfile.TemporaryFile() as output, ProcessGroup(command, output) as group:
        try:
            application = Application(group, output, metrics_port)
            application.await_ready(checks, spec.start_timeout_s)
            yield application
        finally:
            group.terminate(_STOP_S)


def _arguments(run: str) -> Sequence[str]:
    """Without a shell if none is needed: `boreal exec` then sees how the program resolves names."""
    try:
        words = shlex.split(run)
    except ValueError:  # the shell reports it
        words = []
    is_plain = words and shlex.join(words) == run and shutil.which(words[0])
    return words if is_plain else (*SHELL, run)


def _refuse_independent(checks: Sequence[Command]) -> None:
    """Another server on the application's port would pass every experiment in its place."""
    deadline_s = time.monotonic() + _PREDECESSOR_S
    while checks and not any(check.attempt() for check in checks):
        if time.monotonic() > deadline_s:
            raise BadUsage(
                f"`{checks[0].run}` succeeds before the application has started, so it cannot show "
                "that the application fails. Stop any other copy of the application, and use a "
                "command that fails when a request does, such as `curl -f`"
            )
        time.sleep(_POLL_S)
