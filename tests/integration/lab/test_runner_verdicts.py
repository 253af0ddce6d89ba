"""Goal: roles, health and verdicts follow from the cluster's status.

Method: made-up output of `boreal status --json`.
"""

from __future__ import annotations

from typing import Any

from lab.deployments.roles import roles, spans, topology_of, unhealthy
from lab.results import verdicts
from lab.results.result import Fault, Span, VerdictStatus
from lab.spec.experiment import ExpectationSpec


def _status(**changes: dict[str, Any]) -> dict[str, Any]:
    """A whole cluster of two instances and two nodes, but for what changes in some process."""

    def process(name: str, **more: Any) -> dict[str, Any]:
        return {"name": name, "process": "running", **more, **changes.get(name, {})}

    node = {"zone": "eu-west-1b", "alive": True, "lag_bytes": 0, "failure": None}
    return {
        "control": process("control"),
        "endpoints": process("endpoints"),
        "volume": {"epoch": 7},
        "storage": [process("sn_1", **node), process("sn_2", **node)],
        "compute": [
            process("db_1", role="writer", takes_clients=True, epoch=7),
            process("db_2", role="reader", takes_clients=True, epoch=7),
        ],
    }


def test_roles_are_as_clients_see_them() -> None:
    assert roles(_status()) == {"db_1": "writer", "db_2": "reader"}
    assert roles(_status(db_1={"epoch": 6}))["db_1"] == "away"  # it was deposed
    assert roles(_status(db_2={"takes_clients": False}))["db_2"] == "away"
    assert topology_of(_status(db_1={"takes_clients": None})).writer is None
    assert topology_of(_status()).zones == {"sn_1": "a", "sn_2": "a"}


def test_a_cluster_is_healthy_when_no_process_is_missing() -> None:
    assert unhealthy(_status()) == ""
    assert unhealthy(_status(db_1={"role": None, "takes_clients": None})) == "a writer, db_1"
    assert unhealthy(_status(control={"process": "paused"})) == "control"
    for change in ({"process": "dead"}, {"alive": None}, {"lag_bytes": 1 << 30}, {"failure": "x"}):
        assert unhealthy(_status(sn_2=change)) == "sn_2"


def test_roles_follow_each_other_without_a_gap() -> None:
    looks = [(1.0, {"db-1": "writer"}), (2.0, {"db-1": "writer"}), (3.0, {"db-1": "away"})]
    assert spans(looks, 5.0) == {
        "db-1": (
            Span(title="writer", began_s=1, ended_s=3),
            Span(title="away", began_s=3, ended_s=5),
        )
    }


def test_a_fault_without_a_target_makes_a_run_void() -> None:
    def fault(*hit: str) -> Fault:
        return Fault(title="kill writer", began_s=1, ended_s=2, hit=hit)

    assert verdicts.faults_verdict([]) == {}
    assert verdicts.faults_verdict([fault("db-1")])["faults-hit"].holds is VerdictStatus.PASSED
    assert (
        verdicts.faults_verdict([fault("db-1"), fault()])["faults-hit"].holds is VerdictStatus.VOID
    )


def test_a_run_in_which_nothing_happened_is_void() -> None:
    judged = verdicts.judge([ExpectationSpec(name="nothing-lost", bound=None)], [], {})
    assert {each.expectation: each.holds for each in judged} == {
        "nothing-lost": VerdictStatus.VOID,
        "enough-happened": VerdictStatus.VOID,
    }
