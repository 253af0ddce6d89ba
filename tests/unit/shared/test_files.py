"""A private directory is closed to other accounts, and a process that is killed while it replaces a
file leaves nothing once that file is removed.
"""

import os
import signal
import stat
import subprocess
import sys

import pytest

from boreal.local.prometheus import write_cluster_targets
from boreal.system.files import make_private_directory

_KILLED_WRITE = """
import os, pathlib, signal, sys
from boreal.system.files import write_atomic
os.fsync = lambda _: os.kill(os.getpid(), signal.SIGKILL)
write_atomic(pathlib.Path(sys.argv[1]), "[]")
"""


@pytest.mark.parametrize(
    ("before", "after"), [(None, 0o700), (0o755, 0o700), (0o2775, 0o2700), (0o1777, 0o1777)]
)
def test_a_directory_is_closed_unless_it_is_sticky(tmp_path, before, after):
    directory = tmp_path / "data"
    if before:
        directory.mkdir()
        directory.chmod(before)
    assert make_private_directory(directory) == (after != 0o1777)
    assert stat.S_IMODE(directory.stat().st_mode) == after


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can choose any group")
def test_a_group_that_was_chosen_keeps_its_access(tmp_path):
    os.chown(tmp_path, -1, os.getegid() + 1)
    tmp_path.chmod(0o755)
    assert make_private_directory(tmp_path)
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o750


def test_a_deleted_cluster_leaves_no_temporary_file_of_its_targets(tmp_path):
    write_cluster_targets(tmp_path / "shop", "shop", {"db-1": 9000})
    for cluster in ("shop", "shop-2"):
        command = [sys.executable, "-c", _KILLED_WRITE, tmp_path / f"{cluster}.json"]
        assert subprocess.run(command, check=False).returncode == -signal.SIGKILL
    assert len([*tmp_path.iterdir()]) == 3
    write_cluster_targets(tmp_path / "shop", "shop", {})
    (left,) = tmp_path.iterdir()
    assert left.name.startswith(".shop-2.json.")
