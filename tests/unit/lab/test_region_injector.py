"""Goal: an experiment hits the right region, and gives its checker true role changes and snapshots.

Method: the region injector and the runner's snapshot reads, on a deployment that records the calls.
"""

import threading
import time
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from boreal.errors import NotNow, UnknownOutcome
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.regions_pb2 import RoleChange
from lab.faults import injector
from lab.faults.region_injector import RegionInjector
from lab.faults.schedule import plan
from lab.faults.targets import Topology
from lab.running.region_runner import read_snapshots
from lab.running.runner import VOCABULARY
from lab.spec.experiment import parse

WEST, EAST = "us-west-2", "us-east-2"


class Deployment:
    primary = WEST

    def __init__(self, directory, errors=()):
        self.regions = dict.fromkeys((WEST, EAST), SimpleNamespace(state_dir=directory))
        self.calls, self._errors = [], list(errors)

    def __getattr__(self, verb):
        def call(region):
            self.calls.append((verb, region))
            if self._errors:
                raise self._errors.pop(0)
            return RoleChange(complete_unix_us=1)

        return call


def execute(deployment, fault):
    """The fault as it was recorded, and the role changes."""
    text = (
        f"regions: {{secondaries: {{{EAST}: }}}}\nduration: 9s\nworkloads: {{ledger: }}\n"
        f"faults: [{{at: 1s, {fault}}}]\nexpectations: [recovery-point]"
    )
    (scheduled,) = plan(parse(text, "mine.yaml", "mine", VOCABULARY).triggers, 9, seed=1)
    regions = RegionInjector(deployment, lambda: 1.0, threading.Event(), lambda _: None)
    return regions.execute(scheduled), regions.changes


def inject(deployment, fault):
    """The regions that the fault hit, and the role changes that it recorded."""
    done, changes = execute(deployment, fault)
    return done.hit, changes


@pytest.mark.parametrize(("kind", "undo"), [("kill", "start"), ("freeze", "resume")])
def test_a_fault_on_a_region_is_undone(tmp_path, kind, undo):
    deployment = Deployment(tmp_path)
    assert inject(deployment, f"{kind}: primary, for: 1ms") == ((WEST,), [])
    assert deployment.calls == [(kind, WEST), (undo, WEST)]


@pytest.mark.parametrize(
    ("kind", "verb"), [("switchover", "switch_over"), ("region-failover", "fail_over")]
)
def test_a_refused_role_change_is_repeated_and_recorded_once(tmp_path, kind, verb):
    deployment = Deployment(tmp_path, [NotNow("it does not follow yet")])
    hit, (change,) = inject(deployment, f"{kind}: secondary")
    assert deployment.calls == [(verb, EAST)] * 2
    assert hit == (change.former, change.new) == (WEST, EAST)
    assert change.is_failover == (change.complete_s is not None) == (verb == "fail_over")


@pytest.mark.parametrize("kind", ["kill", "freeze"])
def test_a_region_without_a_running_process_is_missed(tmp_path, kind):
    deployment = Deployment(tmp_path)
    setattr(deployment, kind, {WEST: ["control"], EAST: []}.get)
    done, _ = execute(deployment, f"{kind}: [primary, secondary], for: 1ms")
    assert (done.hit, done.missed) == ((WEST,), (EAST,))


def test_a_missed_process_is_named_with_its_region(tmp_path):
    deployment = Deployment(tmp_path)
    (tmp_path / "run").mkdir()
    deployment.regions[WEST] = SimpleNamespace(
        state_dir=tmp_path,
        topology=lambda: Topology(writer="db-1", readers=(), running=frozenset({"db-1", "sn-1"})),
        prepare=lambda *_: [],
        inject=lambda *_: ("sn-1",),
        undo=lambda _: None,
    )
    done, _ = execute(deployment, "kill: [sn-1, writer], for: 0s")
    assert (done.hit, done.missed) == ((f"{WEST}/sn-1",), (f"{WEST}/db-1",))


@pytest.mark.parametrize(("primary", "expected"), [(EAST, (WEST, EAST)), (WEST, ())])
def test_a_failover_without_an_answer_is_not_repeated_and_hits_if_the_primary_moves(
    tmp_path, monkeypatch, primary, expected
):
    def fail_over(region):
        deployment.calls.append(("fail_over", region))
        deployment.primary = primary
        raise UnknownOutcome("no answer")

    monkeypatch.setattr(injector, "_EFFECT_TIMEOUT_S", 0)
    deployment = Deployment(tmp_path)
    deployment.fail_over = fail_over
    hit, (change,) = inject(deployment, "region-failover: secondary")
    assert hit == expected
    assert deployment.calls == [("fail_over", EAST)]
    assert (change.is_failover, change.complete_s) == (True, None)


def test_the_snapshots_of_earlier_seeds_are_not_read():
    earlier = ClusterSpec(name="earlier", created_unix_ms=1)
    own = ClusterSpec(name="own", created_unix_ms=time.time_ns() // 10**6)
    kept = {WEST: [earlier], EAST: [earlier, own]}
    deployment = SimpleNamespace(
        regions=kept, failover_snapshots=kept.get, clone_of=lambda *_: nullcontext()
    )
    (snapshot,) = read_snapshots(deployment, (), clock=lambda: 86_400)
    assert (snapshot.region, snapshot.name) == (EAST, "own")
