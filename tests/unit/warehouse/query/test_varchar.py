"""Goal: a VARCHAR has Redshift's size limit, and its trailing blanks count in no comparison.

Method: statements on values that differ only in blanks. The expected answers follow "Character
types" in Redshift's developer guide.
"""

from __future__ import annotations

import pytest

from warehouse.query.errors import StatementError

VALUES = "(values (1, 'a  '), (2, 'a'), (3, 'b '), (4, null)) v(id, s)"
TABLE = f"create temp table t as select * from {VALUES}"
BLANK_FREE = "update t set s = rtrim(s)"


async def answer(warehouse, *statements, **parameters):
    rows = await warehouse.rows(TABLE, *statements, **parameters)
    return ";".join(",".join("-" if each is None else each for each in row) for row in rows)


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select 'a '::varchar = 'a'::varchar", "true"),
        ("select id, len(s) from t where s = 'a ' order by id", "1,3;2,1"),
        ("select id from t where s > 'a' or s in ('b', 'c') or s like 'a'  order by 1", "2;3"),
        ("select count(*) from t where s between 'a' and 'b'", "3"),
        ("select count(*) from t x join t y on x.s = y.s", "5"),
        ("select count(*) from t where s in (select * from (select 'a ' as c))", "2"),
        ("select nullif(s, 'a'), case s when 'b' then 1 end from t where id in (1, 3)", "-,-;b ,1"),
        ("select s, count(*) from t group by s order by s", "a,2;b ,1;-,1"),
        ("select upper(s) u, sum(id) from t group by 1 having u = 'A'", "A,3"),
        ("select s || '.' from t group by s having len(s) = 2 and count(s) = 1", "b ."),
        ("select s, grouping(s) from t where id < 3 group by rollup(s) order by 2", "a,0;-,1"),
        (
            "select s, sum(count(*)) over (order by s) from t group by s order by 1, 2 limit 1",
            "a,2",
        ),
        ("select count(distinct s), approximate count(distinct s) from t", "2,2"),
        ("select count(*) from (select distinct * from (select s from t))", "3"),
        ("select distinct s from t where id > 2 order by s", "b ;-"),
        ("select s from t where id > 2 union select 'b ' order by 1 limit 5", "b ;-"),
        ("select count(*) from (select s from t union select 'b' union select 'c')", "4"),
        ("select id, s from t order by s, id limit 2", "1,a  ;2,a"),
        ("select * from t order by 2, 1 limit 2", "1,a  ;2,a"),
        ("select * from t union all select 5, 'a ' order by s, id limit 3", "1,a  ;2,a;5,a "),
        (
            "select count(*) over (partition by s), rank() over (order by s) from t",
            "2,1;2,1;1,3;1,4",
        ),
        ("select listagg(id, '') within group (order by s, id) from t", "1234"),
    ],
)
async def test_trailing_blanks_are_ignored_and_kept(shared, sql, expected):
    ordered = sql + (" order by id" if "rank()" in sql else "")
    assert await answer(shared, ordered) == expected
    assert await answer(shared, f"create temp view w as {ordered}", "select * from w") == expected


async def test_changes_ignore_them_too(shared):
    assert await answer(shared, "delete from t where s = :s", "select min(id) from t", s="a") == "3"


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select s from t except select 'a' order by 1", "b;-"),
        ("select * from t intersect select 3, 'b'", "3,b"),
        ("select s, count(*) from t join (select 'a' s) u using (s) group by 1", "a,2"),
        ("select * from t x natural join (select 'b' s)", "b,3"),
        ("select listagg(distinct s, '') within group (order by s) from t", "ab"),
        ("select s, count(*) from t where id < 3 group by all", "a,2"),
        ("select upper(s) u from t where u = 'A' group by u", "A"),
        ("select (select max(id) from t u where u.s = t.s) from t group by s order by 1", "2;3;-"),
        (
            "with recursive r(x) as (select s from t union select x from r) select count(*) from r",
            "3",
        ),
    ],
)
async def test_elsewhere_only_a_trailing_blank_is_an_error(shared, sql, expected):
    assert await answer(shared, BLANK_FREE, sql) == expected
    with pytest.raises(StatementError, match=r"cannot ignore the trailing blanks .* use RTRIM$"):
        await answer(shared, sql)


