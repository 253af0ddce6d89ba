"""Builds and installs wheels with uv, whose cache has the build tools since `make setup`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path


def uv_variables() -> dict[str, str]:
    """Variables that give uv pip's index and the system's certificates, as the Makefile does."""
    index = os.environ.get("UV_DEFAULT_INDEX") or os.environ.get("PIP_INDEX_URL")
    index = index or _configured_index()
    return {"UV_SYSTEM_CERTS": "true", **({"UV_DEFAULT_INDEX": index} if index else {})}


def uv(*arguments: str | Path) -> None:
    """Run uv."""
    command = [sys.executable, "-m", "uv", *arguments]
    subprocess.run(command, env=os.environ | uv_variables(), stdin=subprocess.DEVNULL, check=True)


def build_wheel(source: Path, directory: Path, *, majors: str = "") -> Path:
    """Build Boreal's wheel from a source tree into `directory`, and return its path.

    Its C is not optimized, which halves the time. `majors`, as in "16;18", saves more: the wheel
    then runs no other versions of PostgreSQL.
    """
    settings = ["cmake.build-type=None", *[f"cmake.define.POSTGRES_MAJORS={majors}"] * bool(majors)]
    options = (f"--python={sys.executable}", f"--out-dir={directory}")
    uv("build", "--wheel", *options, *(f"--config-setting={each}" for each in settings), source)
    (built,) = directory.glob("boreal-*.whl")
    return built


def _configured_index() -> str:
    command = [sys.executable, "-m", "pip", "config", "get", "global.index-url"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
