"""Goal: a query gives PostgreSQL's answer, Redshift's documented one, or an error.

Method: generated queries, by seed, on a stock PostgreSQL and on a replica of its table. PostgreSQL
reads both answers as the type of its own, so that only their spelling may differ.
"""

from __future__ import annotations

import math
from collections import Counter
from contextlib import closing, contextmanager
from ctypes import c_float
from decimal import Decimal
from random import Random

import psycopg
import pyarrow as pa
import pytest

from tests.integration.warehouse.generated_queries import COLUMNS, choices, queries, quotients
from tests.support.stock_postgres import stock_postgres
from tests.unit.warehouse.query.warehouse import Warehouse
from warehouse.model import Table, TableId
from warehouse.query.errors import StatementError
from warehouse.sources.postgres.description import _column

_MOST_REFUSED = 0.1
_DESCRIPTIONS = """
    select json_build_object('number', attnum, 'name', attname, 'type', atttypid::int, 'element', 0,
        'modifier', atttypmod, 'type_name', format_type(atttypid, atttypmod))
    from pg_attribute where attrelid = 't'::regclass and attnum > 0 order by attnum
"""
_NUMBERS = {"int2", "int4", "int8", "numeric", "float4", "float8"}


class Pair:
    """A session of PostgreSQL and a warehouse, with the same table `t`."""

    def __init__(self, session, warehouse):
        self._session, self._warehouse = session, warehouse
        columns = [choices(values) for values in COLUMNS.values()]
        for place, values in enumerate(columns):
            values.insert(9 - place % 4, "null")
        session.execute(f"create table t (id int primary key, {', '.join(COLUMNS)})")
        for number, row in enumerate(zip(*columns, strict=True)):
            session.execute(f"insert into t values ({number}, {', '.join(row)})")
        described = tuple(_column(each) for (each,) in session.execute(_DESCRIPTIONS))
        table = Table(id=TableId("t"), schema="public", name="t", columns=described, key=(0,))
        texts = list(map(list, zip(*self._ask("select * from t")[1], strict=True)))
        target = warehouse.target()
        with target.load(table) as write:
            write(pa.record_batch(texts, names=[each.name for each in described]))
        with target.begin() as transaction:
            transaction.publish(table)
            transaction.commit({})

    async def change(self, *statements):
        """In the database dev. `{t}` stands for the table."""
        for each in statements:
            self._session.execute(each.format(t="t"))
        await self._warehouse.run(*(each.format(t="shop.public.t") for each in statements))

    async def compare(self, ours, theirs, *, is_exact=False):
        """The outcome, and its details."""
        try:
            types, expected = self._ask(theirs)
        except (psycopg.DataError, psycopg.ProgrammingError, psycopg.NotSupportedError) as error:
            return "invalid", str(error)
        try:
            found = await self._warehouse.rows(ours, database="shop")
        except StatementError as error:
            return "refused", error.message
        if len(found) != len(expected) or (is_exact and found != expected):
            return "wrong", f"{found}, not {expected}"
        for row, wanted in zip(found, expected, strict=True):
            if not all(self._is_same(*each) for each in zip(types, row, wanted, strict=True)):
                return "wrong", f"{row}, not {wanted}"
        return "same", ""

    def _ask(self, sql):
        result = self._session.execute(sql).pgresult
        places = range(result.nfields)
        rows = [[result.get_value(row, at) for at in places] for row in range(result.ntuples)]
        return (
            [psycopg.postgres.types[result.ftype(at)].name for at in places],
            [tuple(None if each is None else each.decode() for each in row) for row in rows],
        )

    def _is_same(self, kind, found, expected):
        if found == expected or None in (found, expected):
            return found == expected
        if kind == "float4" and float(found) == c_float(float(expected)).value:
            return True  # DuckDB prints a few with all their digits: 3355443.25
        if kind in _NUMBERS and found not in ("true", "false"):
            return math.isclose(Decimal(found), Decimal(expected), rel_tol=1e-12, abs_tol=1e-13)
        if kind in ("bool", "interval"):
            same = f"select %s::{kind}::text = %s::{kind}::text"
            return self._session.execute(same, (found, expected)).fetchone()[0]
        return False


