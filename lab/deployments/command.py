"""Runs external programs: docker, kubectl and the `boreal` command."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

from boreal.errors import BadUsage, ProcessFailed
from boreal_launcher import AS_MODULE

TIMEOUT_S = 180.0


def run(*command: str, also_good: int = 0) -> str:
    """Run a program, and return its output.

    Raises BadUsage if it is not installed, and ProcessFailed if it fails.
    """
    try:
        # In its own session: Ctrl-C must reach only the caller, which has to clean up.
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
            start_new_session=True,
        )
    except FileNotFoundError:
        raise BadUsage(f"{command[0]} is not installed, or not on the PATH") from None
    except subprocess.TimeoutExpired:
        raise ProcessFailed(f"`{shlex.join(command)}` did not end in {TIMEOUT_S:g} s") from None
    if done.returncode not in {0, also_good}:
        reason = (done.stderr or done.stdout).strip()
        raise ProcessFailed(f"`{shlex.join(command)}` failed: {reason}")
    return done.stdout


def boreal(data_dir: Path, verb: str, *arguments: str, also_good: int = 0) -> str:
    """Run a `boreal` verb of one or two words on the cluster in `data_dir`; return its output."""
    program = (*AS_MODULE, "boreal_cli.main")
    return run(*program, *verb.split(), f"--data-dir={data_dir}", *arguments, also_good=also_good)
