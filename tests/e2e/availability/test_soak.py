"""Goal: under steady load a cluster's size stays flat, and no transaction fails.

Method: a short `make soak` with short retention and frequent bundles, so that garbage collection
runs many times. The first third, which is not judged, must outlast the collection of the initial
load. A node then has two or three WAL segments and little else, so 50 % of deviation is allowed.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.waiting import TIMEOUT_S


@pytest.mark.long
def test_a_while_of_steady_load(tmp_path: Path) -> None:
    with TemporaryDirectory(dir="/var/tmp", prefix="boreal-test-") as disk:
        Path(disk).chmod(0o711)
        done = subprocess.run(
            [
                *(sys.executable, "-m", "bench.soak", "--minutes=1.5", "--run-seconds=8"),
                *("--sample-seconds=1", "--scale=3", "--clients=4"),
                *("--retain-log-mib=16", "--history-size=0", "--bundle-seconds=3"),
                "--flatness=0.5",
                *(f"--dir={disk}", f"--results={tmp_path}"),
            ],
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert list(Path(disk).iterdir()) == []
    (path,) = tmp_path.glob("soak-*.json")
    found = json.loads(path.read_text())
    assert found["holds"]
    assert len(found["verdict"]["flatness"]) == 6
    assert found["verdict"]["tps_mean"] > 0
