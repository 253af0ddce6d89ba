"""A table of awkward values, and a grammar of queries on it.

In a rule, `{kind}` stands for an expression of that kind, and `<<a¦b>>` for `a` in the warehouse
and `b` in PostgreSQL. Each such pair is a difference that docs/warehouse.md lists. Operands get
parentheses only at random, so that the two parsers must agree on precedence.
"""

from __future__ import annotations

import re

COLUMNS = {
    "i integer": "0; 1; -1; 2; 7; -7; 3; 2; 12",
    "k smallint": "1; 2; 3; -2; 5; 2; 1; 4; -3",
    "g bigint": "1; -5; 3000000000; 16777217; 10; 2; 2; 99; -100",
    "n numeric(10,2)": "0.5; 1.5; 2.5; -2.5; 0.1; 19.99; -0.05; 100; 1.25",
    "m numeric": "1; 0.125; -3.5; 10; 2.5; 1234.567; 0.1; 7; -0.001",
    "f float8": "0.5; 1.5; 2.5; -2.5; 0.1; 1e3; -0.25; 7; 2.675",
    "r real": "0.1; 1.5; 2.5; -0.5; 16777216; 19.99; 3; 7; 0.3",
    "s text": "'open'; ''; 'Ab c'; ' a'; 'a%c'; 'é\u0301ß😀'; 'a,b,,c'; 'a\nb'; 'abab'",
    "v varchar(9)": "'a'; 'open'; 'b'; ''; 'A'; '_'; 'ab'; 'É'; ','",
    "c char(8)": "'open'; 'a'; ''; 'openings'; ' a'; 'é'; 'open'; 'a b'; 'ab'",
    "e char(4)": "'a'; 'open'; 'ab'; ''; 'b'; 'open'; 'A'; 'é'; 'a'",
    "b boolean": "true; false; true; false; true; true; false; false; true",
    "d date": "'2024-01-02'; '2024-02-29'; '2023-12-31'; '1969-12-31'; '2000-01-01'; '2021-01-03';"
    "'2024-01-31'; '1950-03-01'; '2024-12-30'",
    "ts timestamp": "'2024-01-02'; '2024-02-29 23:59:59.999999'; '1969-12-31 23:59:59.5';"
    "'2024-03-10 02:30'; '2024-11-03 01:30'; '2000-01-01 12:00'; '2024-01-31 00:30:15.25';"
    "'2001-01-01'; '2023-12-31 13:00'",
    "tz timestamptz": "'2024-01-02 01:00+09'; '2024-11-03 05:30Z'; '2024-11-03 06:30Z';"
    "'1969-07-20 20:17Z'; '2024-01-02Z'; '2024-02-29 12:00Z'; '2000-01-01Z'; '2040-07-01Z';"
    "'2024-03-31 01:00Z'",
    "tm time": "'0:00'; '12:00'; '23:59:59.5'; '1:02:03'; '13:30'; '6:00'; '0:30'; '9:15'; '18:00'",
    "iv interval": "'1 day'; '24 hours'; '1 mon'; '30 days'; '-90 min'; '1 year 2 mons';"
    "'1 day -1 hour'; '0'; '1.5 sec'",
}
"""Each column also gets a NULL."""

