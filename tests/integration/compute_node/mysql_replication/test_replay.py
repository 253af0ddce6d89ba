"""Goal: a reader's applier gives the writer's result, or stops before the statement.

Method: two real servers with Boreal's plugin, and the reader's replication loop. A stock replica
fails, or silently gives another result, in most of these cases.
"""

from __future__ import annotations

import pytest

from boreal.engines.mysql.parameters import MYSQL_SQL_MODE
from boreal.errors import Moved
from tests.integration.compute_node.mysql_replication.servers import as_admin, replay, with_global
from tests.support.prepared_mysql import run
from tests.support.waiting import until_async

ROWS = "select * from d.x order by 1"
NAMES = "create table x (name text, n int); insert into x values ('about ann', 1), ('bob', 2)"
DAYS = """create table x (n int key, at timestamp default '2026-03-01 20:00',
    d date as (date(at)) stored)"""
THIRDS = "create table x (n int, third char(40) as (n / 3) stored)"
SECRETS = "create table x (n int, secret blob as (aes_encrypt(n, 'key')) stored)"
TIMES = "create table x (at time(1), whole time as (at) stored)"
TRUNCATING = "set sql_mode = 'TIME_TRUNCATE_FRACTIONAL'; create {}; set sql_mode = default"
DATES = "create table x (a text, d date as (a) stored)"
LENIENT = "set sql_mode = 'ALLOW_INVALID_DATES'; create {}; set sql_mode = default"
TRIGGER = "create trigger g before insert on {} for each row begin {}| end"
EAST = "set time_zone = '+09:00'"
IN_THE_EAST = f"{EAST}| {{}}| set time_zone = default"
OFFSETS = "create table x (a char(25) default '2026-03-01 20:00:00+02:00', at time as (a) stored)"
WEEKDAYS = "create table x (d date, day text as (date_format(d, '%W')) stored)"
GERMAN_SAVEPOINT = "set lc_time_names = 'de_DE'; savepoint s; set lc_time_names = default"
WEEK = "w int as (extract(week from d)) stored"
IMPORT = """create table if not exists mysql.boreal_import_source (n int);
    drop table if exists mysql.boreal_import_source"""
WIDE = ", ".join(f"c{number} varchar(10)" for number in range(221))

