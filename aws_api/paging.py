"""Pagination for all services. Pure.

A token names the last entry of its page by that entry's sort key, and the next page begins after
that key. Entries that are added or deleted between two calls therefore shift no others.
"""

from __future__ import annotations

import json
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from operator import gt, itemgetter, lt
from typing import Any, Final

from aws_api.wire.errors import AwsError

_MAX_DIGITS: Final = 18

Key = tuple[str | float, ...]
"""An entry's sort key. It must be unique among entries that can be deleted one by one."""


def page[T](
    found: Iterable[T],
    key: Callable[[T], Key],
    token: str | None,
    most: int,
    code: str,
    *,
    descending: bool = False,
) -> tuple[list[T], str | None]:
    """Sort `found` by `key`, and return at most `most` entries after `token`, and the next token.

    Entries with equal keys keep their order, and are told apart by their position among those.
    Raises AwsError with `code` for a token of another list.
    """
    seen: Counter[Key] = Counter()
    keyed: list[tuple[Key, T]] = []
    for entry in found:
        seen[own := key(entry)] += 1
        keyed.append(((*own, -seen[own] if descending else seen[own]), entry))
    keyed.sort(key=itemgetter(0), reverse=descending)
    if token:
        is_after = lt if descending else gt
        try:
            last = tuple(json.loads(urlsafe_b64decode(token)))
            keyed = [each for each in keyed if is_after(each[0], last)]
        except ValueError, TypeError, RecursionError:
            raise _invalid(code) from None
    shown = [entry for _, entry in keyed[:most]]
    return shown, _token(keyed[most - 1][0]) if len(keyed) > most else None


def by(*members: str) -> Callable[[Mapping[str, Any]], Key]:
    """The sort key that consists of these members of a response's structure."""

    def value(member: Any) -> Any:
        return member.timestamp() if isinstance(member, datetime) else member or ""

    return lambda entry: tuple(value(entry.get(name)) for name in members)


def as_given(_entry: object) -> Key:
    """The sort key for a list that no call changes. Its order is kept."""
    return ()


def number(token: str | None, code: str) -> int:
    """Parse a token that is a row's id or a file offset; 0 without a token.

    Raises AwsError with `code` for any other text.
    """
    if token and (not token.isdecimal() or len(token) > _MAX_DIGITS):
        raise _invalid(code)
    return int(token or 0)


def _token(key: Key) -> str:
    text = json.dumps(key, ensure_ascii=False, separators=(",", ":"))
    return urlsafe_b64encode(text.encode(errors="surrogatepass")).decode()


def _invalid(code: str) -> AwsError:
    return AwsError(code, "The pagination token is invalid.")
