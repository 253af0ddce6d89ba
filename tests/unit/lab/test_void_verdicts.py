"""Goal: no expectation passes without its evidence, and its summary says what is missing.

Method: a history or a finding that passes, and the same one without one piece of evidence.
"""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from rich.console import Console

from boreal.rpc.generated.compute_pb2 import VerifySummary
from boreal.security.key_options import keys_of
from lab.checkers import scaling
from lab.deployments.deployment import damage_by_node
from lab.deployments.local import LocalDeployment
from lab.results import evidence_gaps, verdicts
from lab.results.history import END, WATCH
from lab.results.result import Fault, VerdictStatus
from lab.running import runner
from lab.running.backup_check import restore_verdict
from lab.spec.experiment import parse
from lab.spec.faults_spec import FaultKind
from lab.workloads import KINDS
from storage_node.check.node import check_node
from tests.support.lab.histories import FAILED, UNKNOWN, operation

_TIMES = range(1, 21)


def _each_second(step, **more):
    return [operation(step(n), asked_s=n, **more) for n in _TIMES]


def _end(*steps):
    return operation(END, *steps, client=0, asked_s=30)


def _fault(began_s, ended_s):
    return Fault(title="kill writer", began_s=began_s, ended_s=ended_s, hit=("db-1",))


def _experiment(workload, expectations):
    text = f"duration: 30s\nworkloads: {{w: {{kind: {workload}}}}}\nexpectations: [{expectations}]"
    return parse(text, "f", "f", runner.VOCABULARY)


def _judge(workload, expectation, history, faults=()):
    """The verdict on the first of `expectation`, for a workload `w` on two instances."""
    experiment = _experiment(workload, expectation)
    gaps = evidence_gaps.find(experiment, history, faults, instances=2)
    return verdicts.judge(experiment.expectations[:1], history, {}, gaps=gaps)[0]


def _assert_void(verdict, said):
    assert verdict.holds is VerdictStatus.VOID, verdict
    assert verdict.summary.count(said) == 1, verdict


def _assert_passed(verdict):
    assert verdict.holds is VerdictStatus.PASSED, verdict


def _with_outcome(history, outcome):
    return [replace(each, outcome=outcome) for each in history]


_INSERTS = _each_second(lambda n: ("insert", 1, n, 1, n))
_NEWEST = _each_second(lambda n: ("newest", 1, n))
_ROWS = _end(("rows", 1, [*_TIMES]))
_TOTALS = _each_second(lambda _: ("total", 100, 100))
_TRANSFER = operation(("transfer", 1, 2, 5))
_SCHEMAS = _each_second(lambda n: ("ddl", n, "schema", "t"))
_SCANS = _each_second(lambda _: ("scan", 0, 5, 5))
_EMPTY_LISTS = _each_second(lambda _: ("r", 1, None))
_VERSIONS = [
    *_each_second(lambda n: ("raise", 7, ["version"], n, n)),
    *_each_second(lambda n: ("sum", "index", "version", 7, 1, 1, n, n, None)),
]
_PASSING = {
    "nothing-lost": ("ledger", [*_INSERTS, _ROWS]),
    "no-read-goes-back": ("ledger", [*_INSERTS, *_NEWEST, _ROWS]),
    "one-writer": ("ledger", [*_INSERTS, _ROWS]),
    "sums-are-conserved": ("bank", [*_TOTALS, _TRANSFER, _end(("total", 100, 100))]),
    "consistent": ("append", [*_EMPTY_LISTS, operation(("append", 1, 5)), _end(("r", 1, [5]))]),
    "ddl-is-atomic": ("ddl", [*_SCHEMAS, _end(*(("schema", n, ["schema"]) for n in _TIMES))]),
    "scans-are-complete": ("scan", [*_SCANS, _end(("scan", 0, 5, 5))]),
    "pages-are-current": ("versions", [*_VERSIONS, _end()]),
}