@contextmanager
def paired(directory):
    warehouse = Warehouse(directory)
    with closing(warehouse.namespaces), stock_postgres({"TimeZone": "UTC"}) as server:
        server.run("create database shop template template0 encoding utf8 locale 'C.UTF-8'")
        with server.connect("shop") as session:
            yield Pair(session, warehouse)


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with paired(tmp_path_factory.mktemp("warehouse")) as made:
        yield made


@pytest.mark.parametrize(
    "seed", [0, 2, *(pytest.param(each, marks=pytest.mark.long) for each in (1, *range(3, 21)))]
)
async def test_generated_queries(pair, seed):
    outcomes, wrong = Counter(), []
    for ours, theirs in queries(Random(seed), depth=seed % 3):
        outcome, details = await pair.compare(ours, theirs)
        outcomes[outcome] += 1
        if outcome == "wrong":
            wrong.append(f"{ours}: {details}")
    assert not wrong, "\n".join(wrong)
    assert outcomes["refused"] <= _MOST_REFUSED * outcomes.total(), outcomes
    assert outcomes["same"] >= 0.75 * outcomes.total(), outcomes


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(each, marks=pytest.mark.long) for each in range(1, 21))]
)
async def test_quotients_have_every_digit(pair, seed):
    for sql in quotients(Random(seed)):
        assert await pair.compare(sql, sql, is_exact=True) == ("same", ""), sql


@pytest.mark.parametrize(
    "value",
    [
        "(-4.5 / 0.99999999999999999)::numeric(38, 16)",
        "((0.99999999999999999999 - id * 1e-20) / 2)::int",
        "((id + 0.49999999999999999) / 0.99999999999999999999)::int",
    ],
)
async def test_the_cast_of_a_quotient_rounds_twice(pair, value):
    sql = f"select {value} from t order by id"
    assert await pair.compare(sql, sql, is_exact=True) == ("same", "")


CONSTANTS = """
    1 + case when b then 1e-20 else 2e-20 end > 1; coalesce(g, 1e18) + 1 > 1e18;
    1 + abs(-1e-20) > 1; greatest(1e20, 1) + 1 > 1e20; mod(1e23, 7) = 5; 1e23::text; 1.50e-10::text;
    (select max(x) + 1 > 1 from (values (1e-20), (0)) u(x)); round(1e20) + 1 > 1e20;
    (select count(*) from (select 1e20 union select 100000000000000000001) u);
    0.10000000000000000000000000000000000001 > .1; n / 3 - n / 3 - 1.5e-20 < 0;
    n < 1e100; n > -1e-300; f < 1e300; coalesce(f, 1e300) > 1e299; ln(1e300) > 690; sin(1e-50) > 0;
    coalesce(r, 1e-20)::text; r in (1.0000000000e-01, 3e30); nullif(r, 0.1) is null;
    1e-300::float8 > 0; 0.9999999999999999::float8 < 1;
    '0.9999999999999999'::float8 = .9999999999999999; n + '1e-20' > n; n * '1e-03';
    coalesce(n, '1e-05'); coalesce(n, '.00001'); greatest(n, '0.500000000000000000001') > 0.5;
    n = '.501e0'; n = '0.500000000000000000001'; n in ('5.01e-1', '1.5'); f + '1e-300' > 0;
    n between '0.500000000000000001' and '2.5'; coalesce(f, -0.0)::text; n % '3e-1' = 0;
    mod(n, '0.3') = 0;
    (r * 1000000::real)::text; (f * 1e15)::text; (f + 1234567890123456)::text
"""


@pytest.mark.parametrize("value", choices(CONSTANTS))
async def test_a_constant_is_exact_until_it_meets_a_float(pair, value):
    sql = f"select {value} from t order by id"
    assert await pair.compare(sql, sql) == ("same", "")


