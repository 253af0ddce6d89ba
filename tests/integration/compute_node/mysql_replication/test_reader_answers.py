"""Goal: a reader answers clients as the writer does, except where docs/differences.md says not.

Method: the writer runs a script with every kind of object, and the reader applies it. The master
user then asks both the same questions, among them every table of information_schema with schemas.
"""

import re

import pymysql

from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from compute_node.engines.mysql.server.user_settings import UserSettings
from tests.integration.compute_node.mysql_replication.servers import as_admin, replay
from tests.support.prepared_mysql import run

LATER = "on schedule every 1 day starts '2037-01-01'"
SCRIPT = f"""
    create table a (id int auto_increment key, u int unique, b text, fulltext (b), check (u > 0));
    insert a (u, b) values (1, 'red fox'), (2, 'blue fox'), (3, 'red hen'), (4, 'grey owl');
    delete from a where u = 4; update a set b = 'red red' where u = 2;
    create table c (id int auto_increment key, a int, foreign key (a) references a (id));
    alter table c auto_increment = 100; insert c (a) values (1);
    create table p (n int, m int, key (m)) partition by hash (n) partitions 2;
    insert p values (3, 1), (1, 2), (2, 3); insert t values (3), (1), (2), (1);
    delete from t where n = 1 limit 1; update t set n = n * 10;
    create table copied select * from a; create table x (n int key);
    xa start 'x'; insert x values (1); xa end 'x'; xa prepare 'x';
    analyze table a, c, p, t, copied, x;
    analyze table a update histogram on b; analyze table p update histogram on n, m;
    analyze table p drop histogram on m;
    create view v as table a; create procedure pr(x int) select x;
    create function f() returns int deterministic return 1;
    create trigger g before insert on c for each row set new.a = 1;
    create event e {LATER} do set @disable = 1; create event off {LATER} disable do do 1;
    create event remote {LATER} disable on replica do do 1;
    create event d.disable {LATER} do do 1; alter event disable rename to enable disable;
    alter event enable comment 'enable'; alter event e comment 'disable';
    create event late {LATER} disable do do 1; alter event late enable;
    create role asked_role; grant select on d.* to asked_role;
    create user asked identified by 'pw' password history 3 attribute '{{"a": 1}}';
    alter user asked identified by random password retain current password;
    grant asked_role to asked; set default role asked_role to asked;
    grant update (u) on d.a to asked; grant execute on procedure pr to asked"""
TABLES = ("a", "c", "p", "t", "copied", "v")
QUESTIONS = (
    *(f"{verb} {table}" for verb in ("table", "show create table") for table in TABLES),
    *(f"show create event {event}" for event in ("e", "off", "remote", "enable", "late")),
    *("show table status", "show index from a", "show events", "show triggers", "xa recover"),
    *("show create procedure pr", "show create function f", "select f()", "call pr(1)"),
    *("show create user asked", "show grants for asked using asked_role"),
    *(
        f"select * from mysql.{table} where user like 'asked%'"
        for table in ("user", "db", "columns_priv", "procs_priv", "default_roles")
    ),
    "select id, match (b) against ('red') from a",
    "explain select * from p where n = 1",
    *("checksum table a, c, p, t", "check table a", "select * from a for share"),
    *("lock tables a read", "unlock tables", "handler a open", "handler a read first"),
    "handler a close",
    *("create temporary table scratch table a", "alter table scratch add z int"),
    *("update scratch join a using (id) set z = a.u", "table scratch"),
    *("show engines", "show plugins", "show binary log status", "show binlog events"),
    *("show replica status", "show replicas", "show relaylog events"),
    *(
        f"select {columns} from mysql.slave_{table}_info"
        for table in ("master", "relay_log", "worker")
        for columns in ("*", "count(*)", "max(channel_name)")
    ),
    "select @@gtid_executed, @@gtid_purged",
    "call mysql.rds_show_configuration",
)
WITH_SCHEMAS = """select table_name, min(column_name) from information_schema.columns
    where table_schema = 'information_schema' and column_name like '%schema%' group by 1"""
