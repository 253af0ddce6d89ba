"""A private temporary directory that is removed even if this process is killed."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, cast

_WATCHDOG = """
while read -r line; do pid=$line; done
if [ -n "$pid" ] && kill -QUIT "$pid"; then
    for _ in $(seq 100); do kill -0 "$pid" || break; sleep 0.1; done
fi
rm -rf -- "$1"
"""
"""The shell script that stops the server and removes the directory when this process ends.

That closes its input, whose last line has the pid of the server that still runs, if any.
"""
_STOP_TIMEOUT_S = 60


class Scratch:
    """A private temporary directory, with at most one PostgreSQL server running in it."""

    def __init__(self, path: Path, watchdog: IO[bytes]) -> None:
        self.path, self._watchdog = path, watchdog

    @contextmanager
    def server(self, command: Sequence[str], **options: Any) -> Iterator[subprocess.Popen[bytes]]:
        """Run a server with `subprocess` options, and shut it down at once afterwards."""
        with subprocess.Popen(command, cwd="/", start_new_session=True, **options) as process:
            try:
                self._watchdog.write(b"%d\n" % process.pid)
                yield process
            finally:
                process.send_signal(signal.SIGQUIT)
                try:
                    process.wait(_STOP_TIMEOUT_S)
                except subprocess.TimeoutExpired:
                    os.killpg(process.pid, signal.SIGKILL)
                self._watchdog.write(b"\n")


@contextmanager
def scratch() -> Iterator[Scratch]:
    """Create a private directory below $TMPDIR, which is removed even if this process is killed."""
    path = Path(tempfile.mkdtemp(prefix="boreal-import-"))
    with subprocess.Popen(
        ["/bin/sh", "-c", _WATCHDOG, "boreal-import-cleanup", path],
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd="/",
        start_new_session=True,
    ) as watchdog:
        try:
            yield Scratch(path, cast("IO[bytes]", watchdog.stdin))
        finally:
            shutil.rmtree(path, ignore_errors=True)
