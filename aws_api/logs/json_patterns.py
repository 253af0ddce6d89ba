"""Filter patterns for events that are JSON documents. Pure.

    pattern   = "{" either "}"
    either    = both {"||" both}
    both      = condition {"&&" condition}
    condition = "(" either ")" | selector (operator value | IS NULL|TRUE|FALSE | NOT EXISTS)
    selector  = "$" {".name" | ".*" | "[index]" | "[*]" | "['name']"}

A condition holds if it does for one of the selected values. `*` in a value stands for any text.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Sequence
from typing import Any, Final

from aws_api.logs.arguments import invalid
from aws_api.wire.errors import AwsError

QUOTED: Final = r'"(?:[^"\\]|\\.)*+"'
NO_REGEX: Final = 'Boreal has no regular expressions. Put a term with a percent sign in "quotes"'

_Test = Callable[[Any], bool]
_Step = str | int | None
"""A step of a selector: a member's name, an index, or None for every member or element."""

_MAX_DEPTH: Final = 32
_STEP: Final = re.compile(r"\.([\w@-]++)|\.?\['([^']*+)'\]|\[([0-9]{1,9})\]|\.\*|\[\*\]")
_VALUE: Final = re.compile(rf'{QUOTED}|[^\s"(){{}}&|=<>!]++', re.DOTALL)
_NUMBER: Final = re.compile(r"[+-]?[0-9]++(\.[0-9]++)?([eE][+-]?[0-9]++)?")
_OPERATOR: Final = re.compile(r"!=|<=|>=|=|<|>")
_IS: Final = re.compile(r"IS\s++(NULL|TRUE|FALSE)\b", re.IGNORECASE | re.ASCII)
_NOT_EXISTS: Final = re.compile(r"NOT\s++EXISTS\b", re.IGNORECASE)
_ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_CONSTANTS: Final = {"NULL": None, "TRUE": True, "FALSE": False}


def refusal(why: str) -> AwsError:
    """The error for a pattern that is malformed or not implemented."""
    return invalid(f"Invalid filter pattern: {why}.")


def unquote(term: str) -> str:
    """The text of a term that may be in double quotes."""
    return re.sub(r'\\(["\\])', r"\1", term[1:-1]) if term.startswith('"') else term


def parse(pattern: str) -> Callable[[str], bool]:
    """Compile a JSON filter pattern into a function that tests a message.

    A message that is not JSON never matches. Raises AwsError.
    """
    test = _Parser(pattern).pattern()

    def matches(message: str) -> bool:
        try:
            document = json.loads(message)
        except ValueError, RecursionError:
            return False
        return isinstance(document, dict | list) and test(document)

    return matches


class _Parser:
    """A recursive-descent parser of JSON filter patterns, with a method for each grammar rule."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0

    def _take(self, wanted: str | re.Pattern[str]) -> re.Match[str] | None:
        while self._text[self._at : self._at + 1].isspace():
            self._at += 1
        compiled = re.compile(re.escape(wanted)) if isinstance(wanted, str) else wanted
        if found := compiled.match(self._text, self._at):
            self._at = found.end()
        return found

    def _expect(self, wanted: str | re.Pattern[str], what: str = "") -> str:
        if found := self._take(wanted):
            return found[0]
        raise refusal(f"expected {what or wanted} at character {self._at + 1}")

    def pattern(self) -> _Test:
        """Parse the whole text."""
        self._expect("{")
        test = self._either(0)
        self._expect("}")
        self._expect(re.compile(r"\Z"), "the end")
        return test

    def _either(self, depth: int) -> _Test:
        tests = [self._both(depth)]
        while self._take("||"):
            tests.append(self._both(depth))
        return lambda document: any(test(document) for test in tests)

    def _both(self, depth: int) -> _Test:
        tests = [self._condition(depth)]
        while self._take("&&"):
            tests.append(self._condition(depth))
        return lambda document: all(test(document) for test in tests)

    def _condition(self, depth: int) -> _Test:
        if self._take("("):
            if depth == _MAX_DEPTH:
                raise refusal(f"parentheses are nested deeper than {_MAX_DEPTH}")
            inner = self._either(depth + 1)
            self._expect(")")
            return inner
        steps = self._selector()
        if self._take(_NOT_EXISTS):
            return lambda document: not _select(document, steps)
        if found := self._take(_IS):
            constant = _CONSTANTS[found[1].upper()]
            return lambda document: any(each is constant for each in _select(document, steps))
        test = _comparison(self._expect(_OPERATOR, "an operator"), self._expect(_VALUE, "a value"))
        return lambda document: any(map(test, _select(document, steps)))

    def _selector(self) -> list[_Step]:
        self._expect("$", "a selector such as $.name")
        steps: list[_Step] = []
        while found := _STEP.match(self._text, self._at):
            name, quoted, index = found.groups()
            steps.append(int(index) if index else name or quoted)
            self._at = found.end()
        if not steps:
            raise refusal(f"expected .name or [index] at character {self._at + 1}")
        return steps


def _select(document: Any, steps: Sequence[_Step]) -> list[Any]:
    values = [document]
    for step in steps:
        values = [child for value in values for child in _children(value, step)]
    return values


def _children(value: Any, step: _Step) -> Sequence[Any]:
    match value, step:
        case dict(), None:
            return list(value.values())
        case dict(), str() if step in value:
            return [value[step]]
        case list(), None:
            return list(value)
        case list(), int() as index:
            return list(value[index : index + 1])
    return ()


def _comparison(relation: str, given: str) -> _Test:
    if given.startswith("%"):
        raise refusal(NO_REGEX)
    number = json.loads(given.lstrip("+")) if _is_json_number(given) else None
    if relation in _ORDERS:
        if number is None:
            raise refusal(f"{relation} takes a number")
        return lambda value: type(value) in {int, float} and _ORDERS[relation](value, number)
    parts, wanted = unquote(given).split("*"), relation == "="

    def test(value: Any) -> bool:
        if value is None or isinstance(value, dict | list):
            return False
        if number is not None and type(value) in {int, float}:
            return bool(value == number) is wanted
        return _fits(value if isinstance(value, str) else json.dumps(value), parts) is wanted

    return test


def _is_json_number(text: str) -> bool:
    return _NUMBER.fullmatch(text) is not None and re.match(r"[+-]?0[0-9]", text) is None


def _fits(text: str, parts: Sequence[str]) -> bool:
    """Whether `text` consists of `parts` with any text between them. It never backtracks."""
    if len(parts) == 1:
        return text == parts[0]
    first, *middle, last = parts
    at = len(first)
    for part in middle:
        if (at := text.find(part, at)) < 0:
            return False
        at += len(part)
    return text.startswith(first) and text.endswith(last) and at <= len(text) - len(last)
