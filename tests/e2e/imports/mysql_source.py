"""A stock MySQL as the source of an import: its contents, a load on it, and a comparison."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from dataclasses import replace

from boreal.engines.downloads import cached_download
from boreal.installation import conda
from boreal.local.cluster import directory_of
from tests.e2e.imports.json_output import checked_json
from tests.e2e.mysql.cluster import MysqlCluster, rows
from tests.support.mysql_server import mysql_binaries
from tests.support.waiting import until

PASSWORD = "m0ver-secret'\\pw"
_PRIVILEGES = "SELECT, SHOW VIEW, TRIGGER, EVENT, PROCESS, REPLICATION SLAVE, REPLICATION CLIENT"

SHOP = (
    "create database shop",
    "use shop",
    "create user owner identified by 'owner-pw'",
    "grant all on *.* to owner with grant option",
    "create role reading",
    "grant select on `sh%`.* to reading",
    "create user app identified by 'app-pw' default role reading",
    "alter user app identified by 'next-pw' retain current password",
    "create table orders (id int auto_increment primary key, n int, note text)",
    "grant insert (n), update on orders to app",
    "create table audit (id int auto_increment primary key, n int)",
    """create definer = owner trigger audited after insert on orders for each row
        begin insert into audit (n) values (new.n); end""",
    "insert into orders (n) values (1), (2)",
    "create definer = owner view b_total as select sum(n) as total from orders",
    "create view a_double as select 2 * total as twice from b_total",
    "create definer = owner function label() returns text deterministic return 'a;b'",
    "create definer = owner view labelled as select label() as label from b_total",
    "create table ticks (id int auto_increment primary key, origin text)",
    "set sql_mode = 'PIPES_AS_CONCAT', time_zone = '+02:00'",
    """create definer = owner event tick on schedule every 1 second
        do insert into ticks (origin) values ('' || @@server_uuid)""",
    "create event never on schedule every 1 second disable do delete from orders",
    "set sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'",
    """create table `odd ``%s; é` (id int auto_increment primary key, f float, g float(12, 4),
        d double, m decimal(65, 30), b bit(64), e enum('2', '1'), s set('2', '1'), y year,
        t timestamp(6) null, day date, l text charset latin1, u varchar(9) charset utf16,
        k varchar(9) charset sjis, x blob, j json, p geometry, `ü` int invisible,
        v int as (z + 1), w int as (z + 2) stored, z int(5) zerofill)""",
    r"""insert into `odd ``%s; é`
        (id, f, g, d, m, b, e, s, y, t, day, l, u, k, x, j, p, `ü`, z) values
        (0, 1.2345678, 1234567.8912, -1.2345678901234567e-300, -1e-30, 18446744073709551615, '1',
         '1', 0, '2020-10-25 02:30:00.000001', '2021-02-31', x'81e9', '😀', x'955c',
         x'00275c0a0d1aff', '{"a": ["é\\\"", 1.5, null]}', st_geomfromtext('point(1 2)', 4326),
         7, 8),
        (1, 3.4028234e38, 0, -0.00012345678901234567, 0, 0, '2', '', 2000, 0, 0, 'NULL', '', '',
         '', 'null', null, null, 0)""",
    "insert into `odd ``%s; é` (id) values (2)",
    """create table numbers (id int primary key, f float, d double, g double(30, 12))
        with recursive n (i) as (select 1 union all select i + 1 from n where i < 999)
        select i as id, (rand(1) - 0.5) * pow(10, i % 80 - 42) as f,
            (rand(2) - 0.5) * pow(10, i % 630 - 322) as d, rand(3) * pow(10, i % 17) as g from n""",
    "create table no_key (f float)",
    "insert into no_key values (16777215), (0.1), (0.1)",
)


def binaries_of(version):
    if version == "8.4":
        return mysql_binaries()
    home = cached_download(f"mysql-{version}")
    conda.install([f"mysql-server {version}.*"], home)
    return replace(mysql_binaries(), home=home, version=version)


def url_of(source, *, lock="RELOAD"):
    """Create the account of the import. A managed server's cannot take the global lock."""
    source.run(
        r"create user if not exists mover identified by 'm0ver-secret''\\pw'",
        f"grant {_PRIVILEGES}, {lock} on *.* to mover",
    )
    return f"mysql://mover:m0ver-secret'%5Cpw@127.0.0.1:{source.port}"


def imported(fleet, name):
    return MysqlCluster(directory_of(fleet.directory, name))


def status_of(fleet, name):
    return checked_json("(mysql)", fleet.boreal("import", name, "--json"))


def await_caught_up(source, cluster):
    """Make one more change, and wait for it."""
    ((last,),) = source.run("insert into shop.orders (n) values (0)", "select last_insert_id()")
    question = f"select count(*) from shop.orders where id = {last}"
    until(lambda: cluster.query(question) == [(1,)], "the source's last change")


@contextmanager
def writing(source):
    """Changes that cannot be applied twice, or in another order, without an error."""
    stop, failures = threading.Event(), []

    def write():
        try:
            with source.connect("shop") as connection:
                while not stop.wait(0.02):
                    rows(connection, "insert into orders (n) values (1)")
                    rows(connection, "update orders set n = n + 1 where id = 1")
        except Exception as error:  # noqa: BLE001
            failures.append(error)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert not failures


def contents(connection, schema, *, without=()):
    """The checksum of each table's stored bytes, and its AUTO_INCREMENT counter."""
    with connection:
        rows(connection, "set information_schema_stats_expiry = 0")
        counters = """select table_name, ifnull(auto_increment, 1) from information_schema.tables
            where table_schema = %s and table_type = 'BASE TABLE'"""
        checksums = {
            name: rows(connection, f"checksum table {schema}.`{name.replace('`', '``')}`")[0][1]
            for name, _ in rows(connection, counters, (schema,))
        }
        assert checksums
        # A counter is right only once its table has been opened.
        found = rows(connection, counters, (schema,))
        return {name: (value, checksums[name]) for name, value in found if name not in without}
