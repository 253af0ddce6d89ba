"""Crash recovery of the WAL tail: finds how much of the last segment files is valid. Pure.

It uses three kinds of evidence:
- The sidecar's page checksums. They are never ahead of the synced bytes, so after a kill they cover
  exactly what was acknowledged.
- The record CRCs, for the bytes that a stale sidecar does not cover after a power failure.
- Order. A torn write is always at the end, so a bad page *before* a good one is damage.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from boreal.types import PAGE_BYTES, Lsn
from storage_node.log.segment_file import (
    FIRST_IS_CONTRECORD,
    LONG_HEADER_BYTES,
    SEGMENT_PAGES,
    WAL_PAGE_HEADER,
    Tail,
    continuation_end,
    page_is_intact,
)

_ZEROS = bytes(64 * 1024)

LastRecordEnd = Callable[[bytes, Lsn], Lsn | None]
"""A function that finds the last record end in WAL bytes, such as `LogFormat.last_record_end`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentImage:
    """The content and the stored checksums of one WAL segment file, as read from disk."""

    start: Lsn
    data: bytes
    """The file's whole content, 16 MiB."""
    crcs: Sequence[int]
    tail: Tail


@dataclass(frozen=True, slots=True, kw_only=True)
class ProvenTail:
    """The result of crash recovery: how much of the last WAL files is valid."""

    end: Lsn
    """The LSN at which the valid WAL ends, which becomes the SCL."""
    sound: Lsn
    """The page boundary below which the stored checksums are kept; the rest must be recomputed."""
    torn: bool
    """Whether a torn write was found: bytes that the checksums covered are invalid, and
    discarded.
    """
    damaged: tuple[Lsn, ...]
    """Pages below `end` that do not match their checksums and will never be served."""


def prove_tail(images: Sequence[SegmentImage], last_record_end: LastRecordEnd) -> ProvenTail:
    """Find where the valid WAL ends in the last WAL files, given contiguous and oldest first."""
    origin = images[0].start
    verdicts = _verdicts(images)
    sound_pages = _first_without_checksum(images, verdicts)
    while sound_pages and not verdicts[sound_pages - 1]:
        sound_pages -= 1
    torn = sound_pages < len(verdicts)
    damaged = [number for number, sound in enumerate(verdicts[:sound_pages]) if not sound]
    end = origin + sound_pages * PAGE_BYTES if torn else _counted_end(images)
    end_page = (end - origin) // PAGE_BYTES

    if _goes_on(images, end):
        data = b"".join(image.data for image in images)
        anchor = _page_with_record_start(data, end_page, set(damaged))
        if anchor is None:
            anchor = _page_with_synced_continuation(images, end_page)
        if anchor is not None:
            start = anchor * PAGE_BYTES
            end = max(end, last_record_end(data[start:], Lsn(origin + start)) or end)
    return ProvenTail(
        end=Lsn(end),
        sound=Lsn(origin + end_page * PAGE_BYTES),
        torn=torn,
        damaged=tuple(Lsn(origin + number * PAGE_BYTES) for number in damaged),
    )


def _verdicts(images: Sequence[SegmentImage]) -> list[bool]:
    """Whether each WAL page matches its checksum, up to the last page that has one."""
    counted = max((n for n, image in enumerate(images) if image.tail.filled_bytes), default=-1)
    verdicts: list[bool] = []
    for n, image in enumerate(images[: counted + 1]):
        # A segment starts only when the previous one is full, so uncovered pages there are damage.
        pages = SEGMENT_PAGES if n < counted else -(-image.tail.filled_bytes // PAGE_BYTES)
        for number in range(pages):
            at = number * PAGE_BYTES
            whole = n == counted or at + PAGE_BYTES <= image.tail.filled_bytes
            page = image.data[at : at + PAGE_BYTES]
            verdicts.append(whole and page_is_intact(page, number, image.crcs, image.tail))
    return verdicts


def _first_without_checksum(images: Sequence[SegmentImage], verdicts: Sequence[bool]) -> int:
    """The index of the first WAL page whose checksum was never written; else the page count.

    A sidecar spans several disk blocks. After a power failure its tail word may be on disk while a
    block of checksums is not. That is not damage: the record CRCs decide.
    """
    for number, sound in enumerate(verdicts):
        image = images[number // SEGMENT_PAGES]
        if not sound and not image.crcs[number % SEGMENT_PAGES]:
            return number
    return len(verdicts)


def _counted_end(images: Sequence[SegmentImage]) -> int:
    """The end of the WAL according to the checksum files' fill levels."""
    return max(
        (image.start + image.tail.filled_bytes for image in images if image.tail.filled_bytes),
        default=images[0].start,
    )


def _goes_on(images: Sequence[SegmentImage], end: int) -> bool:
    """Whether the WAL files hold anything but zeros from the LSN `end` on."""
    for image in images:
        for at in range(max(end - image.start, 0), len(image.data), len(_ZEROS)):
            piece = image.data[at : at + len(_ZEROS)]
            if piece != _ZEROS[: len(piece)]:
                return True
    return False


def _page_with_synced_continuation(images: Sequence[SegmentImage], page: int) -> int | None:
    """The first page of the WAL file with `page`, if the sidecar covers the record that continues
    into that file. Decoding passes over that record, and verifies those after it.
    """
    number = page // SEGMENT_PAGES
    image = images[number]
    is_synced = continuation_end(image.data) <= image.tail.filled_bytes
    return number * SEGMENT_PAGES if is_synced else None


def _page_with_record_start(data: bytes, page: int, damaged: set[int]) -> int | None:
    """The nearest page at or before `page` from which records can be decoded.

    A record can be verified only from its start. So `page` itself qualifies only if it begins with
    a record, and an earlier, intact page if any record starts on it. None if the record that
    continues into `page` started before `data` or on a damaged page.
    """
    for number in range(page, -1, -1):
        if number in damaged:
            return None
        magic, info, _, _, remaining = WAL_PAGE_HEADER.unpack_from(data, number * PAGE_BYTES)
        continued = info & FIRST_IS_CONTRECORD
        if magic and (
            not continued or (number < page and remaining < PAGE_BYTES - LONG_HEADER_BYTES)
        ):
            return number
    return None
