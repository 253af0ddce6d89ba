"""Access to the C libraries that are built into the wheel. CMakeLists.txt lists their names."""

from __future__ import annotations

import ctypes
import hashlib
from functools import cache
from importlib.util import find_spec
from pathlib import Path

from boreal.errors import BadUsage
from boreal.system.cached_files import ensure_file

_DIRECTORY = "boreal_libraries"
"""The package directory that holds the C libraries. It is in site-packages, also for an editable
install.
"""


def find(name: str) -> Path | None:
    """The file or directory `name` among the built ones; None if the installation lacks it."""
    spec = find_spec(_DIRECTORY)
    directories = (spec.submodule_search_locations or ()) if spec else ()
    return next(filter(Path.exists, (Path(each, name) for each in directories)), None)


def path(name: str) -> Path:
    """The file of library `name`. Raises BadUsage if the installation lacks it."""
    if file := find(f"{name}.so"):
        return file
    raise BadUsage(
        f"this installation of Boreal lacks its C library {name}.so. Install Boreal again with "
        "pip; in a checkout, run `make setup`"
    )


@cache
def load(name: str) -> ctypes.CDLL:
    """Load library `name` into this process, once."""
    return ctypes.CDLL(str(path(name)))


def install(name: str, into: Path) -> Path:
    """Copy library `name` atomically into a directory, readable by all, and return the copy.

    PostgreSQL may run under an account that cannot reach site-packages (a venv under /root). The
    copy is named after its content, so an upgrade does not change the file of a running server.
    A damaged copy is replaced.
    """
    content = path(name).read_bytes()
    copy = into / f"{name}-{hashlib.sha256(content).hexdigest()[:16]}.so"
    ensure_file(copy, content, executable=True)
    return copy
