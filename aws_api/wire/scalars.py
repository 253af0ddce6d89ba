"""Decoding of scalars, from text, JSON and CBOR, into boto3's Python types."""

from __future__ import annotations

import base64
import binascii
import re
from datetime import datetime
from typing import Any

from botocore.model import Shape

from aws_api.wire import timestamps
from aws_api.wire.constraints import check, constraint_error

_BOOLEANS = {"true": True, "false": False}
_INTEGER = re.compile(r"[+-]?[0-9]{1,20}", re.ASCII)
_DECIMAL = re.compile(r"[+-]?([0-9]++\.?[0-9]*+|\.[0-9]++)([eE][+-]?[0-9]++)?", re.ASCII)
_SPECIAL = frozenset({"NaN", "Infinity", "-Infinity"})


def from_text(shape: Shape, text: str, path: str) -> Any:
    """Decode a scalar from a form."""
    match shape.type_name:
        case "boolean":
            if text.lower() not in _BOOLEANS:
                raise constraint_error(path, "Member must be true or false")
            return _BOOLEANS[text.lower()]
        case "integer" | "long":
            if _INTEGER.fullmatch(text) is None:
                raise constraint_error(path, "Member must be a whole number")
            value: Any = int(text)
        case "float" | "double":
            if text not in _SPECIAL and _DECIMAL.fullmatch(text) is None:
                raise constraint_error(path, "Member must be a number")
            value = float(text)
        case "timestamp":
            return _timestamp(shape, text, path, "iso8601")
        case "blob":
            value = _blob(text, path)
        case _:
            value = _string(text, path)
    check(shape, value, path)
    return value


def from_document(shape: Shape, raw: object, path: str) -> Any:
    """Decode a scalar from a JSON or CBOR document."""
    match shape.type_name, raw:
        case "string", str():  # first, as the most frequent
            value: Any = _string(raw, path)
        case "boolean", bool():
            return raw
        case (("integer" | "long"), int()) if not isinstance(raw, bool):
            value = raw
        case (("float" | "double"), int() | float()) if not isinstance(raw, bool):
            value = _double(raw, path)
        case (("float" | "double"), str()) if raw in _SPECIAL:
            value = float(raw)
        case "timestamp", str() | int() | float() if not isinstance(raw, bool):
            return _timestamp(shape, raw, path, "unixtimestamp")
        case "timestamp", datetime():
            return raw
        case "blob", bytes():
            value = raw
        case "blob", str():
            value = _blob(raw, path)
        case _:
            raise constraint_error(path, f"Member must be a {shape.type_name}")
    check(shape, value, path)
    return value


def _double(raw: float, path: str) -> float:
    """Convert a JSON number to a float. It may be an integer, as JavaScript writes 1.0 as 1."""
    try:
        return float(raw)
    except OverflowError:
        raise constraint_error(path, "Member must be a number of 64 bits") from None


def _timestamp(shape: Shape, raw: str | float, path: str, default_format: str) -> Any:
    timestamp_format = shape.serialization.get("timestampFormat", default_format)
    try:
        return timestamps.read(raw, timestamp_format)
    except ValueError:
        raise constraint_error(path, f"Member must be a timestamp ({timestamp_format})") from None


def _blob(text: str, path: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:  # ValueError: non-ASCII input
        raise constraint_error(path, "Member must be encoded in Base64") from None


def _string(text: str, path: str) -> str:
    """Validate a string: reject lone surrogates, which JSON can escape but UTF-8 cannot encode."""
    try:
        text.encode()
    except UnicodeEncodeError:
        raise constraint_error(path, "Member must be valid Unicode") from None
    return text
