"""A storage node of the tests that can also be compared with others, as `boreal verify` does."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from boreal.engines.page_digest import digest_pages
from boreal.rpc.edge import fork_from_wire
from boreal.rpc.generated import storage_pb2
from tests.compute_node.fleet_node import FleetNode


class DigestNode(FleetNode):
    """Has a digest, and counts the pages it sends."""

    pages_sent = 0

    async def get_pages(
        self, request: storage_pb2.GetPagesRequest
    ) -> AsyncIterator[storage_pb2.PageImages]:
        async for images in super().get_pages(request):
            self.pages_sent += len(images.exists)
            yield images

    async def DigestPages(self, request: Any, context: Any) -> storage_pb2.PageDigest:  # noqa: N802
        await self._enter("DigestPages", request.volume)
        pages: list[bytes | None] = []
        for asked in request.ranges:
            known = self.pages.get(fork_from_wire(asked.fork), [])
            wanted = range(asked.first_block, asked.first_block + asked.count)
            pages += [known[block] if block < len(known) else None for block in wanted]
        return storage_pb2.PageDigest(sha256=digest_pages(pages))