_LEAVES = {
    "int": "i; k; i; k; 0; 1; 2; 3; -1; -2; 10; null::int",
    "big": "g; i; k",
    "dec": "n; m; n; 0.5; 2.5; -1.25; 0.1; 1e2; 2.5e0; .5; 3.",
    "wide": "n; n; 0.007; 3.0; -0.8; 123456789012345678.91; 0.99999999999999999; (g + 0.5)",
    "float": "f; f; 2.5::float8",
    "real": "r; r; 0.1::real",
    "text": "s; v; s; v; 'a'; ''; 'open'; 'ab'; ','; null::text",
    "char": "c; e; c; 'a'::char(3); 'open  '::char(5); s::char(3)",
    "padded": "'open'; 'open '; 'open    '; 'a '; ''; ' '; v; c; e",
    "bool": "b; b; true; false; null::bool; i > 1; k = 2",
    "date": "d; d; date '2024-01-31'",
    "stamp": "ts; ts; timestamp '2024-01-02 03:04:05'",
    "zoned": "tz",
    "time": "tm; time '12:30'",
    "span": "iv; interval '1 day'; interval '1 month'; interval '90 minutes'",
    "cmp": "=; <>; <; <=; >; >=; !=; is distinct from; is not distinct from",
    "is": "is null; is not null; is true; is not true; is false; is not false; is unknown;"
    "isnull; notnull",
    "not": "; not",
    "like": "like; not like; ilike; not ilike; ~~; !~~",
    "pattern": "'a%'; '%a'; '_'; 'open'; 'open%'; '%n'; '% '; '____'; 'a_b'; '%'; ''; 'é%'; v",
    "match": "~; !~; ~*; !~*",
    "regex": "'a'; '^a'; 'b$'; 'n$'; 'a.b'; '^.$'; 'a|ab'; '[a-c]+'; '(ab)+'; '[^a]'; 'x*'; ''",
    "computed": "v; v || '+'; '^' || v; v || '|ab'; v || '?(ab)?'; '[' || v || 'b]*a?'; "
    "'a|' || 'ab'; v || '.*?b*'; case when b then 'ab|a' else v end",
    "mixed": "coalesce(c, 'none'); coalesce(e, 'a'); case when b then c else '-' end;"
    "coalesce(c, e); coalesce(c, 'z '); case when b then (v || ' ')::varchar else e end",
    "similar": "'a%'; '(a|b)*'; 'open'; '_'; 'a.b'; '[a-c]+'; 'a|b%'; '%(n|c)'",
    "field": "year; quarter; month; week; day; dow; doy; hour; minute; decade; century; millennium",
    "unit": "year; quarter; month; week; day; hour; minute; second; millisecond; decade",
    "zone": "'UTC'; 'America/New_York'; 'Asia/Kolkata'; 'Europe/Paris'; 'EST'; 'Etc/GMT+2'",
    "format": "'YYYY-MM-DD'; 'HH12:MI AM'; 'Mon DD, YY'; 'Day D DDD'; 'IYYY IW Q'; 'SS.MS US';"
    "'FMMonth MONTH dy'",
    "day": "'1/2/24'; '01/02/2024'; '1-2-24'; '12.11.10'; '24-01-02'; '1/2/70'; '1/2/69'; '1 2 3';"
    "'2024/1/2'; '2024-01-02'; '2024-1-2'; '20240102'; '240102'; 'Jan 2, 2024'; '2 January 2024';"
    "'02-Jan-24'; '13/1/24'; '001-02-03'; 'epoch'; ' 2024-01-02 '; '2024-01-02 BC'; '0000-01-01';"
    "'2024-01-02 03:04'; '2024-01-02T03:04:05Z'; '2024-01-02 23:00:00-05'; '1/2/24 3:04:05';"
    "'2024-01-02 03:04:05 PM'; '2024-01-02 24:00:00'; '2024-01-02 03:04:05.1234567'; '2024-02-30';"
    "'2024-07-02 03:04:05 PST'; '2024-07-02 03:04:05 Europe/Paris'; '2024-01-02 03:04:05 UTC+2';"
    "'2024-01-02 03:04:05+0530'; '2024-01-02 x'; '2024-01-02 03:04:05 UTC'; '-2024-01-02'",
    "clock": "'3:04'; '03:04:05.5'; '3:04 PM'; '03:04:05 pm'; '12:00:00 AM'; '030405'; '24:00';"
    "'03:04:05+02'; '03:04:05.9999999'; '3:04.5'; '2024-01-02 03:04:05+02'; '3:04:05 x'",
    "period": "'1 day'; '1.5 days'; '1.5 months'; '1.3 years'; '1.5 weeks'; '1:30'; '-1:30'; '5';"
    "'1 day ago'; '-1 day 2 hours'; '1 m'; '1 mon'; '2 days 03:04:05'; '1-2'; '1 2:03'; 'P1D';"
    "'1h30m'; '1:30.5'; '01:00:00 ago'; '1:00:00 2 days'; '0.7 days'; '1.0000006 seconds'",
    "numeral": "'1'; ' 2 '; '-3'; '+4'; '010'",
    "fraction": "'0.5'; '1e-05'; '.00001'; '2.505'; '-0.051'; '1E3'; ' 19.990 '; '+1.5'",
    "truth": "'t'; 'false'; 'yes'; 'n'; '1'; '0'; 'on'; 'TRUE'",
    "order": "; desc; nulls first; desc nulls last; asc",
    "frame": "; rows between 1 preceding and 1 following; rows unbounded preceding;"
    "rows between 2 following and 3 following; range between current row and unbounded following",
    "key": "i; k; b; c; v; n; d",
    "set": "union; union all; intersect; except; intersect all; except all",
    "join": "join; left join; right join; full join",
}
_RULES = {
    "int": """{int} + {int}; {int} - {int}; {int} * {int}; {int} / k; {int} % k; - {int};
        {int} & {int}; {int} | {int}; ~ {int}; {int} << 2; {int} >> 1; abs({int}); mod({int}, k);
        {dec}::int; {float}::int; {real}::int; {bool}::int; {numeral}::int; cast({dec} as int);
        length({string}); octet_length({string}); ascii({string}); strpos({string}, {string});
        position({string} in {string}); {date} - {date}; extract({field} from {moment})::int;
        coalesce({int}, {int}); nullif({int}, {int}); greatest({int}, {int}); least({int}, {int});
        case when {bool} then {int} else {int} end; case {int} when {int} then 1 end;
        case {char} when {padded} then 1 else 0 end; regexp_count({string}, {regex});
        (select max(i) from t u where u.k < t.k); {int} + {numeral}; extract(hour from {span})::int;
        extract(day from {span})::int; extract(minute from {time})::int""",
    "dec": """{dec} + {dec}; {dec} - {big}; {dec} * {dec}; (m % n); - {dec}; abs({dec});
        round({dec}); round({dec}, 1); round({dec}, -1); trunc({dec}); trunc({dec}, 1); ceil({dec});
        floor({dec}); {dec}::numeric(8, 1); {float}::numeric(12, 2); {float}::numeric(9, 0);
        {real}::numeric(18, 4); {big}::numeric(18, 2); {dec}::numeric<<¦(18, 0)>>;
        coalesce({dec}, {int}); nullif({dec}, {dec}); greatest({dec}, {int}); sign({dec});
        round({dec} / k, 2); floor({dec} / 0.1); ({dec} / k)::int;
        round({big}, -1)<<¦::bigint>>; trunc({int}, 1)<<¦::bigint>>;
        case when {bool} then {dec} else {int} end; {dec} + {fraction}; least({fraction}, {dec})""",
    "float": """{float} + {dec}; {float} * {int}; {float} / k; - {float}; {int} ^ 2; 2 ^ {int};
        round({float}); trunc({float}); ceil({float}); floor({float}); sign({float});
        {number}::float8; {real} * {dec}; {real} + {big}; {real} / k; round({real});
        date_part('{field}', {moment}); date_part('second', {stamp}); date_part('epoch', {moment});
        date_part('epoch', {span}); coalesce({float}, {int})""",
    "inexact": """{dec} / k; {number} / n; {float} / 4; sqrt(abs({float})); ln(abs({float}) + 1);
        exp(k); power({float}, 2); log(abs({float}) + 1); cbrt({float}); atan2({float}, k);
        sin({int}); degrees({float}); sign(n) / 2; sign(f) / 2;
        round(g)<<¦::bigint>> / 4""",
    "real": """{real} + {real}; - {real}; abs({real}); {dec}::real; coalesce({real}, {int});
        {real} * {fraction}""",
    "text": """{string} || {string}; {text} || {int}; {text} || {date}; upper({string});
        lower({string}); left({string}, {int}); right({string}, {int}); reverse({string});
        substring({string}, {int}); substring({string} from {int} for abs({int}));
        substring({string} for 2); trim({string});
        trim(leading {text} from {string}); trim(trailing from {string}); trim({text} from {text});
        ltrim({string}, {text}); rtrim({string}); btrim({string}, {text}); lpad({string}, {int});
        rpad({string}, {int}, 'xy'); repeat({string}, {int}); replace({string}, {text}, {text});
        translate({string}, {text}, {text}); split_part({string}, {text}, k); md5({string});
        chr(70 + k); md5({string})::varchar(2); {char}::text; {big}::text; n::text; {moment}::text;
        {time}::text; {bool}::text; coalesce({text}, {text}); nullif({text}, {text});
        greatest({text}, {text}); to_char({moment}, {format}); date '2024-1-2'::text;
        regexp_replace({string}, {regex}, 'x'<<¦, 'g'>>); coalesce({char}, 'a ')::text;
        regexp_replace(s, {computed}, v<<¦, 'g'>>); (s {match} ({computed}))::text;
        <<¦coalesce>>(regexp_substr(coalesce({text}, ''), {regex})<<¦, ''>>)""",
    "char": "nullif({char}, {padded}); (select max(c) from t); case when {bool} then {char} end",
    "bool": """{number} {cmp} {number}; {int} {cmp} {int} {is}; {text} {cmp} {text}; {bool} {is};
        {char} {cmp} {padded}; {padded} {cmp} {char}; {char} {not} in ({padded}, {padded});
        {char} between {padded} and {padded}; {bool} {cmp} {bool}; {moment} {cmp} {moment};
        {moment} {cmp} {day}; {time} {cmp} {clock}; {span} {cmp} {span}; {span} {cmp} {period};
        {real} {cmp} {dec}; {real} {cmp} '0.1'; {real} between 0.1 and 0.3; {int} {cmp} {numeral};
        {bool} and {bool}; {bool} or {bool}; not {bool}; {any} is {not} null; {int}::bool;
        {truth}::bool; {int} {not} between {int} and {int}; {int} between symmetric {int} and 2;
        {int} {not} in ({int}, {dec}); {bool} {not} in ({bool}, true); {string} {like} {pattern};
        {text} {like} 'a!%%' escape '!'; {string} {match} {regex}; {bool} between {bool} and b;
        {string} {not} similar to {similar}; {int} {not} in (select {int} from t);
        {int} > all (select k from t where {bool}); {int} = any (select {int} from t);
        {int} = any (array[1, {int}]); {padded} in (select {char} from t);
        {not} exists (select 1 from t u where u.i = t.k and {bool});
        ({int}, {int}) {cmp} ({int}, {int}); (i, k) {not} in ((1, 2), ({int}, {int}));
        ({int}, {int}) is {not} null; (i, k) {not} in (select k, {int} from t)""",
    "date": """{date} + {int}; {date} - {int}; {moment}::date; {day}::date; date {day};
        ({day} || '')::date; date({day}); coalesce(d, {day}); least({date}, {date});
        to_date({date}::text, 'YYYY-MM-DD'); to_date('1/2/24', 'MM/DD/YYYY')""",
    "stamp": """{stamp} + {span}; {stamp} - {span}; {date} + {span}; {date} + {time};
        {moment}::timestamp; {day}::timestamp; timestamp {day}; date_trunc('{unit}', {stamp});
        {zoned} at time zone {zone}; {stamp} + {period}; d at time zone {zone};
        <<dateadd(day, 0, ¦(>>{day}<<)¦::timestamp)>>""",
    "zoned": """{zoned} + {span}; {stamp} at time zone {zone}; {day}::timestamptz;
        {moment}::timestamptz; date_trunc('{unit}', {zoned});
        to_timestamp(to_char({stamp}, 'YYYY HH'), 'YYYY HH')""",
    "time": "{clock}::time; time {clock}; {stamp}::time; {time} + {span}; {zoned}::time",
    "span": """{stamp} - {stamp}; {zoned} - {zoned}; {span} + {span}; - {span}; {span} * {int};
        {span} * 1.5; interval {period}; {period}::interval; interval '2' hour;
        {stamp} - {date}""",
    "aggregate": """count(*); count({any}); count(distinct {any}); sum({big}); sum({dec});
        sum({float}); sum(distinct {int}); min({ordered}); max({ordered});
        avg(({dec}) + 0.0); avg({float});
        <<¦trunc>>(avg(({int})::int)); stddev({float}); var_pop({int}); variance({dec});
        bool_and({bool}); bool_or({bool}); bit_or({int}); sum({int}) filter (where {bool});
        string_agg({string}, ',' order by id); string_agg(distinct v, '' order by v desc);
        percentile_cont(0.3) within group (order by {float} {order}); sum({int}) / count(*);
        percentile_disc(0.5) within group (order by {int} {order})""",
    "window": """rank() over (order by {ordered} {order}); dense_rank() over (order by {key});
        row_number() over (partition by {key} order by {key} {order}, id);
        percent_rank() over (order by {key} {order}); cume_dist() over (order by {key} {order});
        ntile(3) over (order by id); lag({any}) over (order by id); count({any}) over ();
        lead({int}, {int}, {int}) over (order by id); lag({int}, 1, {dec}) over (order by id);
        sum({dec}) over (order by {key} {order}); avg(({dec}) + 0.0) over (order by id {frame});
        first_value({any}) over (order by id {order} {frame}); max({ordered}) over (partition by b);
        last_value({any}) over (order by id {frame}); nth_value(i, 2) over (order by id {frame});
        count(*) over (order by i {order} range between 1 preceding and 2 following)""",
    "query": """select {any} from t order by id; select {inexact} from t order by id;
        select id from t where {bool} order by id; select {window} from t order by id;
        select id from t order by {ordered} {order}, id limit 6 offset 1;
        select {aggregate} from t where {bool}; select * from t where {bool} order by 1;
        select {key}, {aggregate} from t group by 1 order by 1 {order};
        select c, count(*) from t group by c having c {cmp} 'open ' order by c;
        select b, k, grouping(b, k), sum({int}) from t group by rollup (b, k) order by 3, 1, 2;
        select distinct {ordered} from t order by 1 {order};
        select {int} from t {set} select {int} from t {set} select {dec} from t order by 1 {order};
        select count(*) from (select c from t {set} select {padded} from t) u;
        select x.id, y.id from t x {join} t y on x.c = y.e and x.i {cmp} y.k order by 1, 2;
        select count(*) from t {join} (select e as c from t) u using (c);
        with w(x, y) as (select {char}, id from t) select x, x = 'a ' from w order by y;
        select u.* from (select id, {char} x from t) u where x {like} {pattern} order by 1;
        select {mixed} from t order by id; select (select {any} as x) from t order by id;
        select ({span})::text, ({real})::text from t order by id;
        select lag({mixed}) over (order by id) from t order by id;
        select * from (select id, {mixed} x from t) u order by 1;
        with w as (select id, {mixed} x from t) select max(x) from w group by id order by id;
        select - i as i from t order by i {order}; select - i as i from t order by i + 0;
        select abs(i) from t order by abs; select k::text from t order by k, id;
        select id from t order by id desc fetch first 2 rows only""",
}
_QUOTIENTS = """{wide} / {wide}; {wide} / k * 100 - {wide}; g / {wide} / {wide}; - abs(i / {wide});
    round({wide} / {wide}, 2); trunc({wide} / k, 18); floor({wide} / {wide}); ceil({wide} / k);
    coalesce({wide} / nullif(i, 0), 0); case when b then {wide} / k else n end; {wide} / k % 2;
    avg({wide}) over (order by id); {wide} / sum(n) over (); ({wide} / k)::bigint;
    ({wide} / {wide})::numeric(38, 16); ({wide} / k)::numeric(30, 2);
    (select avg({wide})::numeric(38, 18) from t); (select round(n / k, 3));
    round({wide} / k, -1)"""
