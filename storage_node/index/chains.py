"""The redo chains of a batch of pages, collected from all layers in one call of C.

The search is in boreal/engines/postgres/native/chains.c.
"""

from __future__ import annotations

import ctypes
from array import array
from collections.abc import Sequence
from ctypes import c_char_p, c_uint32, c_uint64, c_void_p
from typing import Final, NamedTuple

from boreal import libraries
from storage_node.index.last_written import EXTENTS, LastWrittenLsns
from storage_node.index.layer_file import SealedLayer
from storage_node.index.page_table import PageTable, address_of

_NO_MEMORY: Final = -1


class Chains(NamedTuple):
    """The entries of several pages. Only a page's first entry can be a BASE or UNKNOWN."""

    entries: array[int]
    bounds: array[int]
    """Page `n` has `entries[bounds[n] : bounds[n + 1]]`, ascending."""


class _Query(ctypes.Structure):
    """`struct query`."""

    _fields_ = (
        ("sealed", c_char_p),
        ("tables", c_void_p),
        ("marks", c_void_p),
        ("fork", c_char_p),
        *((name, c_void_p) for name in ("blocks", "since", "bounds", "entries")),
        *((name, c_uint64) for name in ("until", "unmarked_to")),
        *((name, c_uint32) for name in ("sealed_count", "table_count", "extents", "count")),
    )


def collect_chains(
    fork: bytes,
    blocks: Sequence[int],
    since: Sequence[int],
    until: int,
    *,
    sealed: Sequence[SealedLayer],
    tables: Sequence[PageTable],
    last_written: LastWrittenLsns,
) -> Chains:
    """See `IndexView.chains`. The layers are oldest first."""
    if len(since) != len(blocks):
        raise ValueError("each block needs an LSN")
    library = libraries.load("boreal_native")
    numbers, floors = array("I", blocks), array("Q", since)
    addresses = array("Q", [table.address for table in tables])
    chains = Chains(array("Q"), array("I", bytes(4 * len(blocks) + 4)))
    query = _Query(
        b"".join([layer.native for layer in sealed]),
        address_of(addresses),
        last_written.address,
        fork,
        *map(address_of, (numbers, floors, chains.bounds)),
        None,
        until,
        last_written.unmarked_to,
        len(sealed),
        len(tables),
        EXTENTS,
        len(blocks),
    )
    result = library.boreal_chains(ctypes.byref(query))
    if result == _NO_MEMORY:
        raise MemoryError("out of memory for the entries of a batch of pages")
    if result >= 0:
        raise sealed[result].damaged("a block")
    try:
        chains.entries.frombytes(ctypes.string_at(query.entries, 8 * chains.bounds[-1]))
    finally:
        library.boreal_chains_free(ctypes.byref(query))
    return chains
