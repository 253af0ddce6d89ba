"""Deletes a temporary directory's contents after its users have ended, even by SIGKILL."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

from boreal_launcher import AS_MODULE

_SCRIPT: Final = 'exec 3<&0; { read -r _ <&3; [ -d "$0" ] && exec "$@"; } &'
"""The watchdog is a shell while it waits, so it costs no imports and no memory. In the background
it is a child of init, and so survives the kill of a whole process tree.
"""


def start(pipe: int, directory: Path, module: str, *arguments: str) -> None:
    """Start a process that runs one of Boreal's modules if `directory` is still there when all
    writers of a pipe have closed it. `pipe` is its reading end.
    """
    subprocess.run(
        ["/bin/sh", "-c", _SCRIPT, directory, *AS_MODULE, module, *arguments],
        stdin=pipe,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
        check=True,
    )
