"""Values that fit the shapes of a service model, for property tests."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Any

from botocore.model import Shape
from hypothesis import strategies as st

_LETTERS = st.characters(
    codec="utf-8", exclude_categories=["Cc"], exclude_characters="\ufffe\uffff"
)
_TEXT = st.text(_LETTERS | st.sampled_from("\t\r\n"), max_size=9)
_PLAIN = st.text("abcXYZ019-_.~+%&=?", min_size=1, max_size=9)
_MOMENTS = st.datetimes(
    datetime(1970, 1, 2),  # noqa: DTZ001 - the zone is told aside
    datetime(2200, 1, 1),  # noqa: DTZ001
    timezones=st.just(UTC),
)
_ANSWERED: dict[str, st.SearchStrategy[Any]] = {
    "blob": st.binary(max_size=9),
    "boolean": st.booleans(),
    "integer": st.integers(-(1 << 31), (1 << 31) - 1),
    "long": st.integers(-(1 << 63), (1 << 63) - 1),
    "float": st.floats(allow_nan=False),
    "double": st.floats(allow_nan=False),
    "timestamp": _MOMENTS,
    "string": _TEXT,
}
_DEPTH = 5
_CONTAINERS = frozenset({"structure", "list", "map"})


def parameters(shape: Shape, depth: int = 0) -> st.SearchStrategy[Any]:
    """What a client may send as `shape`. No structure is empty: a form has no way to say so."""
    least = shape.metadata.get("min", 0)
    most = min(least + 2, shape.metadata.get("max", least + 2))
    match shape.type_name:
        case "structure":
            return _structure(shape, depth, parameters).filter(lambda found: found or not depth)
        case "list":
            item = parameters(shape.member, depth + 1)
            least = max(least, "location" in shape.serialization)  # a URL has no empty lists
            return st.lists(item, min_size=least, max_size=most)
        case "map":
            key, value = (parameters(part, depth + 1) for part in (shape.key, shape.value))
            return st.dictionaries(key, value, min_size=max(least, 1), max_size=most)
        case _:
            return _sent(shape, least)


def _sent(shape: Shape, least: int) -> st.SearchStrategy[Any]:
    """A scalar within its shape's bounds."""
    match shape.type_name:
        case "string":
            return _string(shape, least, shape.metadata.get("max", 1 << 20))
        case "blob":
            return st.binary(min_size=least, max_size=least + 9)
        case "integer" | "long" if "min" in shape.metadata:
            return st.integers(least, shape.metadata.get("max", (1 << 31) - 1))
        case kind:
            return _ANSWERED[kind]


def results(shape: Shape, depth: int = 0) -> st.SearchStrategy[Any]:
    """What a service may answer as `shape`; a model's bounds are for requests only."""
    match shape.type_name:
        case "structure":
            return _structure(shape, depth, results)
        case "list":
            return st.lists(results(shape.member, depth + 1), max_size=2)
        case "map":
            return st.dictionaries(_TEXT, results(shape.value, depth + 1), max_size=2)
        case "string" if "location" in shape.serialization:
            return _PLAIN
        case kind:
            return _ANSWERED[kind]


def _structure(shape: Shape, depth: int, of: Any) -> st.SearchStrategy[dict[str, Any]]:
    members = shape.members
    if depth >= _DEPTH:  # some shapes contain themselves
        members = {
            name: member
            for name, member in members.items()
            if member.type_name not in _CONTAINERS or name in shape.required_members
        }
    made = {name: of(member, depth + 1) for name, member in members.items()}
    if shape.is_tagged_union:
        return st.one_of([st.fixed_dictionaries({name: value}) for name, value in made.items()])
    required = {name: made.pop(name) for name in shape.required_members}
    return st.fixed_dictionaries(required, optional=made)


def _string(shape: Shape, least: int, most: int) -> st.SearchStrategy[str]:
    if allowed := shape.metadata.get("enum"):
        return st.sampled_from(allowed)
    pattern = shape.metadata.get("pattern", ".*")
    if pattern not in {".*", r"[\s\S]*"}:
        return _matching(pattern, least, most)
    if "location" in shape.serialization:
        return _PLAIN.map(lambda text: text.ljust(least, "a")[:most])
    return _TEXT.map(lambda text: text.ljust(least, "a")[:most])


def _matching(pattern: str, least: int, most: int) -> st.SearchStrategy[str]:
    pattern = re.sub(r"\\p\{\w+\}", "a-z", pattern).replace(r"\w-_", r"\w\-")
    if re.fullmatch(pattern, "ab01"):  # a name of some kind; to make one by the pattern is slow
        texts = st.text("abcdef012", min_size=1, max_size=9).map("a".__add__)
    else:
        texts = st.from_regex(pattern, fullmatch=True, alphabet=st.characters(codec="ascii"))
    # Most patterns end in something that may be repeated.
    texts = texts.map(lambda text: text.ljust(least, text[-1:] or "a"))
    return texts.filter(lambda text: len(text) <= most and re.fullmatch(pattern, text))
