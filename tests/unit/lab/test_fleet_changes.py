"""Goal: experiment files name membership changes, and targets cope with more than six nodes.

Method: parse small files, and resolve target words in a topology written out by hand.
"""

import pytest

from boreal.errors import BadUsage
from lab.faults.targets import Topology, choose
from lab.running.runner import VOCABULARY
from lab.spec.experiment import Experiment, parse

_MEMBERS = {"sn-7": "a", "sn-2": "a", "sn-3": "b", "sn-4": "b", "sn-5": "c", "sn-6": "c"}
_GROWN = Topology(
    writer="db-1",
    readers=(),
    running=frozenset({*_MEMBERS, "sn-8", "db-1"}),
    zones=_MEMBERS,
    other_zones={"sn-8": "b", "sn-9": "b"},
    new_nodes=("sn-8",),
)


def _parse(*faults: str) -> Experiment:
    listed = ", ".join(f"{{at: 1s, {fault}}}" for fault in faults)
    text = (
        f"duration: 9s\nworkloads: {{ledger: }}\nfaults: [{listed}]\nexpectations: [nothing-lost]"
    )
    return parse(text, "mine.yaml", "mine", VOCABULARY)


def test_a_fault_waits_for_a_step_of_a_change() -> None:
    experiment = _parse("replace: sn-12", "while: joining, lost-disk: [new-node, sn-7]")
    replace, fault = (trigger.choices[0] for trigger in experiment.triggers)
    assert (replace.targets, replace.awaits) == (("sn-12",), "")
    assert (fault.targets, fault.awaits) == (("new-node", "sn-7"), "joining")


@pytest.mark.parametrize(
    ("faults", "message"),
    [
        (["drain: writer"], "storage node or zone"),
        (["add-node: sn-7"], "zone"),
        (["replace: sn-1, for: 2s"], "not undone"),
        (["kill: new-node"], "need a membership change"),
        (["add-node: zone", "while: copying, kill: writer"], "need a membership change"),
        (["replace: sn-1", "while: done, kill: writer"], "step of a membership change"),
        (["replace: sn-1", "while: copying, clone: cluster"], "cannot wait"),
        (["replace: sn-1", "cut-off: writer"], "network faults"),
    ],
)
def test_what_cannot_work_is_refused(faults: list[str], message: str) -> None:
    with pytest.raises(BadUsage, match=message):
        _parse(*faults)


def test_a_storage_node_is_a_present_member() -> None:
    hit = {name for seed in range(60) for name in choose(["storage-node"], _GROWN, (), seed)}
    assert hit == _MEMBERS.keys()


def test_a_zone_includes_its_other_nodes_that_run() -> None:
    assert choose(["zone-b"], _GROWN, (), 1) == ("sn-3", "sn-4", "sn-8")
    assert choose(["new-node"], _GROWN, (), 1) == ("sn-8",)