_UNIONS = {
    "number": "int big dec float real",
    "string": "text text char",
    "moment": "date stamp zoned",
    "ordered": "number string moment time",
    "any": "int dec float text text char bool bool bool moment time span",
}
_CONTEXTS = {
    "query": "{}",
    "aggregate": "select {} from t group by b order by b",
}
_HOLE = re.compile(r"\{(\w+)\}")
_PAIR = re.compile(r"<<(?! )([^¦]*)¦(.*?)>>")


def choices(text):
    return [each.strip() for each in text.split(";")]


def queries(random, depth):
    """One query for each rule, as (the warehouse's, PostgreSQL's)."""
    for kind, rules in _RULES.items():
        for rule in choices(rules):
            context = _CONTEXTS.get(kind, "select {} from t order by id")
            sql = context.format(_filled(rule, random, depth))
            yield _PAIR.sub(r"\1", sql), _PAIR.sub(r"\2", sql)


def quotients(random):
    """Queries whose results have PostgreSQL's text, digit for digit."""
    for rule in choices(_QUOTIENTS):
        yield f"select {_filled(rule, random, 0)} from t order by id"


def _filled(rule, random, depth):
    return _HOLE.sub(lambda hole: _expression(hole[1], random, depth), rule)


def _expression(kind, random, depth):
    while kind in _UNIONS:
        kind = random.choice(_UNIONS[kind].split())
    if kind in _LEAVES and (kind not in _RULES or depth <= 0 or random.random() < 0.3):
        return random.choice(choices(_LEAVES[kind]))
    sql = _filled(random.choice(choices(_RULES[kind])), random, depth - 1)
    return f"({sql})" if random.random() < 0.5 else sql