@pytest.mark.parametrize("expectation", _PASSING)
def test_the_final_state_must_have_been_read(expectation):
    workload, history = _PASSING[expectation]
    _assert_passed(_judge(workload, expectation, history))
    unread = _judge(workload, expectation, history[:-1])
    _assert_void(unread, "The final state of w could not be read")


@pytest.mark.parametrize(
    ("expectation", "history", "said"),
    [
        ("nothing-lost", [*_with_outcome(_INSERTS, UNKNOWN), _end()], "No write was acknowledged"),
        ("ddl-is-atomic", [*_with_outcome(_SCHEMAS, FAILED), _end()], "No change was acknowledged"),
        ("no-read-goes-back", [*_INSERTS, _ROWS], "No read of a client"),
        ("no-read-goes-back", [_end(*(("read", n, 0) for n in _TIMES))], "No read of a client"),
        ("sums-are-conserved", [*_TOTALS, _end()], "No transfer"),
        ("sums-are-conserved", [*_TOTALS, operation(("transfer", 1, 1, 5)), _end()], "No transfer"),
        ("consistent", [*_EMPTY_LISTS, _end()], "No transaction depended"),
        ("one-writer", [*_INSERTS[:9], _end()], "Too little was checked: 9 instead of 10"),
    ],
)
def test_a_history_that_could_show_no_violation(expectation, history, said):
    _assert_void(_judge(_PASSING[expectation][0], expectation, history), said)


def test_a_violation_fails_although_evidence_is_missing():
    verdict = _judge("bank", "sums-are-conserved", [operation(("total", 99, 100))])
    assert verdict.holds is VerdictStatus.FAILED


def test_a_short_history_of_errors_shows_no_short_stall():
    _assert_passed(_judge("scan", "longest-stall: 60s", _SCANS))
    errors = _with_outcome(_SCANS, FAILED)
    _assert_void(_judge("scan", "longest-stall: 60s", errors), "No operation was acknowledged")


def test_a_workload_that_only_fails_is_not_hidden_by_another():
    history = [*_SCANS, replace(operation(outcome=FAILED), workload="other")]
    _assert_void(_judge("scan", "enough-happened: 20", history), "No operation of other")


@pytest.mark.parametrize("expectation", ["enough-happened: 5", "longest-stall: 60s"])
def test_a_client_must_be_served_after_the_last_fault(expectation):
    history = [*_SCANS, operation(asked_s=26, outcome=FAILED), _end()]
    _assert_passed(_judge("scan", expectation, history, [_fault(1, 2), _fault(5, 19)]))
    late = [_fault(1, 25), _fault(5, 19)]
    _assert_void(_judge("scan", expectation, history, late), "after the last fault")
    _assert_passed(_judge("scan", f"{expectation}, errors-end: 5s", history, late))


def test_the_runner_waits_for_that_client():
    progress = iter([5, 5, 5, 6])
    loads = type("Loads", (), {"progress": property(lambda _: next(progress))})()
    runner.await_acknowledgement(_experiment("set", "nothing-lost"), [_fault(1, 2)], loads)
    assert list(progress) == []


def test_a_watcher_must_have_been_answered():
    watched, history = "ledger, options: {watch-instances: true}", _PASSING["no-read-goes-back"][1]
    _assert_void(_judge(watched, "no-read-goes-back", history), "No instance answered a watcher")
    watch = operation(WATCH, ("newest", 1, 20), asked_s=25)
    _assert_passed(_judge(watched, "no-read-goes-back", [*history, watch]))


def test_every_instance_must_have_answered():
    everywhere, history = "scan, options: {every-instance: true}", [*_SCANS, _end()]
    _assert_void(_judge(everywhere, "scans-are-complete", history), "Only 1 of 2 instances")
    reader = replace(_SCANS[0], instance="db-2")
    _assert_passed(_judge(everywhere, "scans-are-complete", [*history, reader]))