async def test_constants_are_stored_with_every_digit(pair):
    await pair.change(
        "create table stored (n numeric(38, 0), f float8)",
        "insert into stored values (1e23, 1e300), (1.2345678901234567891e19, -1e-300)",
        "insert into stored select 3e25, 1e100",
        "update stored set n = 7e24, f = 1e200 where f < 0",
        "alter table stored add m numeric(38, 0) default 1e23",
        "alter table stored add h float8 default 1e300",
    )
    query = "select n::text, m::text, f, h from {} order by f".format
    assert await pair.compare(query("dev.public.stored"), query("stored")) == ("same", "")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("s, 'b*', '-'", "refused"),
        ("s, '(c|x{0,2})$', '-'", "refused"),
        ("s, '[b' || v || ']*', '-'", "refused"),
        ("s, 'b*', ''", "same"),
        ("s, 'x*', v", "same"),
        ("s, '^a*', '-'", "same"),
        ("s, '([^,]*).*', chr(92) || '1'", "same"),
        ("max(s) over (), (select min(v) || 'x?' from t), (select '-')", "same"),
    ],
)
async def test_an_empty_match_is_replaced_or_refused(pair, arguments, expected):
    query = "select regexp_replace({}) from t order by id".format
    outcome, details = await pair.compare(query(arguments), query(f"{arguments}, 'g'"))
    assert outcome == expected, details
    assert outcome == "same" or "an empty match" in details


