"""A process that is killed while it replaces a file leaves nothing once that file is removed."""

import signal
import subprocess
import sys

from boreal.local.prometheus import write_cluster_targets

_KILLED_WRITE = """
import os, pathlib, signal, sys
from boreal.system.files import write_atomic
os.fsync = lambda _: os.kill(os.getpid(), signal.SIGKILL)
write_atomic(pathlib.Path(sys.argv[1]), "[]")
"""


def test_a_deleted_cluster_leaves_no_temporary_file_of_its_targets(tmp_path):
    write_cluster_targets(tmp_path / "shop", "shop", {"db-1": 9000})
    for cluster in ("shop", "shop-2"):
        command = [sys.executable, "-c", _KILLED_WRITE, tmp_path / f"{cluster}.json"]
        assert subprocess.run(command, check=False).returncode == -signal.SIGKILL
    assert len([*tmp_path.iterdir()]) == 3
    write_cluster_targets(tmp_path / "shop", "shop", {})
    (left,) = tmp_path.iterdir()
    assert left.name.startswith(".shop-2.json.")
