"""Programs in JavaScript, with their packages from npm."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

from tests.support.services import require


def run(command: list[str], directory: Path, variables: Mapping[str, str]) -> str:
    done = subprocess.run(
        command,
        cwd=directory,
        env={**os.environ, **variables, "AWS_EC2_METADATA_DISABLED": "true"},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def installed(source: Path, within: Path) -> Path:
    """A copy of the directory `source`, with the dependencies of its package.json."""
    require("npm")
    directory = within / "programs"
    shutil.copytree(source, directory)
    run(["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund"], directory, {})
    return directory
