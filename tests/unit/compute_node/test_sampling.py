"""The pure parts of session sampling: examples, and seeded fuzzing of the tokenizer."""

from __future__ import annotations

import random

import pytest

from boreal.engines.sql_text import Dialect, tokenized
from boreal.rpc.generated.insights_pb2 import InsightsSample
from compute_node.monitoring.insights_service import MAX_BACKLOG, Stream
from compute_node.sampling import CPU, MAX_TEXT_BYTES, ActiveSession, Totals
from compute_node.sampling.collector import MAX_TEXTS, Collector, Sample
from compute_node.sampling.differences import add_differences
from compute_node.sampling.statements import Statements

POSTGRES, MYSQL = Dialect.POSTGRES, Dialect.MYSQL


def session(text, engine_id=""):
    names = dict.fromkeys(("user", "host", "database", "application", "session_type"), "")
    return ActiveSession(wait=CPU, text=text, engine_id=engine_id, **names)


@pytest.mark.parametrize(
    ("dialect", "text", "expected"),
    [
        (POSTGRES, "select t1.a,\n 1.5e-3, .5, 0x1F, $12;", "select t1.a, ?, ?, ?, ?"),
        (POSTGRES, r"select 'a''b', 'c\', E'd\'e', U&'f', x'00'", "select ?, ?, ?, ?, ?"),
        (POSTGRES, "select $a$ $$ ' $a$, $$b$$, a$b$c", "select ?, ?, a$b$c"),
        (POSTGRES, "a /* b /* c */ ' */ d -- e\nf", "a d f"),
        (POSTGRES, 'select "it\'s 1", größe2 from t', 'select "it\'s 1", größe2 from t'),
        (POSTGRES, "select date'2020-01-01', 'trunca", "select date?, ?"),
        (MYSQL, r"""select 'a\'b', "c", 0xFF, 1e3, _utf8'x'""", "select ?, ?, ?, ?, _utf8?"),
        (MYSQL, "select `it's`, 1st, 12ab from t # c", "select `it's`, 1st, 12ab from t"),
        (MYSQL, "select 1--1, 2*/* a */3 -- b", "select ?--?, ?* ?"),
        (MYSQL, "select /*!80000 '*/', */ a", "select ?, a"),
    ],
)
def test_literals_and_comments_are_removed(dialect, text, expected):
    assert tokenized(text, dialect) == expected


_TEMPLATES = {
    POSTGRES: (
        "ALTER ROLE a PASSWORD {} VALID UNTIL 'x'",
        "create /* ' /* */ \" */ user a encrypted password--'\n{}",
        "create subscription s connection {} publication p",
        "create user mapping for a server s options (user 'a\\', password {})",
        "select * from dblink({}, 'select 1') as t(a int)",
    ),
    MYSQL: (
        "CREATE USER 'a'@'%' IDENTIFIED BY {}, b IDENTIFIED BY {}",
        "alter user `'` /*!80000 identified by {} */ replace {}",
        "set password = {}",
    ),
}
_QUOTINGS = {
    "standard": lambda text: "'" + text.replace("'", "''") + "'",
    "backslash": lambda text: "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'",
    POSTGRES: lambda text: f"$q${text}$q$",
    MYSQL: lambda text: '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"',
}
_PIECES = ("'", '"', "\\", "`", "$$", "--", "/*", "*/", "/*!", "#", "\n", " ", ";", "é", "1", "e")


@pytest.mark.parametrize("dialect", Dialect)
def test_no_password_is_reported_however_it_is_quoted_or_truncated(dialect):
    chance = random.Random(1)
    for _ in range(3000):
        password = "ZZ".join(chance.choices(_PIECES, k=chance.randint(2, 5)))
        quote = _QUOTINGS[chance.choice(("standard", "backslash", dialect))]
        text = chance.choice(_TEMPLATES[dialect]).replace("{}", quote(password))
        text = text[: chance.choice((None, chance.randrange(len(text))))]
        assert "Z" not in repr(Statements(dialect).of(session(text, "7"))), text


@pytest.mark.parametrize("dialect", Dialect)
def test_any_text_is_tokenized(dialect):
    chance = random.Random(2)
    for _ in range(2000):
        text = "".join(chance.choices((*_PIECES, "$", "a", ".", "\0"), k=chance.randrange(30)))
        assert len(tokenized(text, dialect)) <= len(text)
    for piece in (*_PIECES, "$a", "1e", "'\\", "/* "):  # a quadratic tokenizer would not finish
        tokenized(piece * 10_000, dialect)


def test_a_statement_keeps_its_tokenized_id_and_gets_the_servers_text():
    statements = Statements(POSTGRES)
    first = statements.of(session("begin; select 1", "7"))
    assert statements.of(session("begin;  select 2")).tokenized == first.tokenized
    assert statements.of(session("begin; select 2", "7")).sql != first.sql
    statements.set_engine_text("7", "select $1")
    later = statements.of(session("begin; select 3", "7")).tokenized
    assert later == (first.tokenized.id, "select ?")
    assert Statements(POSTGRES).tokenized("7").id == later.id


def test_a_text_is_clipped_between_characters():
    text = Statements(POSTGRES).of(session("a" + "é" * MAX_TEXT_BYTES)).sql.text
    assert len(text.encode()) == MAX_TEXT_BYTES - 1


def test_counter_differences_handle_new_reset_and_unchanged_entries():
    before = {"same": "1 5", "more": "2 10", "evicted": "9 90", "gone": "1 1"}
    now = [
        ("same", "a", "1 5"),
        ("more", "b", "5 11.5"),
        ("new", "b", "1 1"),
        ("evicted", "c", "2 3"),
    ]
    sums = {}
    add_differences(sums, before, map(Totals._make, now))
    assert sums == {"b": [4, 2.5], "c": [2, 3]}


class ManyStatements:
    dialect, limitation = POSTGRES, ""

    async def sessions(self):
        return [session(f"select {number}", "7") for number in range(2 * MAX_TEXTS)]

    async def totals(self):
        return None


async def test_sessions_beyond_the_limit_of_texts_are_still_counted():
    sample = await Collector(ManyStatements()).sample(1)
    assert sum(each.count for each in sample.message.sessions) == 2 * MAX_TEXTS
    assert len({each.tokenized_id for each in sample.message.sessions}) == 1
    assert len(sample.texts) == MAX_TEXTS + 1


def put(stream, time_s, **texts):
    stream.put(Sample(InsightsSample(time_s=time_s), texts))


async def test_a_text_is_sent_when_it_is_new_changed_or_old():
    stream = Stream()
    for time_s, text in ((1, "x"), (2, "x"), (3, "y"), (2, "z"), (4, "y"), (301, "y")):
        put(stream, time_s, a=text)
    sent = [await stream.get() for _ in range(5)]
    assert [each.time_s for each in sent] == [1, 2, 3, 4, 301]
    assert [each.texts.get("a") for each in sent] == ["x", None, "y", None, "y"]


async def test_a_slow_caller_loses_the_oldest_samples_but_no_text():
    stream = Stream()
    for time_s in range(1, MAX_BACKLOG + 11):
        put(stream, time_s, a="x")
    first = await stream.get()
    assert (first.time_s, dict(first.texts)) == (11, {"a": "x"})


async def test_an_ended_stream_first_returns_its_queued_samples():
    stream = Stream()
    put(stream, 1, a="x")
    stream.put(None)
    assert (await stream.get()).time_s == 1
    assert await stream.get() is None
