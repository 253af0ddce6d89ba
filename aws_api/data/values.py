"""Conversion of a request's `SqlParameter` values to PostgreSQL's parameter format."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from aws_api.wire.errors import AwsError

UNKNOWN = 0
"""The type of a parameter that PostgreSQL is to infer."""
TEXT = 25
_BOOLEAN, _BYTEA, _BIGINT, _DOUBLE = 16, 17, 20, 701
_HINTED = {
    "DATE": 1082,
    "DECIMAL": 1700,
    "JSON": 3802,
    "TIME": 1083,
    "TIMESTAMP": 1114,
    "UUID": 2950,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Value:
    """A parameter value. `data` is None for NULL. Only bytea is sent in binary format."""

    type_oid: int
    data: bytes | None
    binary: bool = False


def values_by_name(
    parameters: Iterable[Mapping[str, Any]], *, strict: bool = False
) -> dict[str, Value]:
    """Read the `parameters` of a request, or one of its `parameterSets`.

    A string without a type hint is text if `strict`, as on AWS; otherwise it has no type.
    """
    values: dict[str, Value] = {}
    for parameter in parameters:
        name = parameter.get("name") or ""
        if not f"_{name}".isidentifier() or not name:
            message = f"Named parameter syntax is invalid, input: {name}"
            raise AwsError("ValidationException", message, status=400)
        if name in values:
            raise AwsError("BadRequestException", f"Duplicate parameter {name}")
        string_oid = _HINTED.get(parameter.get("typeHint") or "", TEXT if strict else UNKNOWN)
        values[name] = _value(name, parameter.get("value") or {}, string_oid)
    return values


def encoded(text: str) -> bytes:
    """Encode as UTF-8. Raises PostgreSQL's own error for text that it cannot store."""
    try:
        data = text.encode()
    except UnicodeEncodeError:  # a lone surrogate, which JSON allows
        data = b"\0"
    if b"\0" in data:  # libpq would treat it as the terminator
        message = 'ERROR: invalid byte sequence for encoding "UTF8"; SQLState: 22021'
        raise AwsError("DatabaseErrorException", message)
    return data


def _value(name: str, field: Mapping[str, Any], string_oid: int) -> Value:
    match [member for member in field if field[member] is not None]:
        case ["isNull"] if field["isNull"]:
            return Value(type_oid=UNKNOWN, data=None)
        case ["stringValue"]:
            return Value(type_oid=string_oid, data=encoded(field["stringValue"]))
        case ["blobValue"]:
            return Value(type_oid=_BYTEA, data=bytes(field["blobValue"]), binary=True)
        case ["arrayValue"]:
            message = "Array parameters are not supported."
            raise AwsError("ValidationException", message, status=400)
        case [("booleanValue" | "longValue" | "doubleValue") as member]:
            type_oid, convert = _PLAIN[member]
            return Value(type_oid=type_oid, data=convert(field[member]).encode())
    message = f"Parameter {name} must have exactly one value"
    raise AwsError("BadRequestException", message)


_PLAIN: Mapping[str, tuple[int, Callable[[Any], str]]] = {
    "booleanValue": (_BOOLEAN, lambda value: "t" if value else "f"),
    "longValue": (_BIGINT, lambda value: str(int(value))),
    "doubleValue": (_DOUBLE, lambda value: repr(float(value))),
}
