"""Offline check of the page store: imported pages, index layers and page images."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import Counter
from pathlib import Path

from boreal.encryption import NO_CIPHER, VolumeCipher
from boreal.engines.interface import PageFormat
from boreal.errors import BorealError, CorruptData, NotMaterializable
from boreal.types import BlockNumber, Lsn, PageKey, format_lsn
from storage_node.check.log import CheckedLog
from storage_node.check.report import Report
from storage_node.config import VolumeLayout
from storage_node.index.copy_plan import is_being_copied
from storage_node.index.entries import PAGE_KEY_BYTES, page_of_key, start_of
from storage_node.index.image_files import LOCATION
from storage_node.index.image_store import FILES_TABLE, ImageStore
from storage_node.index.imported_pages import PageStore
from storage_node.index.layer_file import SealedLayer, layer_path
from storage_node.index.page_index import StoredIndex, stored_index
from storage_node.log.state_file import Base

_STAYS = "nothing: the file is not compacted until its pages are replaced. Check the disk"
_START = "start the node: it rebuilds this layer from its WAL"
_SERVED_BY_PEERS = (
    "nothing on this node: it refuses the page and its peers serve it, until the page's next base "
    "or image. Check the disk"
)


def check_pages(
    layout: VolumeLayout,
    base: Base | None,
    log: CheckedLog,
    report: Report,
    page_format: PageFormat,
    cipher: VolumeCipher = NO_CIPHER,
) -> None:
    """Check everything below pages/ against its checksums and against the WAL.

    Every index entry must point at the start of a record. Whether that record references the page
    is not checked: `boreal verify` compares the pages themselves. A branch's `base` pages are
    checked with the parent volume.
    """
    if not layout.pages.exists():
        return  # nothing was imported yet
    try:
        store = PageStore(layout.pages, page_format, cipher, readonly=True)
    except BorealError as error:
        report.damage(error.message)
        return
    try:
        if store.imported is not None:
            _check_imports(store, report)
        first = store.imported.lsn if store.imported else base.initial_lsn if base else None
        if first is not None and not is_being_copied(layout.pages):
            _check_index(layout.pages / "index", first, log, report, page_format, cipher)
    finally:
        store.close()


def _check_imports(store: PageStore, report: Report) -> None:
    _check_files(store.images, report)
    for fork, blocks in store.imported.forks if store.imported else ():
        read = 0
        for block in range(blocks):
            try:
                store.page(PageKey(fork, BlockNumber(block)))
                read += 1
            except NotMaterializable:
                read += 1  # left out when it was copied
            except BorealError as error:
                report.damage(error.message)
        report.count("imported pages", read)


# --- the index -----------------------------------------------------------------------------------


def _check_index(
    path: Path,
    imported: Lsn,
    log: CheckedLog,
    report: Report,
    page_format: PageFormat,
    cipher: VolumeCipher,
) -> None:
    if not path.exists() and log.start <= imported:
        return  # it is rebuilt from the WAL at the next start
    try:
        with stored_index(path, page_format, cipher) as index:
            _check_layers(path, index, log, report)
            _check_images(index, log, report)
            _check_files(index.store, report)
    except CorruptData as error:
        again = "remove pages/index and start the node: it is rebuilt from the WAL"
        report.damage(error.message, again if log.start <= imported else "")


def _check_layers(path: Path, index: StoredIndex, log: CheckedLog, report: Report) -> None:
    """Check that the layers are intact and contiguous, and that each entry points at a record."""
    reaches = index.layers[0][0] if index.layers else index.sealed_to
    if reaches < log.start:
        report.damage(
            f"the page index needs the WAL from {format_lsn(reaches)}, "
            f"which begins at {format_lsn(log.start)}",
        )
    for begin, end in index.layers:
        if begin != reaches:
            report.damage(
                f"the layers of the page index leave out {format_lsn(reaches)} to "
                f"{format_lsn(begin)}",
            )
        reaches = end
        try:
            layer = SealedLayer(layer_path(path, begin, end))
        except (CorruptData, FileNotFoundError) as error:
            report.damage(f"a layer of the page index: {error}", _START)
            continue
        try:
            _check_entries(layer, log, report)
        finally:
            layer.close()
    if reaches != index.sealed_to or index.sealed_to > log.end:
        report.damage(
            f"the page index says that it reaches to {format_lsn(index.sealed_to)}; its layers end "
            f"at {format_lsn(reaches)}, the WAL at {format_lsn(log.end)}",
        )


def _check_entries(layer: SealedLayer, log: CheckedLog, report: Report) -> None:
    pages = entries = astray = 0
    for page in layer.all():
        pages += 1
        entries += len(page.entries)
        for entry in page.entries:
            start = start_of(entry)
            inside = layer.begin <= start < layer.end
            astray += not inside or (log.whole and not _contains(log.records, start))
    report.count("index pages", pages, size_bytes=layer.path.stat().st_size)
    report.count("index entries", entries)
    if astray:
        report.damage(f"{astray} of {entries} entries in {layer.path} name no record", _START)


def _contains(ascending: array[int], number: int) -> bool:
    at = bisect_left(ascending, number)
    return at < len(ascending) and ascending[at] == number


def _check_images(index: StoredIndex, log: CheckedLog, report: Report) -> None:
    """Check that each page image is intact and not ahead of the WAL."""
    for image in index.images():
        report.count("materialized pages")
        if not (valid := image.valid) or image.lsn > log.end:
            what = "is ahead of the WAL" if valid else "does not match its checksum"
            page = page_of_key(image.key[:PAGE_KEY_BYTES])
            report.damage(
                f"the image of {page} at {format_lsn(image.lsn)} {what}",
                _SERVED_BY_PEERS,
            )


def _check_files(store: ImageStore, report: Report) -> None:
    """Check what compaction relies on: each record's head, and each file's live bytes."""
    if FILES_TABLE not in store.database.tables:
        return  # of an older release
    live, heads = Counter[int](), Counter[int]()
    with store.database.begin() as transaction:
        listed = {file.number: file.live_bytes for file in store.usage(transaction)}
        for key, location in store.cursor(transaction):
            if len(location) == LOCATION.size:
                number, offset, length = LOCATION.unpack(location)
                head = store.format.head(key, length)
                live[number] += length
                heads[number] += store.files.read(number, offset, len(head)) != head
    for number in sorted(listed.keys() | live.keys()):
        path = store.files.path(number)
        report.advance(live[number])
        if heads[number]:
            report.damage(f"{heads[number]} records in {path} have a damaged head", _STAYS)
        if listed.get(number) != live[number]:
            report.damage(f"{path} has {live[number]} live bytes, not {listed.get(number, 0)}")
