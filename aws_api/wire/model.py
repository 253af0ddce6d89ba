"""AWS service models, loaded from botocore."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from functools import cache
from pathlib import Path

import botocore
from botocore.loaders import Loader
from botocore.model import (
    OperationModel,
    ServiceModel,
    Shape,
    StructureShape,
)

from aws_api.wire.message import Request


class Protocol(Enum):
    """A service's wire protocol."""

    QUERY = "query"
    """A form in, XML out."""
    JSON = "json"
    """JSON both ways; a header names the operation."""
    REST_JSON = "rest-json"
    """JSON both ways; the path names the operation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """An AWS service and its model."""

    name: str
    """As in a signature's scope: rds, rds-data, secretsmanager, sts."""
    protocol: Protocol
    model: ServiceModel

    def operation(self, name: str) -> OperationModel | None:
        """Look up an operation by name."""
        return self.model.operation_model(name) if name in self.model.operation_names else None

    def error(self, code: str) -> StructureShape | None:
        """The shape of an error, by its own name or by its code on the wire."""
        by_name = {shape.name: shape for shape in self.model.error_shapes}
        return by_name.get(code) or self.model.shape_for_error_code(code)


@cache
def service(name: str) -> Service:
    """Load a service model, once.

    Only botocore's bundled data is searched: overrides in ~/.aws/models are for clients.
    """
    data = Path(botocore.__file__).parent / "data"
    loader = Loader(extra_search_paths=[str(data)], include_default_search_paths=False)
    model = ServiceModel(loader.load_service_model(name, "service-2"), name)
    return Service(name=name, protocol=Protocol(model.protocol), model=model)


def guess_service(request: Request) -> Service:
    """Guess the service from the request's protocol, to format errors before authentication."""
    if "x-amz-target" in request.headers:
        return service("secretsmanager")
    if request.headers.get("content-type", "").startswith("application/json"):
        return service("rds-data")
    return service("rds")


def wire_name(shape: Shape, name: str) -> str:
    """The name on the wire of the structure member `name`."""
    return str(shape.serialization.get("name", name))