SIZED = "create temp table u (v varchar(3), c char(2), x text, m varchar(max))"


@pytest.mark.parametrize(
    "script",
    [
        "insert into u (v) values ('abcd')",
        "insert into u (v) values ('éé')",
        "insert into u (v) values (1234)",
        "insert into u (c) values ('abc')",
        "insert into u (c) select s || 'xx' from t",
        "insert into u (x) select repeat('x', 257)",
        "insert into u (m) values (repeat('x', 65536))",
        "insert into u (v) values ('abc'); update u set v = v || 'd'",
        "merge into u using t on false when not matched then insert (v) values (s || 'x')",
        "alter table u rename v to w; insert into u (w) values ('abcd')",
        "alter table u add column n varchar(1); insert into u (n) values ('ab')",
        "alter table u add column n varchar(1) default 'ab'",
        "create temp table copy as select v from u; insert into copy values ('abcd')",
    ],
)
async def test_a_value_that_is_too_long_is_refused(shared, script):
    with pytest.raises(StatementError, match=r"^value too long for type character"):
        await answer(shared, SIZED, *script.split(";"))


async def test_a_value_that_fits_is_stored_without_its_excess_blanks(shared):
    inserts = (
        "alter table u add column n varchar(2) default 12",
        "insert into u (v, c) values ('é    ', 'a   '), (null, default), (123, :c)",
        "insert into u (v, m) select 'é' || '   ', repeat('x', 65535)",
    )
    query = "select v, c, len(m), n from u"
    expected = "é ,a ,-,12;-,-,-,12;123,ab,-,12;é ,-,65535,12"
    assert await answer(shared, SIZED, *inserts, query, c="ab ") == expected


@pytest.mark.parametrize(
    ("size", "expected"), [(1, "a"), (2, "a"), (3, "aé"), (6, "aé"), (7, "aé😀"), (9, "aé😀a")]
)
async def test_a_cast_keeps_the_characters_that_fit_in_its_bytes(shared, size, expected):
    cut = f"('aé😀' || t.s)::varchar({size})"
    query = f"select {cut} c from t where id = 2 group by {cut}"
    assert await answer(shared, query) == expected
    view = f"create temp view w as {query}"
    assert await answer(shared, view, f"select c from w where c = '{expected} '") == expected


NUMBERS = "create temp table n (i int, s varchar(9))", "insert into n values (0, :text)"


@pytest.mark.parametrize(
    "script",
    [
        "select s::int from n",
        "select cast(:text as bigint)",
        "select s::char(9)::smallint from n",
        "create temp view w as select s::int from n; select * from w",
        "insert into n (i) values (:text); select max(i) from n",
        "insert into n (i) select s from n group by s; select max(i) from n",
        "insert into n (i) select * from (select s from n); select max(i) from n",
        "update n set i = s; select i from n",
        "merge into n using t on id = 1 when matched then update set i = n.s; select i from n",
        (
            "merge into n using t on false when not matched then insert (i) values (:text);"
            "select max(i) from n"
        ),
    ],
)
async def test_only_digits_become_an_integer(shared, script):
    assert await answer(shared, *NUMBERS, *script.split(";"), text=" +12 ") == "12"
    for text in ("1.5", "1.0", "1e2", "0x1F", "1_000"):
        with pytest.raises(StatementError, match=f"{text} .an integer has only digits"):
            await answer(shared, *NUMBERS, *script.split(";"), text=text)


async def test_a_fraction_in_text_is_rounded_only_as_a_decimal(shared):
    query = "select try_cast(s as int), s::decimal(3, 1)::int, (3 / 2.0)::int from n"
    assert await answer(shared, *NUMBERS, query, text="1.5") == "-,2,2"
