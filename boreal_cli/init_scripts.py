"""Runs the init scripts of a new fleet, each at most once."""

from __future__ import annotations

import gzip
import os
import shutil
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from boreal.concurrency import locks
from boreal.engines import MYSQL
from boreal.errors import BadUsage, ProcessFailed
from boreal.local import init_progress
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.init_progress import InitProgress
from boreal.operations.program_environment import api_variables, overrides
from boreal.operations.reporter import Reporter
from boreal.system.environment import for_client
from boreal_launcher import AS_MODULE


def run_remaining(config: ClusterConfig, reporter: Reporter) -> None:
    """Run the fleet's init scripts that have not run yet.

    Raises ProcessFailed if one fails now, or did not finish earlier.
    """
    fleet = config.data_dir
    if not init_progress.read(fleet).remaining:
        return
    busy = BadUsage("another command is running the fleet's init scripts; wait for that")
    with locks.held(fleet / init_progress.LOCK, within_s=0, otherwise=lambda _: busy):
        while (progress := init_progress.read(fleet)).remaining:
            script, began = Path(progress.remaining[0]), time.monotonic()
            if progress.has_begun:
                raise _unfinished(fleet, script, "did not finish at an earlier start")
            reporter.notice(f"running {script}")
            init_progress.write(fleet, InitProgress(progress.remaining, has_begun=True))
            try:
                code = (_run_shell if script.suffix == ".sh" else _run_sql)(config, script)
            except (OSError, EOFError, zlib.error) as error:
                raise _unfinished(fleet, script, f"cannot be read: {error}") from error
            if code:
                raise _unfinished(fleet, script, f"failed with exit code {code}")
            init_progress.write(fleet, InitProgress(progress.remaining[1:]))
            reporter.phase(script.name, time.monotonic() - began)


def _unfinished(fleet: Path, script: Path, what: str) -> ProcessFailed:
    return ProcessFailed(
        f"the init script {script} {what}, so the database may be only partly initialized. "
        f"Correct it and start over: `boreal delete{where_option(fleet)}`, or `docker compose "
        f"down --volumes`. To keep the database as it is, delete {fleet / init_progress.FILE} and "
        "start again. Until then the endpoints refuse clients; to look at the data, connect with "
        "`--instance db-1`"
    )


def _run_shell(config: ClusterConfig, script: Path) -> int:
    # A profile, a token or an endpoint of the caller could lead the script to another account.
    removed = dict.fromkeys(name for name in os.environ if name.startswith("AWS_"))
    own = {
        "DATABASE_URL": config.dsn,
        "BOREAL_DATA_DIR": str(config.data_dir),
        "PATH": f"{Path(sys.executable).parent}:{os.environ.get('PATH', os.defpath)}",
    }
    command = ["bash", "-e", "-o", "pipefail", str(script)]
    authority = config.fleet.authority
    with overrides(url=config.dsn, authority=authority, api=api_variables(config)) as changes:
        variables = for_client(removed | changes | own, authority)
        return subprocess.call(command, env=variables, cwd=script.parent, stdin=subprocess.DEVNULL)


def _run_sql(config: ClusterConfig, script: Path) -> int:
    verb, *options = (
        ("mysql", "--batch", "--default-character-set=utf8mb4")
        if config.engine == MYSQL
        else ("psql", "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--file=-")
    )
    boreal = [*AS_MODULE, "boreal_cli.main"]
    command = [*boreal, verb, f"--data-dir={config.data_dir}", "--", *options]
    with _uncompressed(script) as path, path.open("rb") as statements:
        return subprocess.call(command, cwd=script.parent, stdin=statements)


@contextmanager
def _uncompressed(script: Path) -> Iterator[Path]:
    """Yield the path of a script, decompressed to a temporary file if it ends in `.gz`.

    With a pipe, a client would run the last, partial statement of a truncated archive.
    """
    if script.suffix != ".gz":
        yield script
        return
    with gzip.open(script) as compressed, tempfile.NamedTemporaryFile() as plain:
        shutil.copyfileobj(compressed, plain)
        plain.flush()
        yield Path(plain.name)
