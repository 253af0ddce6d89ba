"""Goal: `boreal verify` finds a wrong page wherever it is, and a damaged file of a stopped node.

Method: a cluster of real processes. One node is stopped and what it was given at the volume's
creation is changed under a right checksum, as no disk would: then its files are damaged.
"""

from __future__ import annotations

import re
from contextlib import closing

import psycopg
import pytest

from boreal.engines.postgres.pages.layout import PAGE_FORMAT
from boreal.types import PAGE_BYTES, parse_lsn
from compute_node.config import ADMIN
from compute_node.engines.postgres.names import DATABASE
from lab.workloads.ledger_run import LedgerRun
from storage_node.index.imported_pages import PageStore
from tests.e2e.disks import lose_disk, whole
from tests.e2e.local import LocalCluster
from tests.e2e.verifying import NODE, caught_up, verify, volume
from tests.support.storage_node.image_kit import change_page, rows_of
from tests.support.waiting import until

TEMPLATE0 = (4).to_bytes(4, "big")
"""Its oid (pg_database.dat), as the keys of imported pages have it."""


def superuser_session(cluster: LocalCluster) -> psycopg.Connection:
    address = cluster.admin_address(cluster.writer_name())
    return psycopg.connect(**address, user=ADMIN, dbname=DATABASE, autocommit=True)


def change_an_imported_page(cluster: LocalCluster) -> None:
    """Change a byte of a page, and its checksum."""
    with closing(PageStore(volume(cluster) / "pages", PAGE_FORMAT)) as store:
        # Of the database that takes no connections: nobody changes it any more.
        key = next(key for key in rows_of(store.images) if key[4:8] == TEMPLATE0)
        change_page(store.images, key, PAGE_BYTES - 100)


def create_tables(cluster: LocalCluster) -> None:
    cluster.query(
        "create table t as select i, repeat('x', 200) as x from generate_series(1, 5000) i"
    )
    cluster.query("create index on t (i)")
    cluster.query("create unlogged table u as select 1 as one")
    cluster.query("vacuum t")


@pytest.mark.long
def test_a_sound_cluster_under_load_with_odd_names_and_a_half_dropped_database(
    cluster: LocalCluster,
) -> None:
    """Names are stored as they were typed: here, in Latin-1."""
    create_tables(cluster)
    cluster.query("create database ascii template template0 encoding 'SQL_ASCII' locale 'C'")
    cluster.query("create database half")
    with cluster.connect(dbname="ascii", client_encoding="SQL_ASCII") as session:
        session.execute(b'create table "t\xe9" as select 1 as one')
        session.execute(b'create database "caf\xe9 a=b&%" template template0')
        try:
            with superuser_session(cluster) as admin:
                # As DROP DATABASE leaves it when it is interrupted.
                admin.execute("update pg_database set datconnlimit = -2 where datname = 'half'")
            with LedgerRun(cluster.dsn) as client:
                client.progress()
                code, text = verify(cluster)
        finally:
            session.execute(b'drop database "caf\xe9 a=b&%"')
            cluster.query("drop database half")
    cluster.query("drop database ascii")
    assert code == 0, text
    assert re.search(r"\b5  databases", text), text  # with postgres, rdsadmin and template1
    assert " 0  pages differ" in text
    assert re.search(r"\d+\.\d  seconds: [\d,]+ pages/s", text)
    assert re.search(r"[1-9]\d*  forks that no catalog names", text)  # template0's


@pytest.mark.long
def test_while_it_is_written_to(cluster: LocalCluster) -> None:
    with cluster.pgbench("-i", "-s", "1", "-q") as filling:
        assert filling.wait(120) == 0
    with cluster.pgbench("-c", "2", "-T", "15") as load:
        code, text = verify(cluster)
        load.terminate()
    assert code == 0, text


def test_a_running_node_is_not_checked_offline(cluster: LocalCluster) -> None:
    code, text = verify(cluster, "--offline", NODE)
    assert (code, "runs" in text) == (2, True)


@pytest.mark.long
def test_a_page_that_is_wrong_on_one_node(cluster: LocalCluster) -> None:
    cluster.boreal("kill", NODE)
    change_an_imported_page(cluster)
    assert verify(cluster, "--offline", NODE)[0] == 0  # a right checksum
    cluster.boreal("restart", NODE)
    until(lambda: caught_up(cluster), "the node that was away to catch up")
    code, text = verify(cluster)
    assert code == 1
    differing = [line for line in text.splitlines() if "differs" in line]
    assert len(differing) == 1, text
    assert differing[0].startswith(f"{NODE}: ")
    lose_disk(cluster, NODE)  # later tests need a sound copy
    whole(cluster)


@pytest.mark.long  # in short: tests/integration/compute_node/test_verify.py
def test_a_node_that_is_away_is_told(cluster: LocalCluster) -> None:
    cluster.boreal("kill", NODE)
    code, text = verify(cluster)
    cluster.boreal("restart", NODE)
    assert code == 1
    assert f"{NODE}: it was not compared to the end" in text
    assert " 0  pages differ" in text
    assert "run `boreal verify --data-dir" in " ".join(text.split())


@pytest.mark.long  # in short: tests/integration/storage_node/test_check.py
def test_damaged_files_of_a_stopped_node(cluster: LocalCluster) -> None:
    cluster.boreal("kill", NODE)
    log = max((volume(cluster) / "log").glob("?" * 24))
    at = parse_lsn(cluster.status()["volume"]["vdl"]) % (1 << 24) // 2
    with log.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)
        file.seek(at)
        file.write(bytes([byte[0] ^ 0xFF]))
    code, text = verify(cluster, "--offline", str(cluster.directory / NODE))
    with log.open("r+b") as file:
        file.seek(at)
        file.write(byte)
    assert code == 1
    assert "does not match its checksum" in text
    assert "rebuilds its copy" in text.replace("\n", " ")
    assert verify(cluster, "--offline", NODE)[0] == 0
    cluster.boreal("restart", NODE)
