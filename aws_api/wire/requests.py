"""Request parsing: the inverse of botocore.serialize, with the validation that AWS does."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from botocore.model import OperationModel

from aws_api.wire import json_documents, query_protocol
from aws_api.wire.errors import InvalidRequest, Violation
from aws_api.wire.message import Request
from aws_api.wire.model import Protocol, Service
from boreal.sigv4 import QUERY_PARAMETERS


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """A parsed request."""

    operation: str
    parameters: dict[str, Any]
    """With boto3's types: datetime (in UTC), bytes, and so on."""


def parse(service: Service, request: Request) -> Call:
    """Parse a request. Raises AwsError if the service model does not allow it.

    Unknown parameters are errors. Only unknown HTTP headers are ignored.
    """
    query = tuple(pair for pair in request.query if pair[0] not in QUERY_PARAMETERS)
    request = replace(request, query=query)
    try:
        operation, parameters = _READERS[service.protocol](service, request)
    except InvalidRequest as error:
        raise error.aws_error(service.protocol) from None
    return Call(operation=operation, parameters=parameters)


def _read_json(service: Service, request: Request) -> tuple[str, dict[str, Any]]:
    """Parse the json protocol, where X-Amz-Target is like secretsmanager.GetSecretValue."""
    prefix, _, name = request.headers.get("x-amz-target", "").rpartition(".")
    operation = service.operation(name)
    if operation is None or prefix != service.model.metadata["targetPrefix"]:
        message = f"{service.name} has no operation {name or 'without a name (X-Amz-Target)'}"
        raise InvalidRequest(Violation.UNKNOWN_OPERATION, message)
    return _read_document(operation, request)


def _read_rest_json(service: Service, request: Request) -> tuple[str, dict[str, Any]]:
    """Parse the rest-json protocol, where the path names the operation."""
    for operation in map(service.model.operation_model, service.model.operation_names):
        if (operation.http["method"], operation.http["requestUri"]) == (
            request.method,
            request.path,
        ):
            return _read_document(operation, request)
    message = f"{service.name} has no operation {request.method} {request.path}"
    raise InvalidRequest(Violation.UNKNOWN_OPERATION, message)


def _read_document(operation: OperationModel, request: Request) -> tuple[str, dict[str, Any]]:
    name, shape = operation.name, operation.input_shape
    for unknown, _ in request.query:
        raise InvalidRequest(Violation.UNKNOWN, f"{name} has no parameter {unknown} in its URL")
    raw = json_documents.load(request.body)
    return name, json_documents.read(shape, raw) if shape else {}


_READERS = {
    Protocol.QUERY: query_protocol.read,
    Protocol.JSON: _read_json,
    Protocol.REST_JSON: _read_rest_json,
}
