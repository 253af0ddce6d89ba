"""Goal: the service `logs` pages, filters, expires and evicts as documented.

Method: the real store on a simulated clock. Each result is serialized by the wire layer, so it
must fit AWS's model; one test goes through boto3 and its paginators.
"""

from __future__ import annotations

import asyncio
import json
import random

import pytest

from aws_api.logs import patterns, reading, tables
from aws_api.logs.service import CloudWatchLogs
from aws_api.logs.store import Destination, LogStore, deliver
from aws_api.logs.tables import DAY_MS, Event
from aws_api.sqlite_file import used_bytes
from aws_api.wire import responses
from aws_api.wire.errors import AwsError
from aws_api.wire.model import service
from tests.support.aws_api.serving import REGION, client, serving

NOW_MS = 1_800_000_000_000
LIMIT_BYTES = 1 << 20
GROUP = {"logGroupName": "/g"}
STREAM = {**GROUP, "logStreamName": "a"}


class Logs:
    def __init__(self, path):
        self.now_ms = NOW_MS
        self.store = LogStore(path, lambda: self.now_ms / 1000, LIMIT_BYTES)
        self.handler = CloudWatchLogs(self.store, REGION)

    async def __call__(self, operation, **parameters):
        result = await self.handler(operation, parameters, None)
        return json.loads(responses.answer(service("logs"), operation, result, "").body or "{}")

    async def refusal(self, operation, **parameters):
        with pytest.raises(AwsError) as refused:
            await self(operation, **parameters)
        return refused.value

    async def write(self, events, stream="a"):
        to = Destination(group="/g", stream=stream)
        await self.store.run(lambda tables: deliver(tables, to, [Event(*x) for x in events]))

    async def messages(self, **parameters):
        found, token = [], {}
        while True:
            page = await self("FilterLogEvents", **GROUP, **parameters, **token)
            found += [each["message"] for each in page["events"]]
            if "nextToken" not in page:
                return found
            token = {"nextToken": page["nextToken"]}


@pytest.fixture
def logs(tmp_path):
    made = Logs(tmp_path / "logs.sqlite")
    yield made
    made.store.close()