REPLAYED = {
    "no rows to number": "create table x (n int); alter table x add id serial; insert x values ()",
    "numbered already": f"{NAMES}; alter table x modify n bigint auto_increment key",
    "now": f"{NAMES}; set time_zone = '+09:00'; alter table x add t datetime(6) default now(6)",
    "not strict": f"set innodb_strict_mode = 0; create table x ({WIDE})",
    "a foreign key to any key": """set restrict_fk_on_non_standard_key = 0;
        alter table t add key (n); create table x (n int, foreign key (n) references t (n))""",
    "division": f"""{NAMES}; set div_precision_increment = 12;
        alter table x add third char(40) as (n / 3) stored""",
    "a client's comment": f"""{NAMES}; /* boreal: div_precision_increment=12 */
        alter table x add third char(40) as (n / 3) stored""",
    "a rebuild with another cipher": f"""{SECRETS}; insert x (n) values (1);
        set block_encryption_mode = 'aes-256-ecb'; alter table x modify n bigint;
        set block_encryption_mode = default; insert x (n) values (2)""",
    "settings that nothing stored uses": """create table x (n int key, third char(40) as (n / 3));
        create trigger g after insert on t for each row insert x (n) values (new.n);
        set div_precision_increment = 12, block_encryption_mode = 'aes-256-ecb';
        insert t values (1), (2); delete from x where n = 9; explain delete from x;
        begin; insert t values (3); rollback; lock tables t write; insert t values (4);
        unlock tables; xa start 'a'; insert t values (5); xa end 'a'; xa prepare 'a'; xa commit 'a';
        create function f() returns int deterministic return 6; insert t values (f());
        alter table x drop third""",
    "several locales": f"""{WEEKDAYS};
        begin; set lc_time_names = 'de_DE'; insert x (d) values ('2026-03-01');
        set lc_time_names = default; insert x (d) values ('2026-03-02'); commit""",
    "a savepoint's locale before the first write": f"""{WEEKDAYS}; begin;
        {GERMAN_SAVEPOINT}; insert x (d) values ('2026-03-01'); commit""",
    "a savepoint's locale between writes": f"""{WEEKDAYS}; begin; insert t values (1);
        {GERMAN_SAVEPOINT}; insert x (d) values ('2026-03-01'); commit""",
    "several SQL modes": """create table x (at time(1), whole time as (at) stored);
        begin; insert t values (1); set sql_mode = 'TIME_TRUNCATE_FRACTIONAL';
        insert x (at) values (0.9); commit""",
    "own_mode of a procedure": f"""{TIMES};
        {TRUNCATING.format("procedure p() insert x (at) values (0.9)")}; call p();
        begin; insert x (at) values (1.9); call p(); insert x (at) values (2.9); commit""",
    "own_mode of triggers on the table": f"""{TIMES};
        {TRUNCATING.format("trigger g before insert on x for each row insert t values (1)")};
        {TRUNCATING.format("trigger h after insert on x for each row insert t values (2)")};
        insert x (at) values (0.9), (1.9); begin; insert x (at) values (2.9), (3.9); commit""",
    "own_mode at a savepoint of a trigger": f"""{TIMES};
        {TRUNCATING.format("trigger g before insert on x for each row savepoint s")};
        insert x (at) values (0.9), (1.9); begin; insert x (at) values (2.9), (3.9); commit""",
    "own_mode at a rollback in a function": f"""{TIMES}; set sql_mode = 'TIME_TRUNCATE_FRACTIONAL';
        create function f() returns int deterministic begin
            savepoint s| insert x () values ()| rollback to s| return 1| end;
        set sql_mode = default; begin; insert t values (2), (f()); insert x (at) values (0.9);
        set sql_mode = 'TIME_TRUNCATE_FRACTIONAL'; savepoint s;
        insert x (at) values (1.9); commit""",
    "own_mode of a trigger that writes before an invalid date": f"""{DATES};
        create trigger g before insert on x for each row insert t values (1);
        set sql_mode = ''; insert x (a) values ('2026-02-00')""",
    "own_mode of a procedure with an invalid date": f"""{DATES};
        {LENIENT.format("procedure p() insert x (a) values ('2026-02-31')")};
        call p(); begin; insert t values (1); call p(); commit""",
    "own_mode where nothing is generated from dates": f"""create table x (n int, at datetime,
            small tinyint as (n) stored, short char(2) as (n) stored, q int as (n div 0) stored,
            live bool as (at is null) stored);
        {LENIENT.format("trigger g after insert on t for each row insert x set n = 999, at = 0")};
        insert t values (1)""",
    "a nested SET that only later statements depend on": f"""{DAYS}; create table y (n int);
        {TRIGGER.format("t", IN_THE_EAST.format("insert y values (1)"))}; insert t values (1), (2);
        begin; insert x (n) values (1); insert t values (3); insert x (n) values (2); commit""",
    "a nested SET of something else": f"""{DAYS};
        {TRIGGER.format("x", "set @n = 1, default_week_format = 1")};
        insert x (n) values (1), (2)""",
    "a nested SET in a procedure": f"""{DAYS}; create procedure p() begin
        insert x (n) values (1)| {IN_THE_EAST.format("insert x (n) values (2)")}| end;
        begin; call p(); insert x (n) values (3); commit""",
    "weeks": f"""create table x (d date); insert x values ('2026-01-01');
        set default_week_format = 1; alter table x add {WEEK}""",
    "the end of an import": f"{THIRDS}; {IMPORT}",
    "a time zone used late": f"""{DAYS}; set time_zone = '+09:00';
        begin; insert t values (1); insert x (n) values (1); commit""",
    "several time zones": f"""{DAYS}; begin; insert x (n) values (1); savepoint s;
        set time_zone = '+09:00'; insert x (n) values (2); rollback to s; insert x (n) values (3);
        set time_zone = '+00:00'; insert x (n) values (4); commit""",
    "a hint in XA": f"""{DAYS}; xa start 'a'; insert t values (1);
        insert /*+ set_var(time_zone = '+09:00') */ x (n) values (1);
        xa end 'a'; xa prepare 'a'; xa commit 'a'""",
    "stored programs": f"""{DAYS}; create view v as table t;
        create trigger g after insert on t for each row insert x (n) values (new.n);
        create procedure p() insert t values (3), (4), (5); set time_zone = '+09:00';
        begin; insert v values (1), (2); set time_zone = '-01:00'; call p(); commit""",
    "prepared, through a view": f"""{DAYS}; create view v as table t; set time_zone = '+09:00';
        prepare s from 'insert v values (1)'; begin; execute s; insert x (n) values (1); commit""",
    "an invisible key": f"""set sql_generate_invisible_primary_key = 1; {NAMES};
        delete from x where n = 1""",
    "other objects": f"""{NAMES}; create view v as select 1; alter view v as select 2;
        create trigger g before insert on x for each row set new.n = rand() * 99;
        create event e on schedule every 1 day do do 1; alter event e disable;
        create user u; create role r; grant r to u; set default role all to u;
        set password for u = 'p'; drop user u, r; flush privileges; analyze table x;
        create table y select * from x; rename table y to z; insert x values ('cy', 0)""",
}


