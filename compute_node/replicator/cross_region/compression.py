"""Compresses one call's messages with a shared zstd context, so that small ones compress well."""

from __future__ import annotations

from compression import zstd
from typing import Final

from boreal.errors import CorruptData
from boreal.rpc.generated.region_data_pb2 import Compressed

MAX_MESSAGE_BYTES: Final = 2 * 1024 * 1024
_LEVEL: Final = 1
_MAX_WINDOW_LOG: Final = 23
"""The log2 of the largest zstd window, which bounds the memory that a sender can make us take."""


class Compressor:
    """Compresses the messages of one call with a shared zstd context."""

    def __init__(self) -> None:
        self._zstd = zstd.ZstdCompressor(_LEVEL)

    def compress(self, data: bytes) -> Compressed:
        """Compress the next message, so that it can be decompressed without any later one."""
        packed = self._zstd.compress(data, zstd.ZstdCompressor.FLUSH_BLOCK)
        return Compressed(data=packed, size_bytes=len(data))


class Decompressor:
    """Decompresses the messages of one call, in the order in which they were compressed."""

    def __init__(self) -> None:
        options = {int(zstd.DecompressionParameter.window_log_max): _MAX_WINDOW_LOG}
        self._zstd = zstd.ZstdDecompressor(options=options)

    def decompress(self, message: Compressed) -> bytes:
        """Decompress the next message. Raises CorruptData."""
        if message.size_bytes > MAX_MESSAGE_BYTES:
            raise CorruptData(f"another region sent a message of {message.size_bytes:,} bytes")
        try:
            data = self._zstd.decompress(message.data, message.size_bytes + 1)
        except (zstd.ZstdError, EOFError) as error:
            raise CorruptData(f"another region's data does not decompress: {error}") from error
        if len(data) != message.size_bytes:
            raise CorruptData("another region's data does not have the size that it states")
        return data