OF_REPLICATION = """select table_name from information_schema.tables
    where table_schema = 'performance_schema' and table_name like 'replication%'"""
APPLIERS = """select thread_id, processlist_id from performance_schema.threads
    where name like 'thread/sql/replica%'"""
OWN_COLUMNS = {"update_time"}
OWN_VARIABLES = re.compile(
    r".*(dir|_path|_file|_basename|_index|port)|ssl_.*|server_(id|uuid)|socket|innodb_read_only"
    r"|event_scheduler|(replica|slave)_parallel_workers|sync_relay_log"
    r"|require_secure_transport"  # the fixtures differ in it
)
WRITES = "show global status where variable_name rlike '^Com_(insert|update|delete|create_event)$'"


def answer(session, question):
    """Only the rows of the user's tables keep their order, since the dictionary has other ids."""
    with session.cursor() as cursor:
        try:
            cursor.execute(question)
        except pymysql.DatabaseError as error:
            return error.args
        names = [column[0].lower() for column in cursor.description or ()]
        rows = [
            re.sub(r'"last-updated": "[^"]*"', "", str(sorted(row.items())))
            for values in cursor
            if (row := {x: y for x, y in zip(names, values, strict=True) if x not in OWN_COLUMNS})
        ]
    return rows if question.startswith("table") else sorted(rows)


async def test_a_reader_answers_as_the_writer_does(server, replica):
    writes = as_admin(replica, WRITES)
    await replay(SCRIPT, server, replica)
    try:
        assert as_admin(replica, WRITES) == writes
        assert as_admin(replica, "select @@read_only") == [(1,)]
        with server.connect(database="d") as writer, replica.connect(database="d") as reader:
            questions = [
                *QUESTIONS,
                *(
                    f"select * from information_schema.{table} where {column} = 'd'"
                    for table, column in run(writer, WITH_SCHEMAS)
                ),
                *(f"table performance_schema.{table}" for (table,) in run(writer, OF_REPLICATION)),
            ]
            expected = {question: answer(writer, question) for question in questions}
            assert not [each for each in expected.values() if isinstance(each, tuple)]
            assert {question: answer(reader, question) for question in questions} == expected

            variables = [set(run(each, "show global variables")) for each in (writer, reader)]
            differing = {name for name, _ in variables[0] ^ variables[1]}
            assert {name for name in differing if not OWN_VARIABLES.fullmatch(name)} == set()

            for write in ("analyze table a update histogram on b", "alter event e disable"):
                assert answer(reader, write)[0] == 1290
    finally:
        as_admin(replica, "stop replica")
        await replay("xa rollback 'x'; drop user asked, asked_role", server, replica)


async def test_the_performance_schema_lacks_the_threads_of_replication(server, replica):
    settings = UserSettings(replica.config)
    settings.take({"performance_schema": "1"})
    replica.start(settings, writer=False)
    try:
        await replay("insert t values (1)", server, replica)
        threads = as_admin(replica, APPLIERS)
        thread_ids, connection_ids = zip(*threads, strict=True)
        with replica.connect(database="performance_schema") as reader:
            for table, condition in (
                ("threads", f"thread_id in {thread_ids}"),
                ("threads", "name like 'thread/sql/replica%'"),
                ("threads", f"processlist_id = {connection_ids[0]}"),
                ("processlist", f"id + 0 in {connection_ids}"),
                ("status_by_thread", f"thread_id = {thread_ids[0]}"),
                ("events_transactions_current", f"thread_id + 0 in {thread_ids}"),
            ):
                question = f"select count(*) > 0 from {table} where {condition}"
                assert run(reader, f"{TOOL_COMMENT} {question}") == [(1,)], question
                assert run(reader, question) == [(0,)], question
            own = "select count(*) from threads where processlist_id = connection_id()"
            assert run(reader, own) == [(1,)]
    finally:
        replica.start(writer=False)
