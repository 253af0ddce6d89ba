"""Waves of load on a serverless writer and reader, with failovers between them: an experiment."""

from __future__ import annotations

import shlex
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from rich.console import Console

from lab.results.result import VerdictStatus
from lab.running import artifacts, cluster_fixture, runner
from lab.running.display import Display
from lab.spec.experiment import Experiment, parse

MIN_MINUTES = 6
"""The shortest run, which has two waves: one for each kind of failover."""

_EXPERIMENT = """\
description: Waves of load on a serverless writer and reader. After each there is a failover, in
  turns a planned one and one after a kill.
cluster:
  engine: {engine}
  readers: 1
  capacity: 0.5:16
  settings: {{boreal.scale_down_delay: 10}}
duration: {minutes}m
workloads:
  scan:
    clients: 4
    rate: {{0s: 1, 5s: 1, 15s: {rate}, 65s: {rate}, 70s: 1, 180s: 1, repeat: true}}
    options: {{megabytes: {megabytes}, rows: 2000, every-instance: true}}
  ledger: {{clients: 2, rate: 10}}
faults:
  - {{at: 150s, every: 6m, failover: reader}}
  - {{at: 330s, every: 6m, kill: writer}}
expectations:
  - no-session-dropped
  - capacity-scales
  - no-oscillation
  - scans-are-complete
  - nothing-lost
  - one-writer
  - no-read-goes-back
  - tables-are-intact
  - pages-agree
"""


def experiment_of(engine: str, *, minutes: int, rate: int, megabytes: int) -> Experiment:
    """Build the waves experiment.

    `rate` is each instance's scans per second at the top of a wave.
    """
    text = _EXPERIMENT.format(engine=engine, minutes=minutes, rate=rate, megabytes=megabytes)
    return parse(text, __name__, "serverless-waves", runner.VOCABULARY)


def measure(experiment: Experiment, report: Path) -> dict[str, Any]:
    """Run the experiment on a temporary cluster, and write its files beside `report`."""
    display = Display(Console(stderr=True))
    report.parent.mkdir(parents=True, exist_ok=True)
    command = shlex.join(("python", "-m", "bench.serverless", *sys.argv[1:]))
    with cluster_fixture.temporary(experiment, display) as deployment:
        result = runner.run(experiment, 1, deployment, display, command)
        display.verdicts(result)
        artifacts.save(result, report, deployment.state_dir / "logs")
    return {
        "holds": result.holds is VerdictStatus.PASSED,
        "verdicts": [asdict(each) for each in result.verdicts],
        "faults": [asdict(each) for each in result.faults],
        "summary": f"The experiment is {result.holds}. Its report is {report}",
    }
