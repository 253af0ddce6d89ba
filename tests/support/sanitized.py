"""Runs a test function against a C library built with sanitizers."""

from __future__ import annotations

import atexit
import os
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

from tests.support.compiler import compiler
from tests.support.services import unavailable

_ROOT = Path(__file__).parents[2]
_WAL_SCANNER = _ROOT / "boreal/engines/postgres/native"
_MYSQL = _ROOT / "boreal/engines/mysql"
_CHANNEL = _ROOT / "boreal/rpc/native"
_CIPHER = _ROOT / "storage_node/native"
_SOURCES = {  # as in CMakeLists.txt
    "boreal_native": (_WAL_SCANNER, _CHANNEL),
    "boreal_redo": (_ROOT / "boreal/engines/postgres/redo/native", _WAL_SCANNER),
    "boreal_append": (_ROOT / "storage_node/log", _CIPHER, _WAL_SCANNER, _CHANNEL),
    "boreal_pages": (
        _ROOT / "storage_node/index",
        _ROOT / "storage_node/pages",
        _CIPHER,
        _WAL_SCANNER,
        _CHANNEL,
    ),
    "boreal_commit": (_ROOT / "compute_node/shipping", _CHANNEL),
    "boreal_innodb": (_MYSQL / "native", _MYSQL / "innodb", _WAL_SCANNER),
}
_RUNTIMES = {"address,undefined": ("libasan.so", "libubsan.so"), "thread": ("libtsan.so",)}
_WITHIN_S = 1800


def run_sanitized(
    name: str, call: str, sanitizers: str = "address,undefined", also: str | None = None
) -> None:
    """`call` is Python that uses `library`, a ctypes.CDLL; it fails at the first bad access.

    `also` names a second library to build, which `call` finds in `other`.
    """
    runtimes = [runtime(each) for each in _RUNTIMES[sanitizers]]
    loads = [
        f"{variable} = ctypes.CDLL({str(_build(each, sanitizers))!r})"
        for variable, each in (("library", name), ("other", also))
        if each
    ]
    subprocess.run(
        [sys.executable, "-c", "\n".join(("import ctypes", *loads, call))],
        check=True,
        timeout=_WITHIN_S,
        env={
            **os.environ,
            "LD_PRELOAD": " ".join(runtimes),
            # Stack traces and a large quarantine for Python's allocations are slow.
            "ASAN_OPTIONS": "detect_leaks=0:malloc_context_size=0:quarantine_size_mb=4",
            "PYTHONMALLOC": "malloc",  # else small objects have no red zones
            "UBSAN_OPTIONS": "halt_on_error=1",
            # It does not see how other libraries, such as gRPC, synchronize their threads.
            "TSAN_OPTIONS": "halt_on_error=1:ignore_noninstrumented_modules=1",
        },
    )


@cache
def _build(name: str, sanitizers: str) -> Path:
    """The library, which is compiled once for all tests of this process."""
    directory = Path(tempfile.mkdtemp(prefix="boreal-sanitized-"))
    atexit.register(shutil.rmtree, directory)
    built, folders = directory / "library.so", _SOURCES[name]
    include = [f"-I{folder}" for folder in (*folders, _ROOT / "boreal/system")]
    flags = ("-g", "-O1", f"-fsanitize={sanitizers}", "-shared", "-fPIC", *include)
    sources = [file for folder in folders for file in folder.rglob("*.c")]
    subprocess.run([*compiler(), *flags, "-o", built, *sources], check=True)
    return built


def runtime(name: str) -> str:
    """The path of a sanitizer's runtime library."""
    found = subprocess.run(
        [*compiler(), f"-print-file-name={name}"], check=False, capture_output=True, text=True
    )
    if not Path(found.stdout.strip()).is_absolute():
        unavailable(f"the C compiler has no {name}")
    return found.stdout.strip()
