"""Goal: under steady load a cluster does not grow, and no transaction fails.

Method: a short `make soak` with short retention and frequent bundles, so that garbage collection
runs repeatedly. Towards the end each node must be smaller than after the initial load. The soak's
own verdict needs a longer run: a busy machine collects the initial load only after the first third.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.waiting import TIMEOUT_S

TWO_WAL_FILES_MIB = 32


def final_samples(samples, node):
    """The last third of the samples, or more, so that `node` got two files of WAL during them.

    Garbage collection deletes whole files, and a busy machine fills none in a third of the run.
    """
    start, written_mib = len(samples) - 1, 0
    while start > 0 and (written_mib < TWO_WAL_FILES_MIB or start > 2 * len(samples) // 3):
        written_mib += max(0, samples[start]["log_mib"][node] - samples[start - 1]["log_mib"][node])
        start -= 1
    return samples[start:]


@pytest.mark.long
def test_a_while_of_steady_load(tmp_path: Path) -> None:
    with TemporaryDirectory(dir="/var/tmp", prefix="boreal-test-") as disk:
        Path(disk).chmod(0o711)
        done = subprocess.run(
            [
                *(sys.executable, "-m", "bench.soak", "--minutes=1.5", "--run-seconds=8"),
                *("--sample-seconds=1", "--scale=3", "--clients=4"),
                *("--retain-log-mib=16", "--history-size=0", "--bundle-seconds=3"),
                *(f"--dir={disk}", f"--results={tmp_path}"),
            ],
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert "Written to" in done.stdout, done.stdout + done.stderr
        assert list(Path(disk).iterdir()) == []
    (path,) = tmp_path.glob("soak-*.json")
    found = json.loads(path.read_text())
    assert found["verdict"]["errors"] == []
    assert done.returncode == (0 if found["holds"] else 1)
    loaded = found["samples"][0]["disk_mib"]
    assert len(loaded) == 6
    for node, size in loaded.items():
        sizes = [sample["disk_mib"][node] for sample in final_samples(found["samples"], node)]
        assert min(sizes) < size, done.stderr
    assert found["verdict"]["tps_mean"] > 0
