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
from lab.experiment import parse
from lab.faults.region_injector import RegionInjector
from lab.faults.schedule import plan
from lab.region_runner import read_snapshots
from lab.runner import VOCABULARY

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


def inject(deployment, fault):
    """The regions that the fault hit, and the role changes that it recorded."""
    text = (
        f"regions: {{secondaries: {{{EAST}: }}}}\nduration: 9s\nworkloads: {{ledger: }}\n"
        f"faults: [{{at: 1s, {fault}}}]\nexpectations: [recovery-point]"
    )
    (scheduled,) = plan(parse(text, "mine.yaml", "mine", VOCABULARY).triggers, 9, seed=1)
    injector = RegionInjector(deployment, lambda: 1.0, threading.Event(), lambda _: None)
    return injector.execute(scheduled).hit, injector.changes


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


def test_a_failover_without_an_answer_is_recorded_and_not_repeated(tmp_path):
    deployment = Deployment(tmp_path, [UnknownOutcome("no answer")])
    _, (change,) = inject(deployment, "region-failover: secondary")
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
