"""Goal: changes of parameter groups that AWS refuses are refused, and change nothing.

Method: the RDS handlers on an in-memory catalog, with both kinds of group and both calls.
"""

from __future__ import annotations

import pytest

from aws_api.rds.context import RdsContext
from aws_api.wire.errors import AwsError
from boreal.engines.mysql.parameters import PARAMETERS
from boreal.model.instance_settings import is_cluster_level

_FLAGS = [x.name for x in PARAMETERS.values() if x.kind == "boolean" and not x.is_static]
_FLAGS = [name for name in _FLAGS if not is_cluster_level(name)]
_STATIC = {"ParameterName": "skip_show_database", "ParameterValue": "1"}
_IMMEDIATE, _AT_REBOOT = {"ApplyMethod": "immediate"}, {"ApplyMethod": "pending-reboot"}
both_calls = pytest.mark.parametrize("verb", ["Modify", "Reset"])


@pytest.fixture(params=["DBClusterParameterGroup", "DBParameterGroup"])
def change(request, rds):
    """Modifies or resets parameters of a group, and returns the refusal's code or None."""
    noun = request.param
    family = {"DBParameterGroupFamily": "aurora-mysql8.0"}
    rds(f"Create{noun}", **{f"{noun}Name": "mine"}, **family, Description="x")

    def run(verb, *given, name="mine"):
        try:
            rds(f"{verb}{noun}", **{f"{noun}Name": name}, Parameters=list(given))
        except AwsError as error:
            return error.code
        return None

    return run


@both_calls
def test_a_static_parameter_waits_for_a_reboot(change, verb):
    assert change("Modify", _STATIC | _AT_REBOOT) is None
    assert change(verb, _STATIC | _IMMEDIATE) == "InvalidParameterCombination"
    assert change(verb, _STATIC | _AT_REBOOT) is None
    assert change(verb, {"ParameterName": "autocommit", "ParameterValue": "0"} | _IMMEDIATE) is None


@both_calls
def test_a_change_has_at_most_twenty_parameters(change, verb):
    given = [{"ParameterName": name, "ParameterValue": "1"} | _AT_REBOOT for name in _FLAGS]
    assert change(verb, *given[:21]) == "InvalidParameterValue"
    assert change(verb, *given[:20]) is None


@both_calls
def test_a_default_group_cannot_be_changed(change, verb):
    given = _STATIC | _AT_REBOOT
    assert change(verb, given, name="default.aurora-mysql8.0") == "InvalidParameterValue"
    assert change(verb, given, name="default.none") == "DBParameterGroupNotFoundFault"


def test_a_reset_is_refused_whatever_method_the_parameter_was_set_with(change, monkeypatch):
    with monkeypatch.context() as opted_out:
        opted_out.setattr(RdsContext, "like_aurora", lambda *_: False)
        assert change("Modify", _STATIC | _IMMEDIATE) is None
    assert change("Reset", _STATIC | _IMMEDIATE) == "InvalidParameterCombination"
    assert change("Reset", _STATIC | _AT_REBOOT) is None