@pytest.fixture(autouse=True)
def _strict_writer(server):
    """The cases leave a strict mode for a lenient one. The reader keeps the empty default."""
    with with_global(server, "sql_mode", MYSQL_SQL_MODE):
        yield


@pytest.mark.parametrize("case", REPLAYED)
async def test_it_has_the_writers_result(case, server, replica):
    await replay(REPLAYED[case], server, replica)
    for question in (ROWS, "show create table d.x"):
        assert as_admin(replica, question) == as_admin(server, question)


@pytest.mark.parametrize(
    "build", ["{}", "prepare s from '{}'; execute s", "create procedure p() {}; call p()"]
)
async def test_a_full_text_index_has_the_writers_stopwords(build, server, replica):
    index = build.format("alter table x add fulltext (name)")
    await replay(f"{NAMES}; set innodb_ft_enable_stopword = 0; {index}", server, replica)
    assert as_admin(replica, "select n from d.x where match (name) against ('about')") == [(1,)]


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("alter table x add id int /*!80000 auto_increment */ key", "on `d`.`x` numbers"),
        ("alter table x add a int comment '表', add id serial comment ''", "numbers"),
        ("update x set n = 0; alter table x change n id serial", "numbers"),
        ("use mysql; alter table d.x add id int default (connection_id())", "CONNECTION_ID"),
        (
            """create table s (value varchar(9)); set innodb_ft_user_stopword_table = 'd/s';
            alter table x add id int, add fulltext (name)""",
            "stopword",
        ),
    ],
)
async def test_it_stops_before_what_may_differ(script, reason, server, replica):
    """In Shift JIS, the second byte of 表 is a backslash."""
    with pytest.raises(Moved, match=reason):
        await replay(f"{NAMES}; {script}; insert d.t values (1)", server, replica, "sjis")
    state = "select service_state from performance_schema.replication_applier_status"
    await until_async(lambda: as_admin(replica, state) == [("OFF",)], "the applier to stop")
    assert as_admin(replica, "show columns from d.x like 'id'") == []
    assert as_admin(replica, "table d.t") == []


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        (f"{THIRDS}; set div_precision_increment = 12; insert x (n) values (1)", "`x` .* div_"),
        (f"set div_precision_increment = 12; {THIRDS} select 1 as n", "unknown settings"),
        (f"{SECRETS}; set block_encryption_mode = 'aes-256-ecb'; insert x () values ()", "block_"),
        (
            """set div_precision_increment = 0; insert t values (1);
            alter table t add key ((n / 3)); insert t values (2)""",
            "`t` .* div_",
        ),
        (
            """create table `é*/` (d date, day char(20) as (dayname(d)), key (d, day));
            set lc_time_names = 'de_DE'; insert `é*/` (d) values ('2026-03-01')""",
            "lc_time_names",
        ),
        pytest.param(
            """create table x (d date, month text as (monthname(d)));
            set lc_time_names = 'de_DE'; insert x (d) values ('2026-03-01')""",
            "lc_time_names",
            id="a locale that the table cache would keep",
        ),
        (f"create table x (d date, {WEEK}); set default_week_format = 1; delete from x", "week"),
        (f"{DAYS}; {IMPORT}", "ends an import"),
        pytest.param(f"{OFFSETS}; {IMPORT}", "ends an import", id="an offset in an import"),
        pytest.param(
            f"""{OFFSETS}; {TRIGGER.format("x", IN_THE_EAST.format("insert t values (1)"))};
            insert x () values ()""",
            "`x` .* time_zone",
            id="an offset under a nested SET",
        ),
        pytest.param(
            f"""{DAYS}; {TRIGGER.format("x", IN_THE_EAST.format("insert t values (1)"))};
            create view v as table x; insert v (n) select 1""",
            "`x` .* time_zone",
            id="a nested SET behind a view",
        ),
        pytest.param(
            f"""create function f() returns int no sql begin {EAST}| return 1| end;
            {DAYS} select f() as n""",
            "unknown settings",
            id="a nested SET while a new table is filled",
        ),
        pytest.param(
            f"""{TIMES};
            {TRUNCATING.format("trigger g after insert on t for each row insert x set at = 0.9")};
            insert t values (1)""",
            "`x` .* sql_mode",
            id="own_mode of a trigger",
        ),
        pytest.param(
            f"""{THIRDS}; set div_precision_increment = 12; lock tables x write;
            set div_precision_increment = default; insert x (n) values (1)""",
            "`x` .* div_",
            id="opened by a lock",
        ),
    ],
)
async def test_it_stops_if_generated_values_may_differ(script, reason, server, replica):
    with pytest.raises(Moved, match=reason):
        await replay(script, server, replica)


