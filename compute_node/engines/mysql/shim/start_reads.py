"""The blocks that mysqld reads at its start, which the shim prefetches. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from boreal.engines.mysql import binlog
from boreal.engines.mysql.items import NO_SPACE, PAGE_BYTES
from boreal.engines.mysql.volume_state import VolumeFile, VolumeState

_REQUEST_BLOCKS = 64
_HEADER_BLOCKS = 4
"""The number of leading blocks that InnoDB checks in every tablespace."""
_UNDO_BLOCKS = 320
"""The leading blocks of an undo tablespace: 128 rollback segment headers and cached undo logs."""
_DICTIONARY_BLOCKS = 192
"""The leading blocks of mysql.ibd: the roots and first leaves of the data dictionary's tables."""
_BINLOG_BLOCKS = 1024
"""The most blocks to prefetch of the last binlog, which MySQL reads to its end.

The rest of a larger one is left to sequential read-ahead.
"""
_UNDO = re.compile(r"undo_\d+|.*\.ibu")


class BlockRange(NamedTuple):
    """A range of consecutive blocks in the file `name`."""

    name: str
    first: int
    blocks: int


def start_reads(state: VolumeState) -> list[BlockRange]:
    """Return the block ranges that mysqld reads at its start, in about the order of their use."""
    tablespaces = [file for file in state.files.values() if file.space != NO_SPACE]
    binlogs = [file for file in state.files.values() if binlog.FILE_NAME.fullmatch(file.name)]
    ranges = [BlockRange(file.name, 0, _HEADER_BLOCKS) for file in tablespaces]
    for file in tablespaces:
        if _UNDO.fullmatch(file.name):
            ranges.extend(_head(file, _UNDO_BLOCKS))
    for file in tablespaces:
        if file.name == "mysql.ibd":
            ranges.extend(_head(file, _DICTIONARY_BLOCKS))
    if binlogs:
        ranges.extend(_head(max(binlogs, key=lambda file: file.number), _BINLOG_BLOCKS))
    return ranges


def _head(file: VolumeFile, blocks: int) -> Iterator[BlockRange]:
    for first in range(0, min(blocks, -(-file.size_bytes // PAGE_BYTES)), _REQUEST_BLOCKS):
        yield BlockRange(file.name, first, _REQUEST_BLOCKS)
