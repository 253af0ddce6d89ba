"""An experiment for Compose and Kubernetes, and the check that its clients felt the faults."""

import json
from pathlib import Path

FAULTS_FILE = Path(__file__).with_name("container-faults.yaml")
_ADDED_S = 0.2
"""The least that each of its faults adds to a commit."""


def check_effects(report: Path) -> None:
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
