"""A YAML reader whose values keep their line numbers, for error messages. Pure.

Only decimal numbers, booleans and null are converted, in the spellings of YAML 1.2; the rest stays
text. (YAML 1.1, which PyYAML implements, would read `no` as a boolean and `12:30` as a number.)
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any, NoReturn

import yaml

from boreal.client.durations import parse_seconds
from boreal.errors import BadUsage

MAX_CHARACTERS = 100_000
_MAX_DEPTH = 12
_SHOWN = 60
_WHOLE = re.compile(r"[-+]?\d{1,18}")
_DECIMAL = re.compile(r"[-+]?(\d{1,18}(\.\d{0,18})?|\.\d{1,18})([eE][-+]?\d{1,2})?")
_WORDS = {
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    **dict.fromkeys(("null", "Null", "NULL", "~", "")),
}


class _Composer(yaml.SafeLoader):
    """A YAML loader that rejects aliases and deep nesting, which can blow up a small document."""

    depth = 0

    def compose_node(self, parent: yaml.Node | None, index: Any) -> yaml.Node:
        """Compose one node and its children."""
        event: Any = self.peek_event()  # type: ignore[no-untyped-call]
        mark: Any = event.start_mark
        if isinstance(event, yaml.AliasEvent):
            raise yaml.MarkedYAMLError(
                problem="an alias (`*name`) is not understood here: write the value itself",
                problem_mark=mark,
            )
        self.depth += 1
        if self.depth > _MAX_DEPTH:
            raise yaml.MarkedYAMLError(
                problem=f"this is more than {_MAX_DEPTH} levels deep", problem_mark=mark
            )
        try:
            return super().compose_node(parent, index)
        finally:
            self.depth -= 1


@dataclass(frozen=True, slots=True)
class Value:
    """A YAML node. Its accessors raise BadUsage, with the line, if the type or range is wrong."""

    source: str
    """The file's name, for messages."""
    node: yaml.Node

    @property
    def place(self) -> str:
        """The value's file and line, for messages."""
        return f"{self.source}, line {self.node.start_mark.line + 1}"

    def refuse(self, message: str) -> NoReturn:
        """Raise BadUsage with this value's file and line."""
        raise BadUsage(f"{self.place}: {message}")

    @property
    def is_list(self) -> bool:
        """Whether the value is a YAML sequence."""
        return isinstance(self.node, yaml.SequenceNode)

    @property
    def has_fields(self) -> bool:
        """Whether the value is a YAML mapping."""
        return isinstance(self.node, yaml.MappingNode)

    @property
    def is_empty(self) -> bool:
        """Whether the value is null or absent."""
        return isinstance(self.node, yaml.ScalarNode) and self.plain() is None

    def text(self) -> str:
        """The scalar as it was written."""
        if not isinstance(self.node, yaml.ScalarNode):
            self.refuse("this must be a word or a text")
        return str(self.node.value).strip()

    def word(self, known: Collection[str], what: str) -> str:
        """Return the value as one of the `known` words.

        `what` names their category in the error message.
        """
        word = self.text()
        if word not in known:
            self.refuse(f"{word[:_SHOWN]!r} is not a {what}; {suggestion(word, known)}")
        return word

    def flag(self) -> bool:
        """Return the value as true or false."""
        if not isinstance(value := self.plain(), bool):
            self.refuse("this must be true or false")
        return value

    def number(self, least: float, most: float) -> float:
        """Return the value as a number from `least` to `most`."""
        found = self.plain()
        if isinstance(found, bool) or not isinstance(found, int | float):
            quotes = ", without quotes" if getattr(self.node, "style", None) else ""
            self.refuse(
                f"{self._shown()} is not a number; write one from {least:g} to {most:g}{quotes}"
            )
        if not least <= found <= most:
            self.refuse(f"{found} is out of bounds; {least:g} to {most:g} is allowed")
        return float(found)

    def count(self, least: int, most: int) -> int:
        """Return the value as an integer from `least` to `most`."""
        found = self.number(least, most)
        if not found.is_integer():
            self.refuse(f"{found} is not a whole number; write one from {least} to {most}")
        return int(found)

    def duration_s(self, least_s: float, most_s: float) -> float:
        """Return the value as a duration in seconds, from `least_s` to `most_s`."""
        try:
            found = parse_seconds(self.text() if isinstance(self.node, yaml.ScalarNode) else "")
        except ValueError as error:
            self.refuse(f"{self._shown()} is not a duration: {error}; write 500ms, 10s or 1m30s")
        if not least_s <= found <= most_s:
            self.refuse(f"{self.text()} is out of bounds; {least_s:g}s to {most_s:g}s is allowed")
        return found

    def items(self) -> list[Value]:
        """The items of a sequence."""
        if not isinstance(self.node, yaml.SequenceNode):
            self.refuse("this must be a list, each item after a `-`")
        return [Value(self.source, each) for each in self.node.value]

    def fields(self, known: Collection[str] | None = None) -> dict[str, Value]:
        """The fields of a mapping. Unknown and repeated names are rejected."""
        if not isinstance(self.node, yaml.MappingNode):
            self.refuse("this must be `name: value` lines")
        found: dict[str, Value] = {}
        for key_node, node in self.node.value:
            key = Value(self.source, key_node)
            name = key.text() if known is None else key.word(known, "known field")
            if name in found:
                key.refuse(f"`{name}` appears twice; remove one")
            found[name] = Value(self.source, node)
        return found

    def names(self) -> list[Value]:
        """Return a mapping's keys as `Value`s, each with its own line number."""
        return [Value(self.source, key) for key, _ in self.node.value] if self.has_fields else []

    def plain(self) -> Any:
        """The value as Python's str, int, float, bool, None, list or dict."""
        if isinstance(self.node, yaml.MappingNode):
            return {name: value.plain() for name, value in self.fields().items()}
        if isinstance(self.node, yaml.SequenceNode):
            return [value.plain() for value in self.items()]
        text = str(self.node.value)
        if getattr(self.node, "style", None) is not None:  # quoted, or a block
            return text
        if _WHOLE.fullmatch(text):
            return int(text)
        if _DECIMAL.fullmatch(text):
            return float(text)
        return _WORDS.get(text, text)

    def _shown(self) -> str:
        return (
            repr(self.text()[:_SHOWN]) if isinstance(self.node, yaml.ScalarNode) else "a list here"
        )


