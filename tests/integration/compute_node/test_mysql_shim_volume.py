"""A volume holds all that mysqld did, and every prefix of its WAL is a state to start from.

Method: stock mysqld under the shim, on a volume in this process. After a workload its files are
compared with the volume. New servers start from prefixes that end amid DDL and transfers.
"""

import random
import threading
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest
from pymysql.constants import ER

from boreal.engines.mysql import items
from boreal.engines.mysql.native.changes import Operation
from compute_node.engines.mysql import shim
from tests.support import mysql_workload
from tests.support.compute_node.mysql_volume import MemoryVolume, mysql_on

SMALL = {
    "max_binlog_size": "64K",
    "innodb_redo_log_capacity": "8M",
    "innodb_buffer_pool_size": "8M",
}
"""So that binlogs and redo files rotate, and pages are flushed and read again."""
ACCOUNTS = 2000


def kinds_in(record):
    if record.raw[17] != items.RMGR_MYSQL:
        return {None}
    return {kind for kind, _ in items.split(record.raw[26 if record.raw[24] == 255 else 29 :])}


def contents(server):
    """Every table's rows. CHECKSUM TABLE is not repeatable with a multi-valued index."""
    tables = server.run("SHOW FULL TABLES FROM d WHERE Table_type <> 'VIEW'")
    return {name: Counter(server.run(f"SELECT * FROM d.{name}")) for name, _ in tables}


@pytest.mark.parametrize(
    "names",
    [
        pytest.param({"partitions_and_ddl", "xa"}, id="ddl"),
        pytest.param(
            {phase.name for phase in mysql_workload.PHASES}, id="all", marks=pytest.mark.long
        ),
    ],
)
def test_the_volume_equals_the_files_after_a_workload(names):
    volume = MemoryVolume()
    with mysql_on(volume, SMALL) as server:
        server.run("CREATE DATABASE d")
        with server.connect("d") as connection:
            mysql_workload.run(connection, [p for p in mysql_workload.PHASES if p.name in names])
        expected, crashed = contents(server), volume.prefix(volume.end)
        server.shut_down()
        assert server.agent.differences() == []
    with mysql_on(crashed) as server:
        assert contents(server) == expected


@pytest.mark.long
def test_only_first_pages_are_logged_without_index_builds():
    volume = MemoryVolume()
    with mysql_on(volume, SMALL) as server:
        server.run("CREATE DATABASE d")
        with server.connect("d") as connection:
            mysql_workload.run(connection, [mysql_workload.Phase(mysql_workload.row_formats)])
        server.shut_down()
        counts = server.agent.counts()
    logged = {
        block
        for record in volume.records
        for _, _, block, operation in record.blocks
        if operation == Operation.IMAGE
    }
    assert logged == {0}
    assert counts.pages_flushed > 20 * counts.pages_logged
    assert counts.pending_redo_bytes == 0


@pytest.mark.long
def test_page_compression_stays_off_for_a_table_from_before_the_start():
    volume = MemoryVolume()
    with mysql_on(volume) as server:
        create_bank(server)
    with mysql_on(volume) as server:
        server.run("ALTER TABLE d.account COMPRESSION = 'zlib'")  # changes only the dictionary
        with pytest.raises(pymysql.DatabaseError):
            server.run("CREATE TABLE d.z (n int) COMPRESSION = 'zlib'")
        server.run("UPDATE d.account SET pad = ''")
        server.shut_down()
        assert server.agent.differences() == []


def create_bank(server):
    server.run(
        "CREATE DATABASE d",
        "CREATE TABLE d.account (id int PRIMARY KEY, n int, pad char(100))",
        "CREATE TABLE d.ledger (id int AUTO_INCREMENT PRIMARY KEY, source int, KEY (source))",
        f"SET cte_max_recursion_depth = {ACCOUNTS}",
        f"""INSERT INTO d.account WITH RECURSIVE s (i) AS (
                SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < {ACCOUNTS}
            ) SELECT i, 0, MD5(i) FROM s""",
    )


