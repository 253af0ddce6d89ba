"""Goal: a fault that misses a target is void, and one that waits for a target passes.

Method: the real injector on containers that exist only as names, and on real local processes.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from boreal.errors import BadUsage, UnknownOutcome
from boreal.names import ZONES
from lab import builtin_experiments
from lab.deployments import kubernetes
from lab.deployments.compose import Compose
from lab.deployments.local import LocalDeployment
from lab.faults import injector
from lab.faults.injector import Injector
from lab.faults.schedule import ScheduledFault
from lab.results import verdicts
from lab.results.result import VerdictStatus
from lab.spec.faults_spec import Action, FaultKind
from tests.support.waiting import until

_NAMES = ("control", "endpoints", "db-1", "db-4", *ZONES)


def _scheduled(*targets, kind=FaultKind.KILL, for_s=0, **more):
    action = Action(kind=kind, targets=targets, for_s=for_s, **more)
    return ScheduledFault(at_s=0, action=action, seed=1)


class _Stack(Compose):
    """Its status always shows every process as running, and db-4 as the writer."""

    def __init__(self):
        super().__init__("test")
        (self.state_dir / "run").mkdir(parents=True)
        self.running = {name: [True] for name in _NAMES}
        """For each container of a process, whether its supervisor would hit it."""
        self.ended, self.looks, self.epoch = [], 0, 7
        self.over = threading.Event()
        self.injector = Injector(self, lambda: 1.0, self.over, print)

    def status(self):
        def process(name, **more):
            return {"name": name, "process": "running", **more}

        self.looks += 1
        return {
            "engine": "postgres",
            "control": process("control"),
            "endpoints": process("endpoints"),
            "volume": {"epoch": self.epoch},
            "storage": [process(name, zone=zone) for name, zone in ZONES.items()],
            "compute": [
                process(name, role=role, takes_clients=True, epoch=self.epoch)
                for name, role in (("db-1", "reader"), ("db-4", "writer"))
            ],
        }

    def _open_shells(self, name):
        return [
            SimpleNamespace(name=name, is_open=False, close=list, ask=lambda *_, hits=hits: hits)
            for hits in self.running.get(name, ())
        ]

    def end(self, shell, **_):
        self.ended.append(shell.name)

    def start(self, name):
        pass

    def supervise(self, *names):
        self.supervisors.shells(names)
        self.supervisors.setups = dict.fromkeys(names)

    def await_another_attempt(self):
        looks = self.looks
        until(lambda: self.looks > looks + 2, "the fault to look for its targets again")


@pytest.fixture
def stack(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return _Stack()


def _verdict(*faults):
    return verdicts.faults_verdict(faults)[verdicts.FAULTS_HIT]


def test_a_writer_without_a_container_makes_the_fault_void(stack, monkeypatch):
    monkeypatch.setattr(injector, "TARGET_TIMEOUT_S", 0)
    del stack.running["db-4"]
    verdict = _verdict(stack.injector.execute(_scheduled("zone-b", "writer")))
    assert verdict.holds is VerdictStatus.VOID
    assert "kill zone-b, writer at 1.0 s missed db-4" in verdict.evidence[0]
    assert not (stack.state_dir / "run" / "experiment.journal").exists()


def test_a_fault_waits_for_a_container_that_is_being_replaced(stack):
    del stack.running["sn-3"]
    with ThreadPoolExecutor(1) as pool:
        fault = pool.submit(stack.injector.execute, _scheduled("zone-b", "writer"))
        stack.await_another_attempt()
        stack.running["sn-3"] = [True]
    assert sorted(stack.ended) == ["db-4", "sn-3", "sn-4"]
    assert _verdict(fault.result()).holds is VerdictStatus.PASSED


def test_a_process_that_another_fault_keeps_down_is_no_target(stack):
    with ThreadPoolExecutor(1) as pool:
        try:
            first = pool.submit(stack.injector.execute, _scheduled("zone-a", "sn-3", for_s=600))
            until(lambda: len(stack.ended) == 3, "the first fault")
            del stack.running["sn-1"], stack.running["sn-2"], stack.running["sn-3"]
            second = stack.injector.execute(_scheduled("zone", "storage-node"))
        finally:
            stack.over.set()
    assert set(second.hit) == {"sn-4", "sn-5", "sn-6"}
    assert _verdict(first.result(), second).holds is VerdictStatus.PASSED


@pytest.mark.parametrize(("pods", "missed"), [([True, True], ()), ([True, False], ("control",))])
def test_a_process_is_hit_only_with_all_its_pods(stack, pods, missed):
    stack.running["control"] = pods
    stack.supervise("control")
    fault = stack.injector.execute(_scheduled("sn-1", "control"))
    assert fault.missed == missed
    assert _verdict(fault).holds is (VerdictStatus.VOID if missed else VerdictStatus.PASSED)


@pytest.mark.parametrize(("towards", "hit"), [("control", ("sn-1",)), ("writer", ())])
def test_a_network_fault_needs_a_proxy_at_its_other_end(stack, towards, hit):
    stack.supervise("control", "sn-1")
    cut = _scheduled("sn-1", kind=FaultKind.CUT_OFF, towards=(towards,))
    assert stack.injector.execute(cut).hit == hit


def test_an_instance_that_cannot_be_supervised_is_refused(stack):
    del stack.running["db-4"]
    with pytest.raises(BadUsage, match="no container of db-4"):
        stack.prepared(builtin_experiments.read("cold-readers"), stack.status()).__enter__()


@pytest.mark.parametrize(("epoch", "hit"), [(8, ("db-4",)), (7, ()), (None, ())])
def test_a_failover_without_an_answer_hits_if_a_writer_starts(stack, monkeypatch, epoch, hit):
    def fail_over(_target):
        stack.epoch = epoch
        raise UnknownOutcome("no answer")

    monkeypatch.setattr(injector, "_EFFECT_TIMEOUT_S", 0)
    stack.fail_over = fail_over
    assert stack.injector.execute(_scheduled("reader", kind=FaultKind.FAILOVER)).hit == hit


def test_a_local_process_that_has_exited_is_not_restarted(tmp_path):
    deployment = LocalDeployment(SimpleNamespace(data_dir=tmp_path))
    (tmp_path / "run").mkdir()
    deployment.processes.start("sn-1", [sys.executable, "-c", "import signal; signal.pause()"])
    restart, names = _scheduled("zone-a", kind=FaultKind.RESTART), ("sn-1", "sn-2")
    try:
        assert deployment.prepare(restart, names) == ["sn-2"]
        assert deployment.inject(restart, names) == ("sn-1",)
    finally:
        deployment.processes.stop("sn-1")


def test_the_pod_of_a_dedicated_statefulset_is_found(monkeypatch):
    pods = "db-1 db-4-0 db-10 shop-db-1 shop-db-4-0"
    monkeypatch.setattr(kubernetes, "run", lambda *_: pods)
    cluster = kubernetes.Kubernetes("test", "")
    assert (cluster.containers("db-1"), cluster.containers("db-4")) == (["db-1"], ["db-4-0"])
