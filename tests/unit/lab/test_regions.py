"""Goal: files with regions parse or are refused, faults find their regions, and reports show them.

Method: small files with one feature or mistake each, and made-up states and results.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from boreal.errors import BadUsage
from boreal.rpc.generated.regions_pb2 import GlobalCluster, GlobalClusterState, MemberState
from lab import builtin_experiments
from lab.deployments import region_roles
from lab.faults.schedule import plan
from lab.faults.targets import choose_regions
from lab.report import as_json, render
from lab.results.result import Loss, Regions, Result, RoleChange, Span
from lab.running.deployment_options import DeploymentOptions
from lab.running.runner import VOCABULARY
from lab.spec.experiment import parse
from tests.support.lab.histories import operation

_WEST, _EAST, _EUROPE = "us-west-2", "us-east-2", "eu-west-1"
_TWO = "regions: {secondaries: {us-east-2: }}"


def _parse(top=_TWO, fault="", load="ledger: ", expected="nothing-lost"):
    faults = f"[{{at: 1s, {fault}}}]" if fault else "[]"
    text = f"{top}\nduration: 9s\nworkloads: {{{load}}}\nfaults: {faults}\n"
    return parse(f"{text}expectations: [{expected}]", "mine.yaml", "mine", VOCABULARY)


def test_regions_and_settings_are_parsed():
    top = """\
