"""Protobuf messages on a socket without gRPC: each follows its length, in four bytes."""

from __future__ import annotations

import asyncio

from google.protobuf.message import Message


def encode(message: Message) -> bytes:
    """Serialize a message, with its four-byte length in front."""
    data = message.SerializeToString()
    return len(data).to_bytes(4) + data


async def read[M: Message](reader: asyncio.StreamReader, kind: type[M]) -> M | None:
    """Read the next length-prefixed message from a trusted peer; None once it has gone."""
    try:
        return kind.FromString(
            await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        )
    except asyncio.IncompleteReadError, ConnectionError:
        return None
