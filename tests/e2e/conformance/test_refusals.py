"""A cluster refuses what Aurora refuses, and with boreal.like_aurora=0 only logs that.

tests/integration/compute_node/test_aurora_refusals.py has the variants, on single servers.
"""

from contextlib import closing

import psycopg
import pytest
from psycopg.pq import DiagnosticField

from boreal.engines.differences.postgres_refusals import OFFERED_EXTENSIONS, REFUSALS
from tests.support.log_files import downloaded
from tests.support.waiting import until


@pytest.mark.parametrize("refusal", REFUSALS, ids=lambda each: each.rule)
@pytest.mark.conforms
def test_an_example_of_the_table_fails_with_its_sqlstate(aurora, refusal):
    *before, refused = refusal.example.split("; ")
    with closing(aurora.connect(reader=refusal.on_reader)) as session:
        for statement in before:
            session.execute(statement)
        with pytest.raises(psycopg.Error) as raised:
            session.execute(refused)
    assert raised.value.sqlstate == refusal.code


@pytest.mark.conforms
def test_a_change_stream_is_told_the_parameter_that_it_needs(aurora):
    with aurora.connect(replication="database") as stream:
        refused = stream.pgconn.exec_(b"CREATE_REPLICATION_SLOT mine TEMPORARY LOGICAL pgoutput")
    assert refused.error_field(DiagnosticField.SQLSTATE) == b"55000"
    assert b"rds.logical_replication" in refused.error_field(DiagnosticField.MESSAGE_HINT)


def test_a_change_stream_cannot_connect_to_a_reader(aurora):
    with pytest.raises(psycopg.OperationalError, match="cannot be used while in recovery"):
        aurora.connect(reader=True, replication="database")


@pytest.mark.parametrize("reader", [False, True])
@pytest.mark.conforms
def test_no_replication_of_boreals_own_is_listed(aurora, reader):
    for view in ("pg_stat_replication", "pg_replication_slots"):
        assert aurora.query(f"select * from {view}", reader=reader) == []


@pytest.mark.conforms
def test_rds_extensions_lists_only_what_aurora_offers(aurora):
    ((listed,),) = aurora.query("show rds.extensions")
    assert {"hstore"} < set(listed.split(", ")) <= set(OFFERED_EXTENSIONS)


def test_with_the_opt_out_the_servers_log_names_what_aurora_would_refuse(plain):
    plain.query("select pg_last_xact_replay_timestamp()")
    until(
        lambda: (
            "Aurora would refuse this (wal-function)" in downloaded(plain.rds, f"{plain.name}-1")
        ),
        "the line in the log",
    )