def transfer(server, seed, stop):
    """Transfer until stopped. Returns each ledger row with the WAL's end when it was confirmed."""
    rng, confirmed = random.Random(seed), []
    with server.connect("d") as connection, connection.cursor() as cursor:
        while not stop.wait(0.002):
            source, target = sorted(rng.sample(range(1, ACCOUNTS + 1), 2))
            try:
                cursor.execute("BEGIN")
                cursor.execute("UPDATE account SET n = n - 1 WHERE id = %s", (source,))
                cursor.execute("UPDATE account SET n = n + 1 WHERE id = %s", (target,))
                cursor.execute("INSERT INTO ledger (source) VALUES (%s)", (source,))
                row = cursor.lastrowid
                cursor.execute("COMMIT")
                confirmed.append((row, server.agent.volume.end))
            except pymysql.OperationalError as error:
                if error.args[0] != ER.LOCK_DEADLOCK:
                    raise
    return confirmed


def change_schema(server):
    server.run(
        "CREATE INDEX p ON account (pad)",
        "CREATE TABLE x LIKE account",
        "INSERT INTO x SELECT * FROM account WHERE id < 500",
        "RENAME TABLE x TO y",
        "ALTER TABLE account ADD c int DEFAULT 3",
        "OPTIMIZE TABLE ledger",
        "CREATE UNDO TABLESPACE u ADD DATAFILE 'u.ibu'",
        "ALTER UNDO TABLESPACE innodb_undo_001 SET INACTIVE",
        "TRUNCATE y",
        "ALTER TABLE account FORCE",
        "CREATE DATABASE e",
        "RENAME TABLE y TO e.y",
        "DROP DATABASE e",
        "FLUSH BINARY LOGS",
        "DROP INDEX p ON account",
        database="d",
    )
    server.run(f"PURGE BINARY LOGS TO '{server.run('SHOW BINARY LOGS')[-1][0]}'")


def check_prefix(volume, rows):
    with mysql_on(volume) as server:
        assert rows <= {row for (row,) in server.run("SELECT id FROM d.ledger")}
        assert server.run("SELECT SUM(n), COUNT(*) FROM d.account") == [(0, ACCOUNTS)]
        tables = server.run(
            "SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.tables "
            "WHERE table_schema IN ('d', 'e')"
        )
        checked = server.run("CHECK TABLE " + ", ".join(table for (table,) in tables))
        assert {row[3] for row in checked} == {"OK"}
        server.run("INSERT INTO d.ledger (source) VALUES (0)", "ALTER TABLE d.account FORCE")
        server.run(*(f"DROP TABLE {table}" for (table,) in tables))
        server.shut_down()
        assert server.agent.differences() == []
        assert not list(filter(shim.is_tablespace, map(str, server.data.glob("[de]/*"))))


@pytest.mark.parametrize(
    ("seed", "cuts"),
    [
        (1, 4),
        pytest.param(2, 40, marks=pytest.mark.long),
    ],
)
def test_any_prefix_of_the_wal_starts_and_has_its_commits(seed, cuts):
    volume, stop, rng = MemoryVolume(), threading.Event(), random.Random(seed)
    with mysql_on(volume, SMALL) as server, ThreadPoolExecutor() as threads:
        create_bank(server)
        first = len(volume.records)
        clients = [threads.submit(transfer, server, n, stop) for n in range(3)]
        try:
            change_schema(server)
        finally:
            stop.set()
        confirmed = [each for client in clients for each in client.result()]
    # Most records are redo and binlog, so choose by kind.
    ends = defaultdict(list)
    for record in volume.records[first:]:
        for kind in kinds_in(record):
            ends[kind].append(record.end)
    kinds = rng.sample(list(ends), len(ends))
    for number in range(cuts):
        end = rng.choice(ends[kinds[number % len(kinds)]])
        check_prefix(volume.prefix(end), {row for row, at in confirmed if at <= end})