def numbered(count):
    """Three events have each time."""
    return [(NOW_MS - 1000 + number // 3, str(number)) for number in range(count)]


@pytest.mark.parametrize("forward", [True, False])
async def test_tokens_visit_each_event_once_and_then_repeat(logs, forward):
    await logs.write(numbered(20))
    pages, token = [], {}
    while True:
        page = await logs("GetLogEvents", **STREAM, limit=4, startFromHead=forward, **token)
        following = {"nextToken": page["nextForwardToken" if forward else "nextBackwardToken"]}
        if following == token:
            break
        pages.insert(len(pages) if forward else 0, [each["message"] for each in page["events"]])
        token = following
    assert [each for page in pages for each in page] == [str(number) for number in range(20)]


@pytest.mark.parametrize("before", [0, 5])
async def test_a_forward_token_finds_what_arrives_later(logs, before):
    await logs.write(numbered(before))
    token = (await logs("GetLogEvents", **STREAM, limit=2))["nextForwardToken"]
    await logs.write([(NOW_MS - 5000, "late"), (0, "no time"), (NOW_MS + 99, "early")])
    page = await logs("GetLogEvents", **STREAM, nextToken=token, startFromHead=True)
    assert [each["message"] for each in page["events"]] == ["late", "no time", "early"]
    assert [each["timestamp"] for each in page["events"]][1:] == [NOW_MS, NOW_MS]


async def test_a_search_interleaves_streams_and_goes_on_after_an_empty_page(logs, monkeypatch):
    monkeypatch.setattr(reading, "_SEARCHED_BYTES", 100)
    events = numbered(30)
    await logs.write(events[:15])
    await logs.write(events[15:], "b")
    assert await logs.messages(filterPattern="9") == ["9", "19", "29"]
    assert await logs.messages(filterPattern="9", startFromHead=False, limit=1) == ["29", "19", "9"]
    assert await logs.messages(filterPattern="9", logStreamNames=["b", "c"]) == ["19", "29"]
    assert await logs.messages(logStreamNamePrefix="c") == []
    times = {"startTime": events[3][0], "endTime": events[6][0]}
    assert await logs.messages(**times) == list("345678")
    assert len((await logs("GetLogEvents", **STREAM, **times))["events"]) == 3


async def test_a_noisy_stream_evicts_only_itself(logs):
    await logs.write(numbered(100), "quiet")
    for batch in range(30):
        await logs.write([(NOW_MS, f"{batch} " + "x" * 1000)] * 100)
    assert await logs.store.run(lambda tables: used_bytes(tables.connection)) <= LIMIT_BYTES
    assert len(await logs.messages(logStreamNames=["quiet"])) == 100
    noisy = await logs.messages(logStreamNames=["a"])
    assert 500 < len(noisy) < 1000
    assert noisy[-1].startswith("29 ")
    first, _ = (await logs("DescribeLogStreams", **GROUP))["logStreams"]
    assert first["storedBytes"] == sum(Event(0, each).size_bytes for each in noisy)


async def test_events_expire(logs):
    await logs.write([(NOW_MS - 2 * DAY_MS, "old"), (NOW_MS, "new")])
    await logs("PutRetentionPolicy", **GROUP, retentionInDays=1)
    assert await logs.messages() == ["new"]
    await logs.store.expire(logs.now_ms / 1000)
    logs.now_ms += 30 * DAY_MS  # a clock that is briefly ahead
    await logs.store.expire(NOW_MS / 1000)
    logs.now_ms = NOW_MS
    await logs("DeleteRetentionPolicy", **GROUP)
    logs.now_ms += 9 * DAY_MS
    await logs.store.expire(logs.now_ms / 1000)
    assert await logs.messages() == ["new"]


async def test_put_log_events_names_what_it_rejects(logs):
    await logs.write([])
    times = [NOW_MS - 15 * DAY_MS, NOW_MS, NOW_MS + DAY_MS]
    events = [{"timestamp": each, "message": str(each)} for each in times]
    rejected = (await logs("PutLogEvents", **STREAM, logEvents=events))["rejectedLogEventsInfo"]
    assert rejected == {"tooOldLogEventEndIndex": 1, "tooNewLogEventStartIndex": 2}
    assert await logs.messages() == [str(NOW_MS)]
    assert "order" in (await logs.refusal("PutLogEvents", **STREAM, logEvents=events[::-1])).message


@pytest.mark.parametrize(
    ("operation", "parameters", "code"),
    [
        ("CreateLogGroup", GROUP, "ResourceAlreadyExistsException"),
        ("CreateLogGroup", {"logGroupName": "h"}, "LimitExceededException"),
        ("CreateLogGroup", {"logGroupName": "h", "kmsKeyId": "k"}, "InvalidParameterException"),
        ("CreateLogStream", STREAM, "ResourceAlreadyExistsException"),
        ("DeleteLogGroup", {"logGroupName": "h"}, "ResourceNotFoundException"),
        ("GetLogEvents", {**GROUP, "logStreamName": "b"}, "ResourceNotFoundException"),
        ("GetLogEvents", {**STREAM, "nextToken": f"f/{'9' * 19}-0"}, "InvalidParameterException"),
        ("FilterLogEvents", {}, "InvalidParameterException"),
        ("PutRetentionPolicy", {**GROUP, "retentionInDays": 2}, "InvalidParameterException"),
        ("StartQuery", {}, "InvalidOperationException"),
    ],
)
async def test_refusals(logs, monkeypatch, operation, parameters, code):
    monkeypatch.setattr(tables, "MAX_GROUPS", 1)
    await logs.write([])
    assert (await logs.refusal(operation, **parameters)).code == code


async def test_boto3_manages_a_group(logs):
    def session(url):
        with client("logs", url) as aws:
            for name in ("/g", "/g2", "other"):
                aws.create_log_group(logGroupName=name, tags={"a": "1"})
            pages = aws.get_paginator("describe_log_groups").paginate(
                logGroupNamePrefix="/g", limit=1
            )
            first, _ = pages.build_full_result()["logGroups"]
            aws.tag_resource(resourceArn=first["logGroupArn"], tags={"b": "2"})
            aws.untag_resource(resourceArn=first["logGroupArn"], tagKeys=["a"])
            assert aws.list_tags_log_group(**GROUP)["tags"] == {"b": "2"}
            aws.create_log_stream(**STREAM)
            aws.put_log_events(**STREAM, logEvents=[{"timestamp": NOW_MS, "message": "a\0ü"}])
            found = aws.filter_log_events(logGroupIdentifier=first["logGroupArn"], interleaved=True)
            assert [each["message"] for each in found["events"]] == ["a\0ü"]
            aws.delete_log_group(**GROUP)
            with pytest.raises(aws.exceptions.ResourceNotFoundException):
                aws.describe_log_streams(**GROUP)

    async with serving(logs.handler) as url:
        await asyncio.to_thread(session, url)


TEXT = 'ERROR:  a "lock" timeout, 50%'
JSON = '{"a": {"n": 5, "t": true, "z": null}, "s": "db-1.x", "l": [{"p": 1}, {"p": 9}], "k.k": 1}'


@pytest.mark.parametrize(
    ("pattern", "message", "expected"),
    [
        *((each, TEXT, True) for each in ("", '" "', "ERROR timeout", r'"a \"lock\""', "-FATAL")),
        *((each, TEXT, True) for each in ("?FATAL ?ERROR", "?FATAL lock", '"50%"')),
        *(
            (each, TEXT, False)
            for each in ("error", "ERROR -lock", "?x1 ?x2", "{ $.a NOT EXISTS }")
        ),
        *((f"{{{each}}}", JSON, True) for each in ("$.a.n = 5.0", "$.a.n>=5", "$.s = db-*x")),
        *((f"{{{each}}}", JSON, True) for each in ("$.l[*].p > 8", "$.l[0].p != 9", "$.*.n = 5")),
        *(
            (f"{{{each}}}", JSON, True)
            for each in ("$.a.t IS TRUE", "$.a.z IS NULL", "$.['k.k']=1")
        ),
        *((f"{{{each}}}", JSON, False) for each in ("$.a.n < 5", "$.b != 1", "$.a.z NOT EXISTS")),
        *((f"{{{each}}}", JSON, False) for each in ("$.a.t > 0", '$.s = "db-1*1.x"', "$.l[2].p=1")),
        ("{ $.a.n = 5 || $.a.n = 6 && $.s = y }", JSON, True),
        ("{ ($.a.n = 5 || $.a.n = 6) && $.s = y }", JSON, False),
        ("{ $.a = 1 }", "[" * 100_000, False),
    ],
    ids=lambda value: str(value)[:30],
)
def test_patterns(pattern, message, expected):
    assert patterns.parse(pattern)(message) is expected


@pytest.mark.parametrize(
    "pattern",
    ["%a.*%", "[a, b]", '"open', "{ $.a = %x% }", "{ $.a > x }", "{ $.a = 1 } b", "{" + "(" * 99],
)
def test_other_patterns_are_refused(pattern):
    with pytest.raises(AwsError, match="Invalid filter pattern"):
        patterns.parse(pattern)


def test_any_pattern_is_understood_or_refused():
    words = [
        *'{}()"\\*?-%= ',
        "$.a",
        "$.l[*]",
        ".p",
        "&&",
        "||",
        "<",
        "1",
        "1e999",
        "+",
        " IS NULL",
    ]
    chance, understood = random.Random(1), 0
    for _ in range(3000):
        pattern = "".join(chance.choices(words, k=chance.randint(1, 5)))
        try:
            matches = patterns.parse(chance.choice(["{%s}", "{$.a.n%s}", "%s"]) % pattern)
        except AwsError:
            continue
        understood += matches(JSON) in {True, False}
    assert understood > 300
