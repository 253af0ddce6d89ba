"""Goal: the seed determines targets and times, and the undo journal survives the runner.

Method: the pure parts with made-up topologies; the journal in a real directory.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from boreal.errors import BadUsage
from boreal.names import ZONES
from lab.faults import bits
from lab.faults.journal import Journal, UndoAction
from lab.faults.schedule import plan
from lab.faults.targets import Topology, choose
from lab.spec.faults_spec import Action, FaultKind, Trigger

_ALL = Topology(
    writer="db-1",
    readers=("db-2", "db-3"),
    running=frozenset({"control", "endpoints", *ZONES, "db-1", "db-2", "db-3"}),
)


def _action(*targets: str) -> Action:
    return Action(kind=FaultKind.KILL, targets=targets, for_s=5)


def test_a_plan_is_in_order_and_ends_before_the_load() -> None:
    triggers = (
        Trigger(at_s=8, every_s=8, choices=(_action("writer"), _action("reader"))),
        Trigger(at_s=10, every_s=None, choices=(_action("control"),)),
    )
    scheduled = plan(triggers, duration_s=24, seed=1)
    assert [each.at_s for each in scheduled] == [8, 10, 16]
    assert scheduled == plan(triggers, duration_s=24, seed=1)
    assert len({plan(triggers, duration_s=24, seed=seed) for seed in range(10)}) > 1


@pytest.mark.parametrize(
    ("targets", "hit"),
    [
        (("writer",), {"db-1"}),
        (("zone-b", "writer"), {"sn-3", "sn-4", "db-1"}),
        (("reader", "db-2"), {"db-2", "db-3"}),
        (("control", "control"), set()),
    ],
)
def test_targets_resolve_to_processes(targets: tuple[str, ...], hit: set[str]) -> None:
    for seed in range(5):
        assert set(choose(targets, _ALL, (), seed)) == hit


def test_the_writers_zone_has_its_storage_and_all_its_running_instances() -> None:
    zones = {"db-1": "a", "db-2": "c", "db-3": "c", "db-4": "c"}
    topology = replace(_ALL, writer="db-3", instance_zones=zones)
    assert choose(("writers-zone",), topology, (), 1) == ("db-2", "db-3", "sn-5", "sn-6")
    assert choose(("writers-zone",), replace(topology, writer=None), (), 1) == ()


def test_a_zone_and_one_more_are_three_nodes() -> None:
    for seed in range(20):
        assert len(set(choose(("storage-node", "zone"), _ALL, (), seed))) == 3


def test_a_process_with_a_fault_is_excluded() -> None:
    excluded = {"sn-1", "sn-2", "sn-3", "sn-5"}
    chosen = {choose(("storage-node",), _ALL, excluded, seed) for seed in range(20)}
    assert chosen == {("sn-4",), ("sn-6",)}
    assert choose(("zone",), _ALL, excluded, 1) == ()
    assert choose(("writer", "sn-1"), _ALL, excluded, 1) == ()


def test_a_role_without_a_process_has_no_target() -> None:
    nobody = Topology(writer=None, readers=(), running=frozenset())
    for word in ("writer", "reader", "storage-node", "zone", "zone-a", "control"):
        assert choose((word,), nobody, (), 1) == ()


def test_the_journal_outlives_its_writer(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    journal = Journal(tmp_path)
    journal.add(["sn-1", "sn-2"], UndoAction.START)
    journal.add(["db-1"], UndoAction.RESUME)
    journal.close(["sn-1"])
    found = Journal(tmp_path)
    assert found.open == {"sn-2": UndoAction.START, "db-1": UndoAction.RESUME}
    found.close(found.open)
    assert list((tmp_path / "run").iterdir()) == []


def test_a_corrupt_journal_is_refused(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    (tmp_path / "run" / "experiment.journal").write_text("[]")
    with pytest.raises(BadUsage, match="boreal up"):
        Journal(tmp_path)


def test_bits_are_flipped_once_in_wal_that_is_shared(tmp_path: Path) -> None:
    first, clone = (tmp_path / f"sn-1/volumes/{name}/log/{1:08}{1:016}" for name in "ab")
    for directory in (first.parent, clone.parent):
        directory.mkdir(parents=True)
    original = b"x" * 8192 * 502
    first.write_bytes(original)
    clone.hardlink_to(first)
    bits.flip(tmp_path, "sn-1", seed=1)
    assert first.read_bytes().count(b"x") == len(original) - 500
