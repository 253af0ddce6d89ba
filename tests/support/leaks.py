"""What a fleet's directory reveals: to another account, and to whoever gets its disk."""

import os
import subprocess
from contextlib import suppress
from pathlib import Path

from tests.support.live_directory import find

_STRANGER = 54321
_PUBLIC = (
    *("prometheus-targets.json", "clusters/*.json", "tls/ca.crt", "run/*.lock"),
    *("db-*/cache-record", "db-*/logs.copied"),
)
"""The files that hold neither users' data nor secrets. So do the binaries, below `engine`."""


def readable_by_others(directory: Path) -> list[str]:
    """The files with content that another account can read, except those that are public.

    Root asks as such an account. Anybody else can only go by the modes.
    """
    is_root = os.geteuid() == 0
    closed, is_open = ("-executable", "-readable") if is_root else ("-perm -o=x", "-perm -o=r")
    expression = f"( -name engine -o -type d ! {closed} ) -prune -o -type f ! -empty {is_open}"
    found = subprocess.run(
        ["find", directory, "-ignore_readdir_race", *expression.split(), "-printf", r"%P\n"],
        capture_output=True,
        text=True,
        check=True,
        cwd="/",
        **({"user": _STRANGER, "group": _STRANGER, "extra_groups": []} if is_root else {}),
    ).stdout.splitlines()
    return [name for name in found if not any(map(Path(name).match, _PUBLIC))]


def files_with(directory: Path, word: str) -> list[Path]:
    """The files that have `word` in plain text, except the binaries below `engine`."""
    found = []
    for path in find(directory):
        with suppress(FileNotFoundError):  # a running process deletes files
            if "engine" not in path.parts and path.is_file() and word.encode() in path.read_bytes():
                found.append(path)
    return found