cluster: {settings: {rds.global_db_rpo: 20, work_mem: 8MB}}
regions:
  primary: eu-west-1
  round-trip: 80ms
  secondaries: {us-east-2: {readers: 0}, us-west-2: }"""
    found = _parse(top, load="ledger: {region: us-east-2}", expected="recovery-point")
    assert found.regions.names == (_EUROPE, _EAST, _WEST)
    assert found.regions.secondaries == {_EAST: 0, _WEST: 1}
    assert (found.regions.round_trip_s, found.rpo_s) == (0.08, 20)
    assert (found.settings["work_mem"], found.loads[0].region) == ("8MB", _EAST)


@pytest.mark.parametrize(
    ("fault", "title", "on_regions"),
    [
        ("kill: primary", "kill primary", True),
        ("mute: us-east-2, towards: primary", "mute us-east-2 towards primary", True),
        ("switchover: secondary", "switchover to secondary", True),
        ("region-failover: us-east-2", "region-failover to us-east-2", True),
        ("kill: writer", "kill writer", False),
        (
            "kill: [replicator, reader], in: secondary",
            "kill replicator, reader in secondary",
            False,
        ),
    ],
)
def test_a_fault_names_regions_or_their_processes(fault, title, on_regions):
    (action,) = _parse(fault=fault).triggers[0].choices
    assert (str(action), action.on_regions) == (title, on_regions)


@pytest.mark.parametrize(
    ("parts", "said"),
    [
        ({"top": "regions: {primary: us-east-2}"}, "line 1: `secondaries` is missing"),
        ({"top": "regions: {secondaries: {}}"}, "1 to 5 secondaries"),
        ({"top": "regions: {secondaries: {../x: }}"}, "line 1: '../x' is no region's name"),
        ({"top": "regions: {secondaries: {us-west-2: }}"}, "us-west-2 is the primary"),
        ({"top": "cluster: {settings: {rds.global_db_rpo: 5s}}"}, "line 1: .* cannot be '5s'"),
        ({"top": "", "fault": "kill: primary"}, "line 4: this fault needs a global cluster"),
        ({"top": "", "fault": "switchover: secondary"}, "needs a global cluster"),
        ({"top": "", "fault": "kill: control, in: primary"}, "`in` needs a global cluster"),
        ({"top": "", "load": "ledger: {region: us-east-2}"}, "line 3: `region` needs a global"),
        ({"top": "", "expected": "recovery-point"}, "line 5: recovery-point needs a global"),
        ({"load": "bank: ", "expected": "recovery-point"}, "kinds ledger, set"),
        ({"load": "ledger: {region: us-east2}"}, "did you mean `us-east-2`"),
        ({"fault": "switchover: primary"}, "not a region that can be promoted"),
        ({"fault": "switchover: secondary, for: 1s"}, "is not undone"),
        ({"fault": "cut-off: writer"}, "network faults are on the links"),
        ({"fault": "kill: [primary, control]"}, "'control' is not a region"),
        ({"fault": "full-disk: primary"}, "a region can be the target of"),
        ({"fault": "kill: primary, in: secondary"}, "target is a region"),
        ({"fault": "clone: cluster"}, "cannot be combined with `regions`"),
    ],
)
def test_mistakes_are_refused(parts, said):
    with pytest.raises(BadUsage, match=said):
        _parse(**parts)


def test_the_edit_that_the_file_names_gives_twenty_switchovers():
    assert "205s gives 20" in builtin_experiments.text("region-switchover")
    assert len(plan(builtin_experiments.read("region-switchover").triggers, 205, seed=1)) == 20


@pytest.mark.parametrize(("against", "data_dir"), [("compose", None), ("local", Path("there"))])
def test_an_existing_cluster_gets_no_regions(against, data_dir):
    options = DeploymentOptions(against=against, data_dir=data_dir, context=None, endpoint=None)
    with pytest.raises(BadUsage, match="has `regions`"):
        options.check(_parse())


def test_an_existing_local_cluster_gets_no_settings(tmp_path):
    options = DeploymentOptions(against="local", data_dir=tmp_path, context=None, endpoint=None)
    with pytest.raises(BadUsage, match="has `settings`"):
        options.check(_parse("cluster: {settings: {work_mem: 8MB}}"))


def test_roles_resolve_to_regions_without_a_fault():
    def choose(*words, excluded=(), seed=1):
        return choose_regions(words, [_WEST, _EAST, _EUROPE], _EAST, excluded, seed)

    assert choose("primary") == (_EAST,)
    assert {choose("secondary", seed=seed) for seed in range(20)} == {(_WEST,), (_EUROPE,)}
    assert choose("secondary", _WEST) == (_WEST, _EUROPE)
    assert choose("primary", excluded=[_EAST]) == ()


def _view(region, primary, stage, **state):
    members = [MemberState(region=region, stage=stage, **state)]
    return GlobalClusterState(record=GlobalCluster(primary=primary), members=members)


@pytest.mark.parametrize(
    ("west", "missing"),
    [
        (_view(_WEST, _EAST, MemberState.FOLLOWING, connected=True), []),
        (_view(_WEST, _EAST, MemberState.FOLLOWING), ["recent WAL in us-west-2"]),
        (_view(_WEST, _WEST, MemberState.PRIMARY), ["us-west-2 as secondary (it is primary)"]),
        (None, ["us-west-2 as secondary (it is away)"]),
    ],
)
def test_health_needs_one_primary_that_the_others_follow(west, missing):
    views = {_EAST: _view(_EAST, _EAST, MemberState.PRIMARY), _WEST: west}
    assert region_roles.unhealthy(views, _EAST) == missing


def test_the_report_shows_roles_lag_stall_and_loss():
    regions = Regions(
        roles={_EAST: (Span(title="secondary", began_s=0, ended_s=5),)},
        lags_s={_EAST: ((0, 0.045), (3, 1.5), (5, None), (10, None))},
        changes=(RoleChange(is_failover=True, former=_WEST, new=_EAST, began_s=4, ended_s=5),),
        losses=(
            Loss(title=_WEST, began_s=2, ended_s=3, failover_s=4, commits=7, snapshot="<kept>"),
        ),
    )
    result = Result(
        name="mine",
        description="",
        seed=1,
        command="",
        began_at="",
        duration_s=10,
        operations=tuple(operation(asked_s=at_s) for at_s in (1, 2, 3, 5.5, 6)),
        faults=(),
        roles={},
        verdicts=(),
        regions=regions,
    )
    page = render(result).replace("\N{NO-BREAK SPACE}", " ")
    assert "<td>1 s</td><td>2.5 s</td><td>–</td><td>7 in 1 s</td><td>&lt;kept&gt;</td>" in page
    assert (page.count("<td>45 ms</td>"), page.count("<td>1.5 s</td></tr>")) == (6, 4)
    assert all(each in page for each in ("role secondary", "7 lost", "Lag of us-east-2"))
    assert json.loads(as_json(result))["regions"]["losses"][0]["commits"] == 7
