"""Runs `wrapper_by_name.py` against a cluster."""

from __future__ import annotations

import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.roles import settled
from tests.support.command import BOREAL
from tests.support.iam_authentication import enable_iam_authentication
from tests.support.waiting import TIMEOUT_S

_PROGRAM = Path(__file__).with_name("wrapper_by_name.py")


@contextmanager
def followed_by_name(cluster, iam_user):
    """The wrapper connects by name before the block, and must follow the block's failover."""
    settled(cluster)
    enable_iam_authentication(cluster.config)
    former, authority = cluster.writer_name(), cluster.config.fleet.tls_dir / "ca.crt"
    command = [BOREAL, "exec", f"--data-dir={cluster.directory}", "--", sys.executable, "-P"]
    with subprocess.Popen(
        [*command, _PROGRAM, authority, iam_user],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        try:
            assert program.stdout.readline().strip() == former
            assert program.stdout.readline().strip() == iam_user
            yield
            printed, _ = program.communicate("\n", timeout=TIMEOUT_S)
            assert printed.strip() == cluster.writer_name() != former
            assert program.returncode == 0
        finally:
            program.kill()
