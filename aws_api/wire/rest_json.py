"""Parser for the rest-json protocol.

The model gives each member's location: the path, the query string, a header, or the JSON body.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any
from urllib.parse import parse_qsl, unquote

from botocore.model import OperationModel, Shape, StructureShape

from aws_api.wire import json_documents
from aws_api.wire.constraints import check, check_members
from aws_api.wire.errors import InvalidRequest, Violation
from aws_api.wire.message import Request
from aws_api.wire.model import Service
from aws_api.wire.scalars import from_text

_LABEL = re.compile(r"\\\{(\w+)(\\\+)?\\\}")
"""{Name} or, for one that may have slashes, {Name+}; as re.escape writes it."""
_HEADER_ITEM = re.compile(r'\s*(?:"((?:[^"\\]|\\.)*)"|([^,]*))\s*(?:,|$)')


@dataclass(frozen=True, slots=True, kw_only=True)
class _Route:
    operation: OperationModel
    method: str
    path: re.Pattern[str]
    fixed: frozenset[tuple[str, str]]
    """Query parameters that are part of the operation's URI in the model."""


def read(service: Service, request: Request) -> tuple[str, dict[str, Any]]:
    """The operation and its parameters."""
    route, labels = _find(service, request)
    query: dict[str, list[str]] = {}
    for name, text in request.query:
        if (name, text) not in route.fixed:
            query.setdefault(name, []).append(text)
    shape = route.operation.input_shape
    found: dict[str, Any] = {}
    if shape is not None:
        found = {
            **_located(shape, labels, query, request.headers),
            **_from_body(shape, request.body),
        }
        check_members(shape, found, "")
    for name in query:
        raise InvalidRequest(Violation.UNKNOWN, f"{route.operation.name} has no parameter {name}")
    return route.operation.name, found


def _find(service: Service, request: Request) -> tuple[_Route, dict[str, str]]:
    for route in _routes(service):
        match = route.path.fullmatch(request.path)
        if match and request.method == route.method and route.fixed <= set(request.query):
            return route, {name: unquote(text) for name, text in match.groupdict().items()}
    message = f"{service.name} has no operation {request.method} {request.path}"
    raise InvalidRequest(Violation.UNKNOWN_OPERATION, message)


@cache
def _routes(service: Service) -> tuple[_Route, ...]:
    """Most specific first: /functions/all before /functions/{Name}."""
    operations = map(service.model.operation_model, service.model.operation_names)
    routes = [_route(operation) for operation in operations]
    return tuple(sorted(routes, key=lambda route: (route.path.groups, -len(route.fixed))))


def _route(operation: OperationModel) -> _Route:
    path, _, query = operation.http["requestUri"].partition("?")
    return _Route(
        operation=operation,
        method=operation.http["method"],
        path=re.compile(_LABEL.sub(_group, re.escape(path))),
        fixed=frozenset(parse_qsl(query, keep_blank_values=True)),
    )


def _group(label: re.Match[str]) -> str:
    return f"(?P<{label[1]}>{'.+' if label[2] else '[^/]+'})"


def _located(
    shape: StructureShape,
    labels: Mapping[str, str],
    query: dict[str, list[str]],
    headers: Mapping[str, str],
) -> dict[str, Any]:
    """Decode the members outside the body, and remove them from `query`."""
    found: dict[str, Any] = {}
    # A map in the query string takes all remaining parameters, so it comes last.
    for name, member in sorted(shape.members.items(), key=lambda item: item[1].type_name == "map"):
        key = member.serialization.get("name", name)
        match member.serialization.get("location"):
            case "uri":
                found[name] = from_text(member, labels[key], name, "iso8601")
            case "querystring" if member.type_name == "map":
                found[name] = {key: _from_query(member.value, key, query) for key in list(query)}
            case "querystring" if key in query:
                found[name] = _from_query(member, key, query)
            case "header" if key.lower() in headers:
                found[name] = _from_header(member, headers[key.lower()], name)
            case "headers":
                found[name] = _prefixed(key.lower(), headers)
    return {name: value for name, value in found.items() if value != {}}


def _from_query(shape: Shape, name: str, query: dict[str, list[str]]) -> Any:
    texts = query.pop(name)
    if shape.type_name == "list":
        found = [from_text(shape.member, text, name, "iso8601") for text in texts]
        check(shape, found, name)
        return found
    if len(texts) > 1:
        raise InvalidRequest(Violation.MALFORMED, f"{name} is given more than once")
    return from_text(shape, texts[0], name, "iso8601")


def _from_header(shape: Shape, text: str, name: str) -> Any:
    if shape.type_name != "list":
        return from_text(shape, text, name, "rfc822")
    items = [
        quoted.replace('\\"', '"') or plain.strip()
        for quoted, plain in _HEADER_ITEM.findall(text)[:-1]  # the last match is the empty end
    ]
    return [from_text(shape.member, item, name, "rfc822") for item in items]


def _prefixed(prefix: str, headers: Mapping[str, str]) -> dict[str, str]:
    return {
        name.removeprefix(prefix): text for name, text in headers.items() if name.startswith(prefix)
    }


def _from_body(shape: StructureShape, body: bytes) -> dict[str, Any]:
    payload = shape.serialization.get("payload")
    if payload is None:
        raw = json_documents.load(body)
        if not isinstance(raw, dict):
            raise InvalidRequest(Violation.MALFORMED, "The body is not a JSON object")
        return json_documents.read_members(shape, raw)
    member = shape.members[payload]
    if not body:
        return {}
    if member.type_name in {"blob", "string"}:
        return {payload: body if member.type_name == "blob" else body.decode(errors="replace")}
    return {payload: json_documents.read(member, json_documents.load(body), payload)}
