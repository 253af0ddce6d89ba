"""Goal: an experiment cuts two regions apart, fails over, and accounts for every lost commit.

Method: `boreal experiment run` on fleets of its own. The failover comes while the link is cut, so
the former primary certainly has commits that the new one lacks.
"""

from __future__ import annotations

import json
import subprocess

import pytest

from lab.results.history import END, SNAPSHOT, from_lines
from tests.support.command import BOREAL

_PARTITION = """\
regions:
  secondaries: {us-east-2: {readers: 1}}
  round-trip: 20ms
duration: 8s
workloads:
  west: {kind: ledger, region: us-west-2, rate: 30}
  ledger: {rate: 30}
faults:
  - {at: 1s, for: 7s, cut-off: primary}
  - {at: 4s, region-failover: secondary}
expectations:
  - recovery-point
  - enough-happened: 20
"""


@pytest.mark.long
def test_the_commits_of_a_partitioned_primary_are_in_its_snapshot(tmp_path):
    (file := tmp_path / "partition.yaml").write_text(_PARTITION)
    command = (BOREAL, "experiment", "run", str(file), f"--report={tmp_path / 'run.html'}")
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=600)
    assert done.returncode == 0, done.stdout + done.stderr

    regions = json.loads((tmp_path / "run.json").read_text())["regions"]
    (loss,) = regions["losses"]
    assert loss["title"] == "us-west-2"
    assert loss["commits"] > 0
    assert loss["snapshot"].startswith("unplanned-global-failover-")
    roles = {name: (its[0]["title"], its[-1]["title"]) for name, its in regions["roles"].items()}
    assert roles == {"us-west-2": ("primary", "secondary"), "us-east-2": ("secondary", "primary")}
    history = list(from_lines((tmp_path / "run.history.jsonl").read_text().splitlines()))
    read = {each.instance for each in history if each.marker in (END, SNAPSHOT)}
    assert read >= {"us-west-2/db-1", "us-east-2/db-1", f"us-west-2/{loss['snapshot']}"}
