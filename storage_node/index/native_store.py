"""Lets C read an image store from any thread (native_store.c).

C calls the LMDB that the Python package contains or links to. The package does not promise to
export those functions. If a build hides them, the storage node refuses to start.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from ctypes import c_char_p, c_void_p
from functools import cache
from importlib import import_module
from typing import Final

from boreal.errors import BadUsage
from boreal.system import libraries
from storage_node.index.image_format import lz4_library
from storage_node.index.image_store import ImageStore

_LMDB_FUNCTIONS: Final = (
    *("env_create", "env_set_maxdbs", "env_open", "env_set_mapsize", "env_close"),
    *("txn_begin", "txn_abort", "dbi_open", "cursor_open", "cursor_close", "cursor_get"),
)
"""The names of the LMDB functions that C calls, in the order of the fields of `struct lmdb`."""
_PREFIXES: Final = ("mdb_", "mdb09_")
"""The symbol prefixes under which LMDB's functions are looked up. From version 3 on, the lmdb
package contains two LMDBs, of which 0.9 writes the stores.
"""


class _Store(ctypes.Structure):
    """An image store as C sees it: `struct native_store` in native_store.h."""

    _fields_ = (
        *((name, c_void_p) for name in ("lmdb", "decompress")),
        *((name, c_char_p) for name in ("directory", "table", "aad_prefix")),
        *((name, c_void_p) for name in ("environment", "transaction", "cursor")),
    )


class NativeStore:
    """C's read-only snapshot of an image store. Implements `database.Snapshot`.

    The store's database renews it and closes it.
    """

    def __init__(self, store: ImageStore) -> None:
        """Prepare C's snapshot of a store.

        C can read it once the database's writing thread has renewed it for the first time.
        """
        self._library = libraries.load("boreal_pages")
        self._store = _Store(
            ctypes.addressof(lmdb_functions()),
            ctypes.cast(lz4_library().LZ4_decompress_safe, c_void_p),
            os.fsencode(store.database.directory),
            store.table,
            store.format.aad_prefix,
        )
        self.address = ctypes.addressof(self._store)
        store.database.keep_current(self)

    def renew(self) -> None:
        """Move C's read transaction to the last commit."""
        self._library.boreal_store_renew(ctypes.byref(self._store))

    def close(self) -> None:
        """Close C's handle on the database file. `renew` opens it again."""
        self._library.boreal_store_close(ctypes.byref(self._store))


@cache
def lmdb_functions() -> ctypes.Array[c_void_p]:
    """Look up LMDB's functions in the lmdb package. Raises BadUsage if this build hides them."""
    for prefix in _PREFIXES:
        with suppress(AttributeError, ImportError, OSError):  # not under this prefix
            library = ctypes.CDLL(import_module("lmdb.cpython").__file__)
            found = [ctypes.cast(library[prefix + name], c_void_p) for name in _LMDB_FUNCTIONS]
            return (c_void_p * len(found))(*found)
    raise BadUsage(
        "this build of the Python package lmdb does not export LMDB's functions, which page reads "
        "need. Install its wheel: pip install --force-reinstall --only-binary lmdb lmdb==3.0.0"
    )
