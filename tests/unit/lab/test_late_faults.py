"""Goal: the workload waits for a late fault, and a fault that still misses it does not pass.

Method: the real schedule and injector, on a deployment whose injection takes long.
"""

import threading
import time
from types import SimpleNamespace

import pytest
from rich.console import Console

from lab.faults.injector import Injector
from lab.faults.targets import Topology
from lab.results import verdicts
from lab.results.result import VerdictStatus
from lab.running import runner
from lab.running.display import Display
from lab.spec.experiment import parse

_FILE = """
duration: 30s
workloads: {ledger: {}}
faults: [{at: 8s, for: %s, kill: writer}]
expectations: [nothing-lost]
"""


def _run(directory, lasts, wait):
    """The verdict, and how long the fault was in effect. Time runs a hundred times as fast."""
    began_s, over, times_s = time.monotonic(), threading.Event(), []

    def clock():
        return (time.monotonic() - began_s) * 100

    def inject(_scheduled, names):
        wait(over)
        times_s.append(clock())
        return names

    deployment = SimpleNamespace(
        state_dir=directory,
        topology=lambda: Topology(writer="db-1", readers=(), running=frozenset({"db-1"})),
        prepare=lambda *_: [],
        inject=inject,
        has_recovered=lambda _: False,
        undo=lambda _: times_s.append(clock()),
    )
    (directory / "run").mkdir()
    experiment = parse(_FILE % lasts, "file", "late", runner.VOCABULARY)
    injector, loads = Injector(deployment, clock, over, print), SimpleNamespace(progress=0)
    faults = runner.run_faults(experiment, 1, injector, over, loads, Display(Console()), clock)
    return verdicts.faults_verdict(faults)[verdicts.FAULTS_HIT].holds, times_s[1] - times_s[0]


@pytest.mark.parametrize(("lasts", "planned_s"), [("12s", 12), ("1h", 22)])
def test_a_late_fault_lasts_as_long_as_planned(tmp_path, lasts, planned_s):
    holds, lasted_s = _run(tmp_path, lasts, lambda over: over.wait(0.4))
    assert holds is VerdictStatus.PASSED
    assert lasted_s >= planned_s


def test_a_fault_after_the_end_is_void(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "_LATE_FAULTS_S", 0.01)
    holds, _ = _run(tmp_path, "12s", threading.Event.wait)
    assert holds is VerdictStatus.VOID
