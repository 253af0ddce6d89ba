"""The gRPC service Queries."""

from __future__ import annotations

from typing import Any

from boreal.rpc.generated import warehouse_query_pb2 as pb
from boreal.rpc.generated.warehouse_query_pb2_grpc import QueriesServicer
from boreal.threads import in_thread
from warehouse.interfaces import Replication
from warehouse.query.namespaces import Namespaces


class QueriesService(QueriesServicer):
    """See proto/warehouse_query.proto."""

    def __init__(self, namespaces: Namespaces, replication: Replication) -> None:
        self._namespaces = namespaces
        self._replication = replication

    async def DropNamespace(
        self, request: pb.DropNamespaceRequest, context: Any
    ) -> pb.DropNamespaceResponse:
        """It can be repeated."""
        await in_thread(self._namespaces.drop, request.namespace)
        return pb.DropNamespaceResponse()
