"""Goal: the lab's experiments run against containers.

Method: `boreal experiment run --against compose`.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.deploy.compose.stack import (
    Running,
    whole,
)
from tests.deploy.image import REPOSITORY


@pytest.mark.long
def test_an_experiment_is_run_against_it(
    running: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    file = REPOSITORY / "tests/support/lab/in-containers.yaml"
    told = running.cluster.experiment(str(file), f"--report={tmp_path}/report.html")
    assert "4 of 4 faults found a target" in told
    whole(running.cluster)
