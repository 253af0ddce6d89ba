"""Decoding of JSON and CBOR documents against a shape. A null counts as an absent member."""

from __future__ import annotations

import io
import json
from collections.abc import Callable
from functools import lru_cache
from typing import Any, NoReturn

import cbor2
from botocore.model import Shape, StructureShape

from aws_api.wire import timestamps
from aws_api.wire.constraints import check, check_members, constraint_error, joined
from aws_api.wire.errors import InvalidRequest, Violation
from aws_api.wire.model import wire_name
from aws_api.wire.scalars import from_document

_MAX_DEPTH = 32
_CBOR_BYTES = 1024 * 1024
"""The size limit of a CBOR body, which is CloudWatch's. Each byte can be a map, which takes 64
bytes in memory.
"""


def load_json(body: bytes) -> object:
    """Parse a JSON body. An empty body means {}."""
    try:
        return json.loads(body.decode() or "{}", parse_constant=_refuse_constant)
    except ValueError, RecursionError:
        raise InvalidRequest(
            Violation.MALFORMED, "The body is not a JSON document in UTF-8"
        ) from None


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is Python's, not JSON's")


def load_cbor(body: bytes) -> object:
    """Parse a CBOR body. An empty body means {}."""
    if len(body) > _CBOR_BYTES:
        raise InvalidRequest(Violation.INVALID, f"The body is larger than {_CBOR_BYTES} bytes")
    stream = io.BytesIO(body or cbor2.dumps({}))
    try:
        document = cbor2.load(
            stream,
            semantic_decoders=_TagDecoders({timestamps.CBOR_TAG: _epoch_time}),
            max_depth=_MAX_DEPTH,
            allow_duplicate_keys=False,
            strict_hashable_types=True,
        )
    except cbor2.CBORDecodeError:
        message = "The body is not a CBOR document with unique text keys and no tag but 1"
        raise InvalidRequest(Violation.MALFORMED, message) from None
    if stream.read(1):
        raise InvalidRequest(Violation.MALFORMED, "The body continues after its CBOR document")
    return document


class _TagDecoders(dict[int, Callable[..., object]]):
    """The decoders of the allowed CBOR tags, which refuse any other tag.

    cbor2 would otherwise compile regular expressions and expand shared values.
    """

    def __missing__(self, tag: int) -> Callable[..., NoReturn]:
        return _refuse_tag


def _refuse_tag(*_: object) -> NoReturn:
    raise ValueError("the protocol has no such tag")


def _epoch_time(seconds: object, *_: object) -> object:
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError("a time is a number")
    return timestamps.read(seconds, "unixtimestamp")


def read(shape: Shape, raw: object, path: str = "", *, depth: int = 0) -> Any:
    """Validate a parsed JSON or CBOR value against the model's `shape`, and convert it to boto3's
    types. `path` names the value in errors.
    """
    if depth > _MAX_DEPTH:
        raise constraint_error(path, f"Member must not be nested deeper than {_MAX_DEPTH}")
    match shape.type_name, raw:
        case "structure", dict():
            return _structure(shape, raw, path, depth)
        case "list", list():
            found: Any = [
                read(shape.member, item, f"{path}[{i}]", depth=depth + 1)
                for i, item in enumerate(raw)
            ]
        case "map", dict():
            found = {
                read(shape.key, key, f"{path} (key)"): read(
                    shape.value, value, joined(path, str(key)), depth=depth + 1
                )
                for key, value in raw.items()
            }
        case (("structure" | "list" | "map"), _):
            raise constraint_error(path, f"Member must be a {shape.type_name}")
        case _:
            return from_document(shape, raw, path)
    check(shape, found, path)
    return found


def _structure(
    shape: StructureShape, raw: dict[str, object], path: str, depth: int
) -> dict[str, Any]:
    names, found = _names(shape), {}
    for key, value in raw.items():
        if key not in names:
            where = joined(path, str(key))  # CBOR has binary keys too
            raise InvalidRequest(Violation.UNKNOWN, f"{shape.name} has no parameter {where}")
        if value is not None and value is not cbor2.undefined:
            name = names[key]
            found[name] = read(shape.members[name], value, joined(path, key), depth=depth + 1)
    check_members(shape, found, path)
    return found


@lru_cache(maxsize=1024)
def _names(shape: StructureShape) -> dict[str, str]:
    """Member names by wire name. Cached: a Data API call has thousands of structures."""
    return {wire_name(member, name): name for name, member in shape.members.items()}
