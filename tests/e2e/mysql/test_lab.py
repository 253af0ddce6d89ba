"""Goal: the lab runs on an existing MySQL cluster, whose commits and DDL survive its faults.

Method: `boreal experiment run` with a file that names no engine, and has a clone and a lost disk.
"""

from __future__ import annotations

import json
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from lab.results.history import CLONE, from_lines
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S

READERS = 1

_EXPERIMENT = """\
duration: 8s
workloads:
  ledger: {clients: 2, rate: 50, options: {watch-instances: true}}
  ddl: {clients: 2, rate: 10}
faults:
  - {at: 1s, clone: cluster}
  - {at: 2s, lost-disk: writer}
expectations:
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - ddl-is-atomic
  - pages-agree
"""


def _run(cluster: MysqlCluster, file: Path, *options: str) -> subprocess.CompletedProcess[str]:
    places = (f"--data-dir={cluster.directory}", f"--report={file.with_suffix('.html')}")
    return subprocess.run(
        [BOREAL, "experiment", "run", file, *places, *options],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_clone_and_a_lost_disk_amid_ddl(cluster: MysqlCluster, tmp_path: Path) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text(_EXPERIMENT)
    assert "the cluster runs MySQL" in _run(cluster, file, "--engine=postgres").stdout
    former = cluster.writer_name()
    done = _run(cluster, file)
    assert done.returncode == 0, done.stdout
    _, lost = json.loads(file.with_suffix(".json").read_text())["faults"]
    assert lost["hit"] == [former]
    with file.with_suffix(".history.jsonl").open() as lines:
        assert Counter(each.marker for each in from_lines(lines))[CLONE] == 2
