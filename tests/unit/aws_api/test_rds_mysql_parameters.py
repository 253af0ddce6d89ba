"""Goal: groups written for Aurora MySQL apply, and each of AWS's parameters has a known outcome.

Method: the RDS handlers on an in-memory catalog. Other tests compare the settings with a server.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from aws_api.engines import no_effect
from aws_api.wire.errors import AwsError
from boreal.engines import MYSQL
from boreal.engines.mysql.settings import admit, parse, reason_for
from tests.unit.aws_api.test_rds_mysql import NATIVE, V3, group

_FAMILY = "aurora-mysql8.0"
_GROUPS = {
    # terraform-aws-modules/terraform-aws-rds-aurora, examples/mysql
    "module": """connect_timeout=120 innodb_lock_wait_timeout=300 log_output=FILE general_log=0
        max_allowed_packet=67108864 aurora_parallel_query=OFF binlog_format=ROW tls_version=TLSv1.2
        log_bin_trust_function_creators=1 require_secure_transport=ON long_query_time=5
        max_connections=2000 slow_query_log=1""",
    # fujitamasashi255/ReadableCodeInfra, envs/prod/db
    "unicode": """character_set_connection=utf8mb4 character_set_filesystem=utf8mb4 general_log=1
        character_set_results=utf8mb4 character_set_server=utf8mb4 collation_server=utf8mb4_bin
        slow_query_log=1 long_query_time=1.0 log_output=FILE""",
    # Young-ook/terraform-aws-aurora, examples/blueprint
    "blueprint": "character_set_server=utf8 character_set_client=utf8 autocommit=0",
    # mattermost/mattermost-cloud-monitoring, aws/subnet-and-networking-4az
    "audited": """server_audit_logging=1 server_audit_logs_upload=1 server_audit_excl_users=rdsadmin
        server_audit_events=CONNECT,QUERY_DCL log_output=TABLE""",
    "mixed": "binlog_format=MIXED",
    "hyphens": """gtid-mode=OFF sysdate-is-now=1 performance-schema-instrument=wait/%=ON
        skip-character-set-client-handshake=1 key_buffer_size={DBInstanceClassMemory/64}""",
}


def _values(text):
    return dict(each.split("=", 1) for each in text.split())


@pytest.mark.parametrize("name", _GROUPS)
def test_a_group_written_for_aurora_applies_unchanged(rds, name):
    values = _values(_GROUPS[name])
    named = group(rds, name, _FAMILY, **values)
    rds.create("app", Engine="aurora-mysql", EngineVersion=V3, **named)
    shown = rds("DescribeDBClusterParameters", **named, Source="user")["Parameters"]
    assert {each["ParameterName"]: each["ParameterValue"] for each in shown} == values
    applied = (f"{x}={values[x]}" for x in values if x not in no_effect.PARAMETERS[MYSQL])
    assert rds.control.settings["app"] == NATIVE | parse(applied)
    admit(rds.control.settings["app"])


def test_each_parameter_of_aws_is_applied_or_has_no_effect_or_is_refused_with_a_reason(rds):
    lines = Path(__file__).with_name("aurora_mysql_parameters.txt").read_text().splitlines()
    names = {name for line in lines if not line.startswith("#") for name in line.split()}
    listed, page = [], {"Marker": ""}
    while "Marker" in page:
        asked = {"DBParameterGroupFamily": _FAMILY, "Marker": page["Marker"]}
        page = rds("DescribeEngineDefaultClusterParameters", **asked)["EngineDefaults"]
        listed += page["Parameters"]
    described = {each["ParameterName"]: each["Description"] for each in listed}
    assert len(described) == len(listed)
    for name in names & described.keys():
        assert ("changes nothing" in described[name]) != no_effect.reaches_server(name)
    refused = names - described.keys()
    assert refused == {"binlog-do-db", "binlog-ignore-db"}
    named = group(rds, "refused", _FAMILY)
    for name in refused:
        given = [{"ParameterName": name, "ParameterValue": "1"}]
        message = rds.refusal("ModifyDBClusterParameterGroup", **named, Parameters=given).message
        assert reason_for(name) in message


@pytest.mark.parametrize(
    ("chosen", "reason"),
    [
        ("log_output=SYSLOG", "FILE,TABLE,NONE"),
        ("completion_type=RELEASE", "must only commit"),
        ("default_storage_engine=MyISAM", "InnoDB tables only"),
        ("tls_version=0", "TLSv1.2,TLSv1.3"),
        ("key_buffer_size=much", "an integer"),
    ],
)
def test_a_value_that_cannot_hold_is_refused(rds, chosen, reason):
    with pytest.raises(AwsError, match=reason):
        group(rds, "bad", _FAMILY, **_values(chosen))
