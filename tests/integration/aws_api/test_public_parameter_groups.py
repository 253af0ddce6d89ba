"""Goal: groups written for Aurora apply unchanged, and its parameters have its ApplyType.

Method: the handlers on an in-memory control plane. A real PostgreSQL 16 checks the values; the
groups of newer families are checked by theirs in the long tests.
"""

from __future__ import annotations

import pytest

from aws_api import engines
from aws_api.engines import no_effect
from aws_api.engines.postgres import PostgresParameters
from boreal.engines import POSTGRES, volume_engine
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from tests.support.aws_api.parameter_groups import APPLY_TYPES, PUBLIC_GROUPS, changes
from tests.support.stock_postgres import laid_out

GROUP = {"DBClusterParameterGroupName": "public"}
_REFUSED = {"binlog-do-db", "binlog-ignore-db"}  # readers need every change


class SharedPostgres(PostgresParameters):
    def _binaries(self):
        return laid_out(self.installation)


def _create_group(rds, family_name):
    """Create the group `GROUP`, and return the options of a cluster that uses it."""
    engine, family = engines.family_named(family_name)
    if engine.catalog_name == POSTGRES:
        like = ClusterSpec(engine=POSTGRES, major=family.catalog_major)
        builds = () if family.major == "16" else (family.runs.split()[1],)
        rds.context.deployment.parameters[volume_engine(like)] = SharedPostgres(None, *builds)
    rds(
        "CreateDBClusterParameterGroup",
        **GROUP,
        DBParameterGroupFamily=family_name,
        Description="x",
    )
    return {"Engine": engine.name, "EngineVersion": family.versions[-1], **GROUP}


def _described(rds, **more):
    page = rds("DescribeDBClusterParameters", **GROUP, **more)
    rest = _described(rds, **more | {"Marker": page["Marker"]}) if "Marker" in page else {}
    return {each["ParameterName"]: each for each in page["Parameters"]} | rest


def _modify(rds, values):
    for parameters in changes(values):
        rds("ModifyDBClusterParameterGroup", **GROUP, Parameters=parameters)


@pytest.mark.parametrize(
    "section",
    [
        pytest.param(each, marks=[pytest.mark.long] * ("sql17" in each or "sql18" in each))
        for each in PUBLIC_GROUPS
    ],
)
def test_a_public_group_applies_unchanged(rds, section):
    values = PUBLIC_GROUPS[section]
    options = _create_group(rds, section.split()[0])
    _modify(rds, values)
    rds.create("app", **options)
    shown = _described(rds, Source="user")
    assert {name: each["ParameterValue"] for name, each in shown.items()} == values
    for name, value in values.items():
        if no_effect.reaches_server(name):
            assert rds.control.settings["app"][no_effect.setting_name(name)] == value
        else:
            assert "changes nothing" in shown[name]["Description"]


@pytest.mark.parametrize("family", APPLY_TYPES)
def test_every_parameter_of_aurora_is_modifiable_and_has_its_apply_type(rds, family):
    _create_group(rds, family)
    ours = {name: x["ApplyType"] for name, x in _described(rds).items() if x["IsModifiable"]}
    auroras = {name: kind for name, kind in APPLY_TYPES[family].items() if name not in _REFUSED}
    assert {name: kind for name, kind in auroras.items() if ours.get(name) != kind} == {}


def test_a_library_that_only_aurora_has_is_reported_and_an_unknown_one_refused(rds):
    _create_group(rds, "aurora-postgresql16")
    _modify(rds, {"shared_preload_libraries": "auto_explain,apg_plan_mgmt"})
    assert (
        "nothing here: apg_plan_mgmt." in _described(rds)["shared_preload_libraries"]["Description"]
    )
    (given,) = changes({"shared_preload_libraries": "timescaledb"})
    assert (
        "no library"
        in rds.refusal("ModifyDBClusterParameterGroup", **GROUP, Parameters=given).message
    )


def test_two_changes_cannot_together_lock_out_all_clients(rds):
    _create_group(rds, "aurora-postgresql16")
    _modify(rds, {"ssl_min_protocol_version": "TLSv1.3"})
    (given,) = changes({"ssl_max_protocol_version": "TLSv1.2"})
    assert (
        "no client"
        in rds.refusal("ModifyDBClusterParameterGroup", **GROUP, Parameters=given).message
    )
