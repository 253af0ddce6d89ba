"""GetLogEvents and FilterLogEvents: pages of events in the order of time, then of arrival."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from aws_api.logs import patterns
from aws_api.logs.arguments import group_name, invalid
from aws_api.logs.tables import Group, Tables
from aws_api.rds.context import Parameters, Result

_PAGE_EVENTS: Final = 10_000
_PAGE_BYTES: Final = 1 << 20
_SEARCHED_BYTES: Final = 4 << 20
"""How many bytes of events one call searches. It then returns a token even without a match, so that
other calls get their turn.
"""
_LATEST: Final = 2**63 - 1
_TOKEN: Final = re.compile(r"([fb])/([0-9]{1,19})-([0-9]{1,19})")


class _Row(NamedTuple):
    at_ms: int
    id: int
    stream_id: int
    ingested_ms: int
    size_bytes: int
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class _Token:
    """A pagination token: a direction, and the position just after the event with this time and
    id.
    """

    forward: bool
    at_ms: int
    id: int

    def __str__(self) -> str:
        return f"{'f' if self.forward else 'b'}/{self.at_ms}-{self.id}"

    @classmethod
    def past(cls, row: _Row, *, forward: bool) -> _Token:
        """The token for the page that continues beyond the event `row`, in the given direction."""
        return cls(forward=forward, at_ms=row.at_ms, id=row.id if forward else row.id - 1)


def _token(parameters: Parameters, *, from_head: bool) -> _Token:
    if "nextToken" not in parameters:
        forward = parameters.get("startFromHead", from_head)
        return _Token(forward=forward, at_ms=0 if forward else _LATEST, id=0)
    found = _TOKEN.fullmatch(parameters["nextToken"])
    if found is None or max(int(found[2]), int(found[3])) > _LATEST:
        raise invalid("The specified nextToken is invalid.")
    return _Token(forward=found[1] == "f", at_ms=int(found[2]), id=int(found[3]))


def _rows(tables: Tables, column: str, key: int, times: range, token: _Token) -> Iterator[_Row]:
    """Yield the events of a log stream or a log group, starting at a pagination token.

    SQLite seeks by time and id only if the time is one value, hence the two queries.
    """
    beyond, order = (">", "asc") if token.forward else ("<=", "desc")
    select = (
        "select at_ms, id, stream_id, ingested_ms, size_bytes,"  # noqa: S608
        " iif(typeof(message) = 'text', message, decrypted(message))"
        f" from events where {column} = ? and"
    )
    first, last = times.start, times.stop - 1
    if token.forward:
        first = max(first, min(token.at_ms + 1, _LATEST))
    else:
        last = min(last, token.at_ms - 1)
    queries = [(f"at_ms between ? and ? order by at_ms {order}, id {order}", (first, last))]
    if token.at_ms in times:
        queries.insert(
            0, (f"at_ms = ? and id {beyond} ? order by id {order}", (token.at_ms, token.id))
        )
    for query, arguments in queries:
        with closing(tables.connection.execute(f"{select} {query}", (key, *arguments))) as rows:
            yield from map(_Row._make, rows)


def _page(
    rows: Iterator[_Row], most: int, wanted: Callable[[_Row], bool] = lambda _: True
) -> tuple[list[_Row], _Row | None]:
    """Collect one page of matching rows. Also return the last row examined, if more follow."""
    found: list[_Row] = []
    found_bytes = searched_bytes = 0
    last = None
    for row in rows:
        if searched_bytes >= _SEARCHED_BYTES:
            return found, last
        if wanted(row):
            found_bytes += row.size_bytes
            if len(found) == most or (found and found_bytes > _PAGE_BYTES):
                return found, last
            found.append(row)
        searched_bytes += row.size_bytes
        last = row
    return found, None


def _times(tables: Tables, group: Group, parameters: Parameters, *, with_end: bool) -> range:
    start, end = parameters.get("startTime", 0), parameters.get("endTime", _LATEST)
    if start > end:
        raise invalid("startTime must not be later than endTime.")
    return range(max(start, group.oldest_ms(tables.now_ms)), end + with_end)


def _shown(row: _Row) -> Result:
    return {"timestamp": row.at_ms, "message": row.message, "ingestionTime": row.ingested_ms}


def get_events(tables: Tables, parameters: Parameters) -> Result:
    """Handle GetLogEvents. At the end of a stream it returns the token that it was given."""
    group = tables.group(group_name(parameters))
    stream = tables.stream(group, parameters["logStreamName"])
    token = _token(parameters, from_head=False)
    times = _times(tables, group, parameters, with_end=False)
    rows = _rows(tables, "stream_id", stream.id, times, token)
    found = sorted(_page(rows, parameters.get("limit", _PAGE_EVENTS))[0])
    if found:
        backward = _Token.past(found[0], forward=False)
        forward = _Token.past(found[-1], forward=True)
    else:
        backward = replace(token, forward=False)
        # Nothing lies before the token, so whatever arrives later is new to the caller.
        forward = token if token.forward else _Token(forward=True, at_ms=0, id=0)
    return {
        "events": [_shown(row) for row in found],
        "nextForwardToken": str(forward),
        "nextBackwardToken": str(backward),
    }


def filter_events(tables: Tables, parameters: Parameters) -> Result:
    """Handle FilterLogEvents: return a page of matching events. The last page has no token."""
    matches = patterns.parse(parameters.get("filterPattern", ""))
    group = tables.group(group_name(parameters))
    names = _chosen_streams(tables, group, parameters)
    token = _token(parameters, from_head=True)
    times = _times(tables, group, parameters, with_end=True)
    column, key = ("stream_id", min(names)) if len(names) == 1 else ("group_id", group.id)
    found, last = _page(
        _rows(tables, column, key, times, token) if names else iter(()),
        parameters.get("limit", _PAGE_EVENTS),
        lambda row: row.stream_id in names and matches(row.message),
    )
    return {
        "events": [
            {
                "logStreamName": names[row.stream_id],
                **_shown(row),
                "eventId": f"{row.at_ms:020}{row.id:020}",
            }
            for row in found
        ],
        "searchedLogStreams": [],
        "nextToken": str(_Token.past(last, forward=token.forward)) if last else None,
    }


def _chosen_streams(tables: Tables, group: Group, parameters: Parameters) -> dict[int, str]:
    """The names of the streams that a FilterLogEvents call searches, by their id."""
    prefix = parameters.get("logStreamNamePrefix", "")
    if "logStreamNames" not in parameters:
        return {
            each.id: each.name for each in tables.streams(group) if each.name.startswith(prefix)
        }
    if prefix:
        raise invalid("Give logStreamNames or logStreamNamePrefix, not both.")
    named = (tables.find_stream(group, name) for name in parameters["logStreamNames"])
    return {each.id: each.name for each in named if each}
