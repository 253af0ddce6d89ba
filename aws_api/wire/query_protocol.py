"""Parser for the query protocol: a form whose field names are paths into the parameters.

Example: `Action=CreateDBCluster&Version=2014-10-31&Tags.Tag.1.Key=team`. An empty structure has no
fields; an empty list is its bare name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any
from urllib.parse import parse_qsl

from botocore.model import (
    ListShape,
    MapShape,
    OperationModel,
    Shape,
    StructureShape,
)

from aws_api.wire.constraints import check, check_members, constraint_error, joined
from aws_api.wire.errors import AwsError, InvalidRequest, Violation
from aws_api.wire.message import Request
from aws_api.wire.model import Service, wire_name
from aws_api.wire.scalars import from_text

type Tree = dict[str, str | "Tree"]
"""Form fields nested by the parts of their names: {"Tags": {"Tag": {"1": {"Key": "team"}}}}."""

_MAX_FIELDS = 40_000
"""The most fields in a form: enough for the 1 MB that PutMetricData may have."""
_MAX_DEPTH = 32
_POSITION = re.compile(r"[1-9][0-9]{0,5}", re.ASCII)


def read(service: Service, request: Request) -> tuple[str, dict[str, Any]]:
    """Return the operation and its parameters, from both the body and the query string."""
    tree = _tree([*request.query, *_fields(request.body)])
    action, version = tree.pop("Action", None), tree.pop("Version", None)
    if not isinstance(action, str) or not action:
        raise AwsError("MissingAction", "The request must contain the parameter Action", status=400)
    operation = _operation(service, action, version)
    shape = operation.input_shape
    if shape is not None:
        return action, _structure(shape, tree, "")
    for name in tree:
        raise _unknown(name, action)
    return action, {}


def _fields(body: bytes) -> list[tuple[str, str]]:
    if body.count(b"&") >= _MAX_FIELDS:
        raise InvalidRequest(Violation.MALFORMED, f"The body has more than {_MAX_FIELDS} fields")
    try:
        return parse_qsl(body.decode(), keep_blank_values=True, errors="strict")
    except ValueError:
        raise InvalidRequest(Violation.MALFORMED, "The body is not a form in UTF-8") from None


def _operation(service: Service, action: str, version: object) -> OperationModel:
    operation = service.operation(action)
    if operation is None or version != service.model.api_version:
        given = version if isinstance(version, str) else "NO_VERSION_SPECIFIED"
        message = f"Could not find operation {action} for version {given}"
        raise InvalidRequest(Violation.UNKNOWN_OPERATION, message)
    return operation


def _tree(fields: Iterable[tuple[str, str]]) -> Tree:
    root: Tree = {}
    for name, value in fields:
        *parts, last = name.split(".", _MAX_DEPTH)
        node = root
        for part in parts:
            child = node.setdefault(part, {})
            if isinstance(child, str):
                raise InvalidRequest(Violation.MALFORMED, f"{name} is given below a plain value")
            node = child
        if last in node:
            raise InvalidRequest(Violation.MALFORMED, f"{name} is given more than once")
        node[last] = value
    return root


def _value(shape: Shape, node: str | Tree, path: str) -> Any:
    containers = {"structure": _structure, "list": _list, "map": _map}
    if read_container := containers.get(shape.type_name):
        return read_container(shape, node, path)
    if not isinstance(node, str):
        raise constraint_error(path, f"Member must be a {shape.type_name}")
    return from_text(shape, node, path)


def _structure(shape: StructureShape, node: str | Tree, path: str) -> dict[str, Any]:
    found: dict[str, Any] = {}
    names = {wire_name(member, name): name for name, member in shape.members.items()}
    for key, child in _tree_at(node, path).items():
        name = names.get(key, key if key in shape.members else None)
        if name is None or name in found:
            raise _unknown(joined(path, key), shape.name)
        found[name] = _value(shape.members[name], child, joined(path, key))
    check_members(shape, found, path)
    return found


def _list(shape: ListShape, node: str | Tree, path: str) -> list[Any]:
    found = []
    if node != "":
        wrapper = shape.member.serialization.get("name", "member")
        items, path = _unwrapped(_tree_at(node, path), {wrapper, "member"}, path)
        found = [_value(shape.member, child, where) for child, where in _in_order(items, path)]
    check(shape, found, path)
    return found


def _map(shape: MapShape, node: str | Tree, path: str) -> dict[str, Any]:
    items, path = _unwrapped(_tree_at(node, path), {"entry"}, path) if node else ({}, path)
    key_name = shape.key.serialization.get("name", "key")
    value_name = shape.value.serialization.get("name", "value")
    found: dict[str, Any] = {}
    for child, where in _in_order(items, path):
        entry = _tree_at(child, where)
        if entry.keys() != {key_name, value_name}:
            raise constraint_error(where, f"Member must have {key_name} and {value_name}, only")
        key = _value(shape.key, entry[key_name], f"{where}.{key_name}")
        if key in found:
            raise InvalidRequest(Violation.MALFORMED, f"{where} repeats an earlier {key_name}")
        found[key] = _value(shape.value, entry[value_name], f"{where}.{value_name}")
    check(shape, found, path)
    return found


def _tree_at(node: str | Tree, path: str) -> Tree:
    if isinstance(node, str):
        raise constraint_error(path, "Member must not be a plain value")
    return node


def _unwrapped(items: Tree, wrappers: set[str], path: str) -> tuple[Tree, str]:
    """Descend past the wrapper, such as `Tag` in `Tags.Tag.1`, in a list's or map's form fields.
    Return the fields below it, and their path.
    """
    for key in items:
        if key not in wrappers:
            raise _unknown(f"{path}.{key}", path)
    if len(items) > 1:
        raise InvalidRequest(Violation.MALFORMED, f"{path} is given in two ways")
    return _tree_at(items[key], f"{path}.{key}"), f"{path}.{key}"


def _in_order(items: Tree, path: str) -> Iterator[tuple[str | Tree, str]]:
    for key in items:
        if _POSITION.fullmatch(key) is None:
            raise _unknown(f"{path}.{key}", path)
    for key in sorted(items, key=int):
        yield items[key], f"{path}.{key}"


def _unknown(path: str, within: str) -> InvalidRequest:
    return InvalidRequest(Violation.UNKNOWN, f"{within} has no parameter {path}")