SAME = """
    c = 'open'; c = 'open  '; c like 'open'; c = e; length(c); c || '.'; '1/2/24'::date;
    i > 0 is null; d = '1/2/24'; ts - '1/2/24'; ~ 1 + 2; date '2024-1-2'::text; char 'abc';
    r = 0.1; r in (0.1, 3); (i * interval '1 day' + interval '2 hours')::text;
    (i * interval '13 months' + interval '2 days')::text;
    reverse(s); upper(s); rtrim('a' || chr(160)); s ~ 'a.b'; 1.005::float8::numeric(9, 2);
    1 + 1e-20 > 1; g + 1e18 > 1e18; n * 1e15; (1e23::numeric(30, 0))::text; f * 1e-30 > 1e-300;
    select (g / 1e10)::int from t group by g / 1e10 order by 1; g / 1e18; n / 3 > 1e-10;
    1e3::text; floor(0.3 / 0.1); 0.3 / 3 = 0.1; trunc(0.29 / 1, 2); (n / 1)::int; floor(m) % n;
    round(f); coalesce(n, '1.239'); nullif(n, '0.501'); extract(year from date '0001-01-01' - 1);
    '2024-01-02 03:00' at time zone 'Asia/Tokyo'; '2024-01-02 03:04:05.1234567'::timestamp;
    (i, k) is not null; (i, k) < (2, 2); rank() over (order by ('1/' || id + 1 || '/24')::date);
    rank() over (order by substring(s, 1, id));
    (select count(*) from t u where t.c = (u.v || ' ')::varchar);
    select round(avg(x), 2) from (values (1.00), (1.01)) v(x); select 1 union select '01';
    select d from t union select '1/2/24' order by 1; d = any(array['1/2/24']::date[]);
    select * from t join (select 1 as one, 7 as i) u using (i);
    select x.c, y.e from (t x join t y on x.id = y.id) where y.e = 'a ' order by x.id;
    select t.*, g from t, generate_series(1, 1) u(x) order by id;
    select round(n / 3, 1), count(*) from t group by round(n / 3, 1) order by round(n / 3, 1);
    with recursive w(x, n) as (select c, id from t union all select x, n + 10 from w where n < 10
        and x = 'a ') select * from w order by n;
    date_part('year', d) || '-' || lpad(date_part('month', d)::text, 2, '0'); floor(i / 2)::text;
    round(n / 4, 2) || '%'; floor(n / 10) * 10 || '-'; round(n, 3)::text; 0.5::numeric(2, 2)::text;
    round((20.1 / 20 - 1) * 100); regexp_substr('https://a', '(http|https):');
    coalesce(c, 'none') as c; case when b then c else e end; coalesce(c, e) like '%n';
    select x, y from t, lateral (select c x) u, lateral (select x = 'a ' y) w order by id;
    select percentile_cont(0.3) within group (order by n), corr(i, 1) from t;
    select percentile_disc(0.5) within group (order by c) from t;
    select x / y from (values (0.3, 0.1), (3, 1), (0.1, 0.3), (1, 3)) v(x, y) group by x / y
        order by 1;
    select (x / 2.0)::int from generate_series(1, 3) x; regexp_substr('ab', '(a|ab)$');
    with recursive w(x) as (select 9.00 union all select round(x / 7, 2) from w where x > 1)
        select * from w;
    select coalesce(c, 'none'), count(*) from t group by 1 order by 1;
    select coalesce(t.c, e) x from t group by rollup (coalesce(c, e)) order by x;
    select coalesce(c, 'all') as c, count(*) from t group by rollup (c) order by c, 2;
    select coalesce(coalesce(c, e), 'x') from t group by coalesce(c, e) order by 1;
    select distinct coalesce(c, 'none') x, b from t order by x, b;
    select c, id from t union all select e, - id - 1 from t order by c, 2 limit 15;
    with w as (select * from t) select c from w union select e from w where e = 'b' union select 'z'
        order by 1;
    select c, count(*) from t group by c union all select 'all', null order by 1;
    select x, count(*) from (select coalesce(c, '{it''s}') x from t) u group by x order by x;
    select * from (select c from t union select 'all') u order by 1; coalesce(c, 'z ');
    select * from (select id, c from t) u union all select - id - 1, e from t order by 1;
    select distinct *, coalesce(c, 'none') from t order by 1; greatest(c, 'b');
    select c from t union select 'z ' order by 1; s ~ (v || '|b'); regexp_count(s, v || 'b+[|a]?');
    regexp_count(s, 'ab' || '|a'); rank() over (order by s ~ v);
    select n / 3 x, *, n / 7 from t order by x; select distinct n / 3 from t order by 1;
    select n / 3 x, (n / 3)::int, avg(m) from t group by x order by 1;
    select (n / 3)::int, avg(n)::numeric(30, 20) from t group by (n / 3)::int order by 1;
    select *, n / 3 from (select coalesce(c, '-') x, n from t) u order by n;
    select c from t except select e from t order by 1; (select x from (select c x) u);
    (select x from (values (c)) v(x)); (with w as (select c x) select x = 'a ' from w);
    (select count(*) from (select 1 from t u where t.c = 'open ') w);
    (select x from (select 1) u, lateral (select c x) w);
    r * '0.1'; '0.1' / r; r - '0.1' = 0; r * '3' * n; f * 0 + '0.9999999999999999' < 1;
    coalesce(n, ('0.001')); c = ('a '); d = ('1/2/24'); coalesce(c, ('-'));
    i = any(null::int[]); not (i = any(case when b then array[1, 2] end));
    i = any((select k from t)); (select count(*) from t u where u.iv > t.iv);
    regexp_substr('a1.50', '[0-9]+([.][0-9]{1,2})?'); regexp_substr(' a ', '^ +| +$');
    json_extract_path_text('{"1": "2", "a": 1.50, "b": "3"}', 'a');
    json_extract_path_text('{"a":[-1e3,"4",true,0.10]}', 'a');
    ntile(1 + 2) over (order by id); ntile(b::int + 1) over (partition by b order by id);
    ntile((select count(*)::int / 3 from t)) over (order by id rows 1 preceding);
    select ntile(1 + 2) over w from t window w as (order by id) order by id;
    select ntile(x) over (order by id) from t, (select 3 x) u order by id;
    select ntile(count(*)::int) over (order by id), id from t group by id order by id;
    g >> 32; g >> 63; g << 31; -1::bigint << 63; i >> 31; i << 20; k >> 16; k >> 31; k << id;
    -5 >> (id + 20)::smallint; 1 << (id + 20)::smallint; g >> id + 54; k >> null; null::int >> 32;
    length(s) << 20; '8'::int >> id; i >> '17'; rank() over (order by i >> id, id); (i >> id) / 2.0;
    select i >> 16, sum(i) >> 40 from t group by i >> 16 order by 1;
    (array[i, 2] || null) = array[i, 2]; to_json(null || array[id]); to_json(null::int[] || null);
    to_json(array[1] || case when b then array[id] end || null || array[2]);
    to_json(case when b then array[v] end || case when i > 0 then array[v] end) is null;
    select to_json(x || null) from (select array[id] || array[1] x from t) u order by x;
    select to_json((array[1] || null::int[]) || null::int[]); s || null; b || null; null || null
"""
REFUSED = """
    0x10; 1_000; interval '1.5' day; interval '1:00:00 2 days'; '2024-01-02 03:04:05 BC'::timestamp;
    '2024-07-02 03:04:05 PST'::timestamptz; substring(s from '1'); regexp_substr(s, 'a|ab');
    s ~ 'a' || 'b'; select generate_series(1, 2); select count(u) from t left join t u on false;
    select b from t order by b fetch first 1 rows with ties;
    select x > '1/2/24' from unnest(array[date '2020-01-01']) u(x);
    regexp_substr('1.5', '[0-9]+|[0-9]+[.][0-9]+'); regexp_substr('a12', '.*?[0-9]+');
    regexp_substr(s, 'a?(ab)?'); regexp_substr(s, '[[:digit:]]{2}|[0-9a-f]+'); current_role;
    select x from (select c x from t union all select e from t) u group by x; greatest(c, e);
    t::text; (i, s)::text; (t.*)::text; regexp_replace(s, 'a', '\\\\0');
    regexp_substr(s, v || '|ab'); regexp_substr(s, 'a|' || 'ab'); s ~ ('(?m)' || v);
    regexp_replace(s, 'a', chr(92) || '0'); select x from (select coalesce(c, v) x from t) u;
    select x from (select coalesce(c, 'open') x from t) u;
    (select 123456789012345678.9 / k); (n / 7 + 1)::numeric(38, 20);
    s ~ '(?m)a.b'; octet_length(greatest(c, e));
    1 + 1e-40 > 1; coalesce(n, 1e38); 1e100; n between 0.1 and 1e100; 1e99 = 1.0000000000000001e99;
    n + '1e-40' > n; coalesce(n, '1e-40'); (select - 1 as id); case when b then 99 else id end;
    ntile(id + 1) over (order by id); ntile(case when id > 0 then 2 end) over (order by id);
    select x from (select id, ntile(case when id = 0 then 2 else 5 end) over (order by id) x from t)
        u where id = 9;
    k >> 32; i >> 32; g >> 64; 0 << 32; 0::smallint << 32; 0::bigint << 64; i >> id + 30;
    k >> -1; i >> -1; g >> -1; k << -1; i << -1; g << -1; length(s) >> 32; 1::smallint << id + 10;
    1 << length(s) + 31; i << 31; g << 63; rank() over (order by i >> 32); to_json(array[1] || i);
    with recursive w(x) as (select 1.0 union all select x * 1.5 from w where x < 2) select x from w;
    with recursive w(x) as (select 9.0 union all select x / 7 from w where x > 1) select x from w
"""


