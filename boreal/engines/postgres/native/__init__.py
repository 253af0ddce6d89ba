"""Inner loops in C, for what touches every byte or record of the log.

They save time and decide nothing: whatever is not quite ordinary they leave to the Python around
them. Who only reads the log does without them where there is no compiler. A storage node does not.
"""

from __future__ import annotations

import ctypes
import mmap
import sys
import tempfile
from contextlib import suppress
from functools import cache
from pathlib import Path

from boreal import compiling
from boreal.compiling import Library
from boreal.errors import BadUsage, ProcessFailed
from boreal.observability import logs

FOLDER = Path(__file__).parent
"""Also for the headers."""
LIBRARY = Library(
    name="boreal_native",
    what="what reads log and pages",
    sources=tuple(FOLDER / f"{name}.c" for name in ("touches", "table", "layer", "pages", "log")),
    headers=tuple(FOLDER / f"{name}.h" for name in ("touches", "table", "log")),
)

_log = logs.Log()


def build(into: Path) -> Path:
    """Compile the library into the directory `into`, as `Library.build` does."""
    return LIBRARY.build(into)


def load(library: Library) -> ctypes.CDLL:
    """Load a library, compiled if it was not yet. BadUsage, ProcessFailed: see `Library.build`."""
    if sys.prefix != sys.base_prefix:  # a virtual environment: what is made there stays
        with suppress(OSError):  # but it may be somebody else's
            return ctypes.CDLL(str(library.build(compiling.PREPARED)))
    with tempfile.TemporaryDirectory(prefix="boreal-native-") as directory:
        return ctypes.CDLL(str(library.build(Path(directory))))


def mapped_address(file: mmap.mmap) -> int:
    """Where a writable mapped file lies in memory, for C. Good until it is closed."""
    # Nothing keeps a hold of it, else it could not be closed.
    return ctypes.addressof(ctypes.c_char.from_buffer(file))


@cache
def required() -> ctypes.CDLL:
    """The compiled loops. BadUsage, ProcessFailed: see `Library.build`."""
    return load(LIBRARY)


@cache
def library() -> ctypes.CDLL | None:
    """The same; None, and a warning, if they cannot be had."""
    try:
        return load(LIBRARY)
    except (BadUsage, ProcessFailed, OSError) as error:
        _log.warning("the log is read by Python alone, which takes longer", reason=str(error))
        return None
