"""Goal: on both engines, a fleet outlasts what happens to its whole machine.

Method: short forms of the built-in experiments on the lab's temporary fleets.
"""

import json
import subprocess

import pytest

from boreal.engines import MYSQL, POSTGRES
from lab.faults import disk_image
from tests.support.command import BOREAL
from tests.support.services import only_if

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.parametrize("engine", [POSTGRES, pytest.param(MYSQL, marks=pytest.mark.long)]),
]

_ACCIDENTS = """\
cluster: {history-size: 1MB}
duration: 12s
workloads:
  ledger: {clients: 2, rate: 100}
faults:
  - {at: 1s, power-cut: fleet}
  - {at: 2s, for: 3s, wrong-clock: fleet, ahead: 30d}
  - {at: 2s, for: 4s, slow-process: control}
  - {at: 6s, for: 2s, wrong-clock: fleet, behind: 1h}
  - {at: 9s, for: 3s, full-disk: fleet}
  - {at: 11s, power-cut: fleet}
expectations:
  - nothing-lost
  - no-read-goes-back
  - backup-restores
  - enough-happened: 20
"""


@only_if(not disk_image.unavailable(), "needs root and loop devices")
def test_no_accident_of_the_machine_loses_a_commit_or_the_backup(engine, tmp_path):
    file = tmp_path / "accidents.yaml"
    file.write_text(_ACCIDENTS)
    command = [BOREAL, "experiment", "run", file, f"--engine={engine}", "--report=report.html"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(json.loads((tmp_path / "report.json").read_text())["faults"]) == 6
