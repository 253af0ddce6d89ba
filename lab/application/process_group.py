"""Runs users' commands so that none of their processes outlives the lab."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO, Self

from boreal.system.environment import for_client
from lab.results.redaction import Redactor

SHELL = ("/bin/sh", "-c")
_SECRET_BYTES = 4096
"""An upper bound for the size of a secret in any encoding."""
_WATCHDOG = "trap '' TERM; read -r _; kill -TERM 0; sleep 2; kill -KILL 0"
"""The shell script that kills its process group once its input closes.

The input is a pipe from the lab, which the kernel closes however the lab ends.
"""


class ProcessGroup:
    """A command in a process group of its own, which is killed at the end of the `with` block.

    The group's leader is a watchdog, which ends them if the lab is killed. Ctrl-C at a terminal
    does not reach the group.
    """

    def __init__(
        self,
        command: Sequence[str],
        output: IO[bytes],
        variables: Mapping[str, str | None] | None = None,
    ) -> None:
        """Start the command, with further environment `variables`. Raises OSError.

        `output` gets its standard output and error.
        """
        self._watchdog = subprocess.Popen(
            [*SHELL, _WATCHDOG],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
        )
        try:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=for_client(variables or {}),
                process_group=self._watchdog.pid,
            )
        except BaseException:
            self._kill()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self._kill()
        self.process.kill()  # it may have left the group, as timeout(1) does
        self.process.wait()

    @property
    def id(self) -> int:
        """The process group's ID, which is the watchdog's pid."""
        return self._watchdog.pid

    def terminate(self, within_s: float) -> None:
        """Send SIGTERM to the group, and wait up to `within_s` for the command to exit."""
        os.killpg(self._watchdog.pid, signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):  # it is killed at the end of `with`
            self.process.wait(within_s)

    def _kill(self) -> None:
        # The watchdog is reaped only afterwards, so no other group can have its number.
        with self._watchdog:
            os.killpg(self._watchdog.pid, signal.SIGKILL)


def describe_exit(code: int) -> str:
    """Describe a `Popen.returncode` in words, such as "signal 9"."""
    return f"exit code {code}" if code >= 0 else f"signal {-code}"


def tail(output: IO[bytes], redactor: Redactor, most_bytes: int, since_bytes: int = 0) -> str:
    """The end of an output file, without secrets.

    The offset at which the file's writers continue does not move.
    """
    size = os.fstat(output.fileno()).st_size
    start = max(size - most_bytes, since_bytes)
    margin = min(start, _SECRET_BYTES)  # a secret may begin before `start`
    text = os.pread(output.fileno(), size - start + margin, start - margin).decode(errors="replace")
    skipped = os.pread(output.fileno(), margin, start - margin).decode(errors="replace")
    return redactor.text(text)[len(skipped) :]