@pytest.mark.parametrize(
    ("cases", "expected"), [(SAME, "same"), (REFUSED, "refused")], ids=["same", "refused"]
)
async def test_queries_that_duckdb_alone_answers_differently(pair, cases, expected):
    outcomes = {}
    for case in choices(cases):
        sql = case if case.startswith(("select", "with")) else f"select {case} from t order by id"
        outcomes[case] = await pair.compare(sql, sql)
    assert not {case: found for case, found in outcomes.items() if found[0] != expected}


@pytest.mark.parametrize(
    "query",
    [
        "select (select max(u.d + x.iv) from t u) from {} x order by id",
        "select (select extract(day from iv)::int) from {} x order by id",
        "select 0 = any(array[extract(day from iv)::int]) from {} x order by id",
        "select y from {} x, lateral (select max(u.d + x.iv) y from t u) w order by id",
        (
            "select id from {} x where exists (select 1 from t where d + x.iv = '2024-02-29') "
            "order by id"
        ),
        (
            "select count(*) from {} x, generate_series(timestamp '2024-01-01', "
            "timestamp '2034-01-01', iv) y where id in (2, 3) group by id order by id"
        ),
    ],
)
async def test_a_subquery_does_not_take_a_month_for_30_days(pair, query):
    unambiguous, ambiguous = map(query.format, ["(select * from t where id not in (1, 3))", "t"])
    assert await pair.compare(unambiguous, unambiguous) == ("same", "")
    outcome, message = await pair.compare(ambiguous, ambiguous)
    assert outcome == "refused"
    assert message.endswith("use a join")


