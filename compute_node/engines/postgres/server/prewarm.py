"""What an instance had in its shared buffers, for its next life.

PostgreSQL's pg_prewarm notes it once a minute and at the end, and reads it again after a start. But
PGDATA is made anew for each life; so the note is put aside and brought back. In the volume it would
be of use to others, too, and take megabytes of every bundle.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from boreal.engines.postgres.binaries import PostgresBinaries
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.server.pgdata import WARM_BLOCKS

EXTENSION: Final = "pg_prewarm"
SETTINGS: Final = {
    "pg_prewarm.autoprewarm": "on",
    "pg_prewarm.autoprewarm_interval": "60s",
}
_PIPE_BYTES = 64 * 1024


def is_leader(pid: int) -> bool:
    """Whether a process is pg_prewarm's, which is always there and in no list of PostgreSQL's.

    Nobody else can have that title: a client's goes on with what it does.
    """
    try:
        title = Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return False
    return title.rstrip(b"\0 ").endswith(b": autoprewarm leader")


def put_aside(config: ComputeConfig) -> None:
    """Before PGDATA goes. Of a life that ended before its first note, the one before it stays."""
    note = config.pgdata / WARM_BLOCKS
    if note.is_file():
        note.replace(config.data_dir / WARM_BLOCKS)


class Warming:
    """Has PostgreSQL read the note, once it serves.

    pg_prewarm would read it at once, and read those pages beside the replay that everybody waits
    for. It would even stop replay: it reads each relation under one snapshot. So what it finds is a
    pipe, in which there is nothing yet. We hold both ends, so nobody waits for a peer to come.
    """

    def __init__(self, config: ComputeConfig, engine: PostgresBinaries) -> None:
        """To be made once there is a new PGDATA, and before its PostgreSQL starts."""
        self._note = config.pgdata / WARM_BLOCKS
        self._left = b""
        self._pipe = -1
        with suppress(FileNotFoundError):
            # The last character ends pg_prewarm's search for more white space.
            self._left = (config.data_dir / WARM_BLOCKS).read_bytes() + b"."
            os.mkfifo(self._note, 0o600)
            engine.account.own(self._note)
            self._pipe = os.open(self._note, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)

    def begin(self) -> None:
        """PostgreSQL serves: the rest may be read now."""
        if self._pipe >= 0 and self._left:
            asyncio.get_running_loop().add_writer(self._pipe, self._write)

    def _write(self) -> None:
        with suppress(BlockingIOError):
            self._left = self._left[os.write(self._pipe, self._left[:_PIPE_BYTES]) :]
        if not self._left:
            asyncio.get_running_loop().remove_writer(self._pipe)
            self._note.unlink(missing_ok=True)  # a new note takes its place

    def close(self) -> None:
        """Before PostgreSQL is to end: pg_prewarm reads no further then, and can end, too."""
        if self._pipe >= 0:
            if self._left:
                asyncio.get_running_loop().remove_writer(self._pipe)
                self._note.unlink(missing_ok=True)
            os.close(self._pipe)
            self._pipe = -1
