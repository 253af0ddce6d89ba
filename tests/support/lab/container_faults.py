"""An experiment for Compose and Kubernetes, and the check that its clients felt the faults."""

import json
import subprocess
from pathlib import Path

from lab.results.verdicts import ENOUGH_HAPPENED
from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S

_EXPERIMENT = Path(__file__).with_name("container-faults.yaml")
_DURATIONS_S = (7, 28, 112)
_ADDED_S = 0.2
"""The least that each of its faults adds to a commit."""


def check_faults(directory: Path, *place: str) -> None:
    """Run the experiment against `place`, in options of the command, until enough has happened.

    The number of operations in a given time depends on the machine. A run with too few is
    therefore followed by a longer one, but every other expectation must pass in each run.
    """
    for duration_s in _DURATIONS_S:
        file, report = directory / f"{duration_s}s.yaml", directory / f"{duration_s}s.html"
        file.write_text(f"duration: {duration_s}s\n{_EXPERIMENT.read_text()}")
        command = [BOREAL, "experiment", "run", file, *place, f"--report={report}"]
        if subprocess.call(command, timeout=TIMEOUT_S + duration_s) == 0:
            _check_effects(report)
            return
        verdicts = json.loads(report.with_suffix(".json").read_text())["verdicts"]
        unmet = [each["expectation"] for each in verdicts if each["holds"] != "passed"]
        assert unmet == [ENOUGH_HAPPENED], verdicts
    raise AssertionError(f"too few operations were acknowledged, even in {duration_s} s")


def _check_effects(report: Path) -> None:
    lines = report.with_suffix(".history.jsonl").read_text().splitlines()
    slow = [
        each for each in map(json.loads, lines) if each["ended_s"] - each["asked_s"] >= _ADDED_S
    ]
    faults = json.loads(report.with_suffix(".json").read_text())["faults"]
    assert len(faults) == 2
    for fault in faults:
        assert any(
            each["asked_s"] < fault["ended_s"] and each["ended_s"] > fault["began_s"]
            for each in slow
        ), fault