async def test_outer_intervals_in_views_and_changes(pair):
    overlaps = "(select count(*) from stays o where o.ts < stays.ts + stays.iv)"
    await pair.change(
        "create table stays as select id, c, ts, iv from {t} where id not in (1, 3)",
        f"update stays set id = id * 100 + {overlaps}",
        f"delete from stays where {overlaps} = 2",
        f"create view busy as select *, {overlaps} n from stays",
    )
    query = "select * from {}busy order by id".format
    assert await pair.compare(query("dev.public."), query("")) == ("same", "")


async def test_views_keep_the_types_that_duckdb_lacks(pair):
    await pair.change("create view plain as with w as (select * from {t}) select * from w")
    await pair.change(
        "create view nested (id, x, y) as select id, max(c), avg(n) from plain group by id"
    )
    query = "select x, x = 'open ', x like '%n', y::int from {}nested order by id"
    assert await pair.compare(query.format("dev.public."), query.format("")) == ("same", "")
    await pair.change(
        "create view operated as select id, i >> id x, array[id] || null y, "
        "array[id] || array[1] z, ntile(1 + 2) over (order by id) w from {t}"
    )
    query = (
        "select (x / 2.0)::int, (w / 2.0)::int, to_json(y || null), to_json(z || null) "
        "from {}operated order by id"
    )
    assert await pair.compare(query.format("dev.public."), query.format("")) == ("same", "")


@pytest.mark.parametrize(
    "value",
    [
        "s::char(5)",
        "t.v::char",
        "rtrim(md5(s)::varchar(5))",  # PostgreSQL cuts characters, and Redshift bytes
        "coalesce(v::char(6), 'none')",
        "regexp_replace(s, '^a*', '-')",
    ],
)
async def test_casts_in_views(pair, value):
    others = "(n / 7)::numeric(30, 20) y, round(n / 7, 2) as lambda, regexp_count(s, v || 'b') r"
    await pair.change(
        "drop view if exists w", f"create view w as select id, {value} x, {others} from {{t}}"
    )
    query = "select *, x = 'a ', x like '%n' from {}w order by id"
    assert await pair.compare(query.format("dev.public."), query.format("")) == ("same", "")


@pytest.mark.parametrize(
    "definition",
    [
        "create table own as select id, c from {t}",
        "create table own (id int, c char(9) default 'a '); insert into own select id, c from {t}",
        "create table own as select id from {t}; alter table own add column c char(8) default 'a '",
    ],
)
async def test_char_columns_of_users_tables(pair, definition):
    await pair.change("drop table if exists own", *choices(definition))
    await pair.change(
        "create table if not exists own (id int, c char(2))",
        "insert into own values (20, 'open '), (21, default), (22, 'a' || ' '), (23, null)",
        "insert into own (c, id) select * from (select 'open  ', 24) u",
        "update own set c = c || ' ' where id < 3",
        "merge into own using (select 4 id, 'a ' c union select 25, 'ab ') u on own.id = u.id "
        "when matched then update set c = u.c when not matched then insert values (u.id, u.c)",
    )
    await pair.change("alter table own rename column c to x")
    query = (
        "select x, x = 'open', x = 'a ', x like '%n', length(x), t.id "
        "from {}own left join t on x = e order by own.id, t.id"
    )
    assert await pair.compare(query.format("dev.public."), query.format("")) == ("same", "")
