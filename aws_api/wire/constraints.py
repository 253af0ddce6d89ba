"""Validation of the constraints in a service model: length, range, pattern and enumeration.

botocore's validator checks no maximum, pattern or enumeration and reports only text. The parsers
apply these checks to each value as they decode it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Any

from botocore.model import Shape, StructureShape

from aws_api.wire.errors import InvalidRequest, Violation

_NUMBERS = frozenset({"integer", "long", "float", "double"})
_MEASURED = frozenset({"string", "blob", "list", "map"})
_BITS = {"integer": 31, "long": 63}
_JAVA_CLASSES = {
    r"[\p{L}\p{M}\p{N}\p{P}\p{S}\p{Zs}]": r"[^\x00-\x1f\x7f-\x9f\u2028\u2029]",
    r"\w-_": r"\w\-",
    r"\uD800\uDC00-\uDBFF\uDFFF": r"\U00010000-\U0010FFFF",
    r"\p{Print}": "[ -~]",
    r"\p{L}": r"\w",
    r"\p{N}": r"\d",
    r"\p{C}": r"\x00-\x1f\x7f-\x9f",
    r"\p{Z}": " \u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000",
}
"""Python's equivalents of the Java character classes that the models use and `re` lacks."""


def constraint_error(path: str, constraint: str) -> InvalidRequest:
    """The error for a violated constraint, in AWS's wording."""
    message = f"Value at '{path}' failed to satisfy constraint: {constraint}"
    return InvalidRequest(Violation.INVALID, message)


def check(shape: Shape, value: Any, path: str) -> None:
    """Raise InvalidRequest unless a scalar, list or map is within its shape's bounds."""
    kind, metadata = shape.type_name, shape.metadata
    if (bits := _BITS.get(kind)) is not None and not -(1 << bits) <= value < 1 << bits:
        raise constraint_error(path, f"Member must be a number of {bits + 1} bits")
    if not metadata:
        return
    if kind in _MEASURED:
        _check_bounds(metadata, len(value), path, "have length")
    elif kind in _NUMBERS:
        _check_bounds(metadata, value, path, "have value")
    if kind == "string":
        _check_text(metadata, value, path)


def _check_bounds(metadata: Mapping[str, Any], size: float, path: str, verb: str) -> None:
    if size < metadata.get("min", size):
        raise constraint_error(
            path, f"Member must {verb} greater than or equal to {metadata['min']}"
        )
    if size > metadata.get("max", size):
        raise constraint_error(path, f"Member must {verb} less than or equal to {metadata['max']}")


def _check_text(metadata: Mapping[str, Any], value: str, path: str) -> None:
    allowed = metadata.get("enum")
    if allowed is not None and value not in allowed:
        raise constraint_error(path, f"Member must satisfy enum value set: [{', '.join(allowed)}]")
    pattern = metadata.get("pattern")
    if pattern is not None and _compiled(pattern).fullmatch(value) is None:
        raise constraint_error(path, f"Member must satisfy regular expression pattern: {pattern}")


@lru_cache(maxsize=1024)
def _compiled(pattern: str) -> re.Pattern[str]:
    """Compile a model's pattern for Python.

    Some nest repetitions: (?:-?[a-zA-Z0-9]+)*. Backtracking would take minutes on a 30-letter name
    that does not match. A possessive inner quantifier accepts the same strings.
    """
    flags = re.UNICODE if r"\p{" in pattern else re.ASCII  # Java's \w and \d are ASCII
    for theirs, ours in _JAVA_CLASSES.items():
        pattern = pattern.replace(theirs, ours)
    return re.compile(re.sub(r"\]\+\)(?=[*+{])", "]++)", pattern), flags)


def check_members(shape: StructureShape, members: Collection[str], path: str) -> None:
    """Raise InvalidRequest if a required member is missing or a union has not exactly one."""
    for name in shape.required_members:
        if name not in members:
            message = f"The request must contain the parameter {joined(path, name)}"
            raise InvalidRequest(Violation.MISSING, message)
    if shape.is_tagged_union and len(members) != 1:
        raise constraint_error(path, f"Member must have exactly one of: {', '.join(shape.members)}")


def joined(path: str, name: str) -> str:
    """The path of a structure's member."""
    return f"{path}.{name}" if path else name
