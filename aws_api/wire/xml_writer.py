"""XML serialization for the query protocol."""

from __future__ import annotations

import re
from typing import Any
from xml.sax.saxutils import escape

from botocore.model import Shape

from aws_api.wire.model import wire_name
from aws_api.wire.results import expect_type, members, scalar

_ILLEGAL = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Characters that XML cannot contain, even escaped."""


def element(name: str, content: str) -> str:
    """Wrap markup in an element. `name` comes from a model and is not escaped."""
    return f"<{name}>{content}</{name}>"


def text(value: str) -> str:
    """Escape text. Illegal characters become U+FFFD; \\r is escaped because parsers drop it."""
    return escape(_ILLEGAL.sub("\ufffd", value), {"\r": "&#13;"})


def content(shape: Shape, value: Any, path: str = "") -> str:
    """Serialize a value without its tags. Raises Internal if it does not fit its shape."""
    match shape.type_name:
        case "structure":
            return "".join(
                element(wire_name(member, name), content(member, item, where))
                for name, member, item, where in members(shape, value, path)
            )
        case "list":
            name = shape.member.serialization.get("name", "member")
            expect_type(shape, value, path)
            items = (content(shape.member, item, f"{path}[{i}]") for i, item in enumerate(value))
            return "".join(element(name, item) for item in items)
        case "map":
            return "".join(element("entry", entry) for entry in _entries(shape, value, path))
        case _:
            plain = scalar(shape, value, path, "iso8601")
            return text(plain if isinstance(plain, str) else repr(plain).lower())


def _entries(shape: Shape, value: Any, path: str) -> list[str]:
    expect_type(shape, value, path)
    key_name = shape.key.serialization.get("name", "key")
    value_name = shape.value.serialization.get("name", "value")
    return [
        element(key_name, content(shape.key, key, path))
        + element(value_name, content(shape.value, item, f"{path}.{key}"))
        for key, item in value.items()
    ]