def read(text: str, source: str) -> Value:
    """Parse a YAML document. Raises BadUsage, with the line, if it is not valid."""
    if len(text) > MAX_CHARACTERS:
        raise BadUsage(f"{source} has {len(text)} characters; {MAX_CHARACTERS} are the limit")
    try:
        node = yaml.compose(text, Loader=_Composer)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line = f", line {mark.line + 1}" if mark else ""
        raise BadUsage(f"{source}{line}: {error.problem or error.context}{_hint(text)}") from error
    except yaml.YAMLError as error:
        raise BadUsage(f"{source} is not valid YAML: {error}") from error
    if node is None:
        raise BadUsage(f"{source} is empty; `boreal experiment show` has examples")
    return Value(source, node)


def _hint(text: str) -> str:
    """Return an error message's suffix that points out a tab or no-break space; empty without one.

    Both look like a space, but are not one to YAML.
    """
    for number, line in enumerate(text.splitlines(), 1):
        if found := re.search(r"^ *\t|(?:^ *|:|-)\xa0", line):
            what = "a tab" if found[0].endswith("\t") else "a no-break space"
            return f"; line {number} has {what}, which must be a plain space"
    return ""


def suggestion(word: str, known: Collection[str]) -> str:
    """Suggest the closest known word, or list them all."""
    near = get_close_matches(word.lower(), known, n=1)
    if near:
        return f"did you mean `{near[0]}`?"
    return f"there are {', '.join(sorted(known))}" if known else "there are none"
