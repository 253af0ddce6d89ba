"""Goal: under steady load a cluster keeps its size, and no transaction fails.

Method: the short form of `make soak`, with little log retained and bundles taken often, so that a
while sees many rounds of what is collected. A node is so small then that one segment file of the
log is a fifth of it: flat is what stays within 40 %. (That log is dropped: test_log_kept.)
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.waiting import TIMEOUT_S


@pytest.mark.timeout(900)
@pytest.mark.long
def test_a_while_of_steady_load(tmp_path: Path) -> None:
    with TemporaryDirectory(dir="/var/tmp", prefix="boreal-test-") as disk:
        Path(disk).chmod(0o711)
        done = subprocess.run(
            [
                *(sys.executable, "-m", "bench.soak", "--minutes=0.4", "--run-seconds=8"),
                *("--sample-seconds=1", "--scale=3", "--clients=4"),
                *("--retain-log-mib=16", "--history-size=0", "--bundle-seconds=3"),
                "--flatness=0.4",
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