@pytest.mark.parametrize(
    ("columns", "value"),
    [
        ("a datetime, v date as (date(a)) stored", "'2026-02-00'"),
        ("a text, v date as (a) stored", "'2026-02-31'"),
        ("a text, v int as (month(a)), key (v)", "'2026-02-31'"),
        ("a text, é date default '2026-01-01', v int as (a > é) stored", "'2026-02-00'"),
    ],
)
async def test_it_stops_at_dates_in_a_triggers_own_mode(columns, value, server, replica):
    trigger = LENIENT.format(f"trigger g after insert on t for each row insert x set a = {value}")
    with pytest.raises(Moved, match=r"`x` .* sql_mode"):
        await replay(f"create table x ({columns}); {trigger}; insert t values (1)", server, replica)


@pytest.mark.parametrize(
    ("fired_by", "body"),
    [
        ("x", IN_THE_EAST.format("insert t values (1)")),
        ("x", "set @n = 1, @@session.`TIME_ZONE` := '+09:00'"),
        ("x", "call p()"),
        ("x", f"savepoint s| {EAST}| rollback to s"),
        ("t", f"{EAST}| insert x (n) values (1)"),
    ],
)
async def test_it_stops_at_a_nested_set_of_the_time_zone(fired_by, body, server, replica):
    script = f"""{DAYS}; create procedure p() {EAST}; {TRIGGER.format(fired_by, body)};
        begin; insert {fired_by} (n) values (1); commit"""
    with pytest.raises(Moved, match=r"`x` .* time_zone"):
        await replay(script, server, replica)


@pytest.mark.parametrize(
    ("setting", "value", "expression"),
    [
        ("lc_time_names", "de_DE", "date_format(n, '%W')"),
        ("block_encryption_mode", "'aes-256-ecb'", "aes_encrypt(n, 'key')"),
        ("default_week_format", "1", "extract(week from n)"),
    ],
)
async def test_it_stops_at_a_nested_set_in_a_function(setting, value, expression, server, replica):
    script = f"""create table x (n int, v blob as ({expression}) stored);
        create function f() returns int no sql begin set {setting} = {value}| return 20260101| end;
        insert x (n) values (20260101), (f())"""
    with pytest.raises(Moved, match=f"`x` .* {setting}"):
        await replay(script, server, replica)


async def test_it_stops_at_a_nested_set_after_too_many_tables(server, replica):
    tables = ";".join(f"create table y{n} (n int)" for n in range(32))
    changes = "|".join(f"delete from y{n}" for n in range(32))
    trigger = TRIGGER.format("t", f"{changes}| {EAST}")
    with pytest.raises(Moved, match="too many tables"):
        await replay(f"{tables}; {trigger}; insert t values (1)", server, replica)


OPENERS = {
    "select": "set div_precision_increment = 12; table d.x",
    "locale": "set lc_time_names = 'de_DE'; show create table d.x",
    "hint": "select /*+ SET_VAR(DIV_PRECISION_INCREMENT = 12) */ * from d.x",
    "prepare": "set div_precision_increment = 12; prepare s from 'table d.x'",
    "handler": """set div_precision_increment = 12; handler d.x open;
        prepare s from 'table d.x'; begin; table d.t""",
    "lock": "set lc_time_names = 'de_DE'; lock tables d.x read; set lc_time_names = default",
}


@pytest.mark.parametrize(
    ("role", "opener"), [*(("writer", each) for each in OPENERS), ("reader", "select")]
)
async def test_it_does_not_matter_who_opened_a_table(role, opener, server, replica):
    create = "create table x (n int, d date, v text as (concat(n / 3, dayname(d))) stored)"
    await replay(create, server, replica)
    as_admin(replica, "stop replica")
    opened = server if role == "writer" else replica
    ((caches,),) = as_admin(opened, "select @@table_open_cache_instances")
    for _ in range(caches):  # a session's id selects its cache
        as_admin(opened, *OPENERS[opener].split(";"))
    await replay("insert x (n, d) values (1, '2026-03-01')", server, replica)
    for each in (server, replica):
        assert as_admin(each, "select v from d.x") == [("0.3333Sunday",)]
    await until_async(lambda: caches_tables(opened), "tables to be cached again")


async def test_tables_are_cached_while_a_session_with_its_own_value_is_idle(server, replica):
    with server.admin() as session:
        run(session, "set div_precision_increment = 12", "table d.t")
        await until_async(lambda: caches_tables(server), "tables to be cached again")


def caches_tables(server):
    misses = "show session status like 'Table_open_cache_misses'"
    with server.admin() as session:
        return run(session, "table d.t", misses) == run(session, "table d.t", misses)