def test_faults_that_excuse_every_session():
    _assert_passed(scaling.sessions_verdict(_SCANS, [_fault(3, 4)]))
    _assert_void(scaling.sessions_verdict(_SCANS, [_fault(0, 1)]), "Every operation ran during")


def test_a_plateau_without_a_capacity():
    capacities = {"db-1": ((0, 2), (5, None))}
    _assert_passed(scaling.oscillation_verdict(capacities, [(1, 9)]))
    _assert_void(scaling.oscillation_verdict(capacities, [(6, 9)]), "No capacity was recorded")


@pytest.mark.parametrize(
    ("first", "last", "said"), [(None, None, "start"), (None, 3, "start"), (3, None, "end")]
)
def test_an_unknown_epoch(first, last, said):
    def verdict(*epochs):
        return verdicts.failover_verdict(*({"volume": {"epoch": each}} for each in epochs))

    _assert_passed(verdict(3, 3))
    assert verdict(3, 4).holds is VerdictStatus.FAILED
    _assert_void(verdict(first, last), f"epoch at the {said}")


def test_an_instance_without_a_log():
    _assert_passed(verdicts.crashes_verdict({}, {"db-1": [], "db-2": []}))
    _assert_void(verdicts.crashes_verdict({}, {"db-1": [], "db-2": None}), "db-2 has no log")
    _assert_void(verdicts.crashes_verdict({}, {}), "Too little was checked")


def test_a_lost_disk_does_not_erase_a_crash(tmp_path, monkeypatch):
    monkeypatch.setattr(LocalDeployment, "config", SimpleNamespace(instance_names=["db-1"]))
    deployment = LocalDeployment(SimpleNamespace(data_dir=tmp_path))
    deployment.processes = SimpleNamespace(pause=str, kill=str)
    log = tmp_path / "db-1" / "logs" / "postgresql.log"
    log.parent.mkdir(parents=True)
    log.write_text("UTC::@:[1]:PANIC:  bad\n")
    deployment.inject(SimpleNamespace(action=SimpleNamespace(kind=FaultKind.LOST_DISK)), ["db-1"])
    log.parent.mkdir(parents=True)
    log.touch()
    assert verdicts.crashes_verdict({}, deployment.crashes()).evidence == (
        "db-1: UTC::@:[1]:PANIC:  bad",
    )


def test_no_page_was_compared():
    _assert_passed(verdicts.pages_verdict([], VerifySummary(pages=1, nodes=["sn-1"])))
    _assert_void(verdicts.pages_verdict([], VerifySummary(nodes=["sn-1"])), "0 on 1 nodes")
    _assert_void(verdicts.pages_verdict([], VerifySummary(pages=1)), "1 on 0 nodes")


def test_no_relation_was_checked_on_an_instance():
    _assert_void(verdicts.tables_verdict({"db-1": (2, []), "db-2": (0, [])}), "Too little")


def test_a_member_must_have_a_volume_and_a_spare_need_not(tmp_path):
    (tmp_path / "volumes").mkdir()
    (tmp_path / "lock").touch()
    console = Console(soft_wrap=True)
    with console.capture() as empty:
        check_node(tmp_path, console, keys_of(None, None, None))
    found = damage_by_node({"sn-1": "d: 10 volumes: 5 pages\n0 damages\n", "sn-7": empty.get()})
    _assert_passed(verdicts.storage_verdict(found, ["sn-1"]))
    _assert_void(verdicts.storage_verdict(found, ["sn-1", "sn-7"]), "No volume was checked on sn-7")


def test_a_restore_needs_a_workload_that_shows_its_writes():
    _assert_passed(restore_verdict([], [KINDS["bank"], KINDS["ledger"]]))
    for kinds in ((), ("bank", "scan", "script", "pgbench")):
        _assert_void(restore_verdict([], [KINDS[each] for each in kinds]), "add a `ledger`")
