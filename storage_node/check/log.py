"""Offline check of the WAL: page checksums, page addresses, timelines and records."""

from __future__ import annotations

import struct
from array import array
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from boreal.engines.interface import Decoder, LogFormat
from boreal.errors import CorruptData, CorruptWal, IngestStopped
from boreal.quorum import Lineage
from boreal.security.encryption import NO_CIPHER, VolumeCipher
from boreal.types import PAGE_BYTES, WAL_SEGMENT_BYTES, Lsn, format_lsn
from storage_node.check.report import Report
from storage_node.log.compressed_file import CompressedPages, is_compressed
from storage_node.log.encrypted_file import ENCRYPTED_PAGE_BYTES, EncryptedPages
from storage_node.log.segment_file import SEGMENT_PAGES, Sidecar, Tail, page_is_intact, sidecar_path
from storage_node.log.state_file import StoredState
from storage_node.log.tail import ProvenTail, SegmentImage, prove_tail
from storage_node.log.volume_log import find_segments, timeline_at

_CHUNK_PAGES = 64
_PAGE_START = struct.Struct("<HHIQ")
"""The start of a WAL page header: xlp_magic, xlp_info, xlp_tli and xlp_pageaddr (PostgreSQL's
access/xlog_internal.h).
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedLog:
    """The extent and the records of a checked WAL."""

    start: Lsn
    end: Lsn
    """The LSN at which the stored WAL ends: the first byte that no checksum covers."""
    records: array[int]
    """The start of each complete record, ascending."""
    whole: bool
    """Whether `records` is complete, that is, no damage interrupted decoding."""


def check_log(
    directory: Path,
    stored: StoredState,
    log_format: LogFormat,
    report: Report,
    cipher: VolumeCipher = NO_CIPHER,
) -> CheckedLog:
    """Check a volume's WAL against its state file.

    Each page must match its checksum, address and timeline. Records must follow each other without
    a gap, each with a valid CRC and back link; after damage, decoding resumes at the next intact
    page. The end of the WAL is found as at startup, because after a power failure the last
    checksums may be older than their pages.
    """
    start, vdl, lineage = stored.kept_from, stored.vdl, stored.lineage
    segments = {at: path for at, path in find_segments(directory).items() if at >= start}
    if not segments and vdl <= start:
        return CheckedLog(start=start, end=start, records=array("Q"), whole=True)
    last = max(segments, default=start)
    records = _Records(start, log_format, report)
    tail = None if cipher.encrypted else _prove(segments, last, log_format)
    if tail is not None and tail.torn:
        report.damage(
            f"the end of the WAL does not match its checksums; it is valid up to "
            f"{format_lsn(tail.end)}"
        )
    end = start
    for at in range(start, last + 1, WAL_SEGMENT_BYTES):
        path = segments.get(Lsn(at))
        if path is None:
            report.damage(f"the WAL file of {format_lsn(at)} is missing")
            records.interrupt(Lsn(at + WAL_SEGMENT_BYTES))
            continue
        segment = _Segment(path, Lsn(at), lineage, log_format, report)
        if is_compressed(path):
            filled = segment.check_compressed(records, cipher)
        elif cipher.encrypted:
            filled = segment.check_encrypted(records, cipher)
        else:
            filled = segment.check(records, tail if at > last - 2 * WAL_SEGMENT_BYTES else None)
        if filled:
            if end < at:
                report.damage(
                    f"the WAL ends at {format_lsn(end)} and continues at {format_lsn(at)}"
                )
                records.interrupt(Lsn(at))
            end = Lsn(at + filled)
    if end < vdl:
        report.damage(f"the WAL ends at {format_lsn(end)}; it was durable up to {format_lsn(vdl)}")
    return CheckedLog(start=start, end=end, records=records.starts, whole=not records.interrupted)


def _prove(segments: Mapping[Lsn, Path], last: Lsn, log_format: LogFormat) -> ProvenTail | None:
    """Find the end of the WAL from its last two files; None if they have no checksums."""
    images = []
    for at in (Lsn(last - WAL_SEGMENT_BYTES), last):
        path = segments.get(at)
        if path is None or is_compressed(path):
            continue
        try:
            sidecar = Sidecar(sidecar_path(path.parent, at), at, writable=False)
        except FileNotFoundError, CorruptData:
            return None
        data = path.read_bytes().ljust(WAL_SEGMENT_BYTES, b"\0")
        images.append(SegmentImage(start=at, data=data, crcs=list(sidecar.crcs), tail=sidecar.tail))
        sidecar.close()
    return prove_tail(images, log_format.last_record_end) if images else None


class _Segment:
    """Checks the pages of one WAL segment file."""

    def __init__(
        self, path: Path, start: Lsn, lineage: Lineage, log_format: LogFormat, report: Report
    ) -> None:
        self._path = path
        self._start = start
        self._lineage = lineage
        self._log_format = log_format
        self._report = report
        self._unjudged = start
        """The LSN from which page checksums are not compared, so that only the record CRCs
        apply.
        """

    def check(self, records: _Records, end: ProvenTail | None) -> int:
        """Check the WAL file, feed its bytes to `records`, and return how many bytes it holds.

        `end` is the proven end of the WAL, given for the last two files.
        """
        try:
            sidecar = Sidecar(
                sidecar_path(self._path.parent, self._start), self._start, writable=False
            )
        except (FileNotFoundError, CorruptData) as error:
            self._report.damage(f"{self._path.name} has no checksums: {error}")
            records.interrupt(Lsn(self._start + WAL_SEGMENT_BYTES))
            return WAL_SEGMENT_BYTES
        try:
            tail, self._unjudged = sidecar.tail, Lsn(self._start + WAL_SEGMENT_BYTES)
            if end is not None:
                filled = max(0, min(end.end - self._start, WAL_SEGMENT_BYTES))
                tail, self._unjudged = tail._replace(filled_bytes=filled), end.sound
            return self._check_pages(sidecar.crcs, tail, records)
        finally:
            sidecar.close()

    def check_encrypted(self, records: _Records, cipher: VolumeCipher) -> int:
        """Check an encrypted WAL file, feed its bytes to `records`, and return its fill level in
        bytes.
        """
        with self._path.open("rb") as file:
            try:
                pages = EncryptedPages(file.fileno(), self._start, cipher)
                tail, _ = pages.newest()
            except CorruptData as error:
                self._report.damage(error.message)
                records.interrupt(Lsn(self._start + WAL_SEGMENT_BYTES))
                return WAL_SEGMENT_BYTES
            self._check_decoded(records, pages, tail.filled_bytes // PAGE_BYTES, tail.rest)
        return tail.filled_bytes

    def check_compressed(self, records: _Records, cipher: VolumeCipher) -> int:
        """Check a compressed WAL file, feed its bytes to `records`, and return its uncompressed
        size.
        """
        with self._path.open("rb") as file:
            pages = CompressedPages(file.fileno(), self._start, cipher)
            self._check_decoded(records, pages, SEGMENT_PAGES, b"")
        return WAL_SEGMENT_BYTES

    def _check_decoded(
        self, records: _Records, pages: EncryptedPages | CompressedPages, full: int, rest: bytes
    ) -> None:
        page_bytes = min(self._path.stat().st_size // SEGMENT_PAGES, ENCRYPTED_PAGE_BYTES)
        for number in range(full + bool(rest)):
            lsn = Lsn(self._start + number * PAGE_BYTES)
            try:
                page = pages.pages(number, 1)[0] if number < full else rest
            except CorruptWal as error:
                page, what = b"", f"is damaged: {error.message}"
            else:
                what = self._displacement(page, lsn)
            self._report.count("WAL pages", size_bytes=page_bytes)
            if what:
                self._report.damage(f"the WAL page at {format_lsn(lsn)} ({self._path.name}) {what}")
                records.interrupt(Lsn(lsn + PAGE_BYTES))
            else:
                records.feed(page)

    def _check_pages(self, crcs: Sequence[int], tail: Tail, records: _Records) -> int:
        filled = min(tail.filled_bytes, WAL_SEGMENT_BYTES)
        with self._path.open("rb") as file:
            for first in range(0, filled, _CHUNK_PAGES * PAGE_BYTES):
                chunk = file.read(min(_CHUNK_PAGES * PAGE_BYTES, filled - first))
                self._check_chunk(chunk, first, crcs, tail, records)
                self._report.count("WAL pages", -(-len(chunk) // PAGE_BYTES), size_bytes=len(chunk))
                missing = min(_CHUNK_PAGES * PAGE_BYTES, filled - first) - len(chunk)
                if missing:
                    self._report.damage(
                        f"{self._path.name} ends {missing} bytes before what was acknowledged"
                    )
                    records.interrupt(Lsn(self._start + WAL_SEGMENT_BYTES))
                    break
        return filled

    def _check_chunk(
        self, chunk: bytes, first: int, crcs: Sequence[int], tail: Tail, records: _Records
    ) -> None:
        sound_from = 0
        for offset in range(0, len(chunk), PAGE_BYTES):
            page = chunk[offset : offset + PAGE_BYTES]
            lsn = Lsn(self._start + first + offset)
            what = self._page_damage(page, lsn, crcs, tail)
            if what:
                self._report.damage(f"the WAL page at {format_lsn(lsn)} ({self._path.name}) {what}")
                records.feed(chunk[sound_from:offset])
                records.interrupt(Lsn(lsn + PAGE_BYTES))
                sound_from = offset + PAGE_BYTES
        records.feed(chunk[sound_from:])

    def _page_damage(self, page: bytes, lsn: Lsn, crcs: Sequence[int], tail: Tail) -> str:
        """Describe what is wrong with a WAL page's checksum, address or timeline; empty if
        nothing.
        """
        number = (lsn - self._start) // PAGE_BYTES
        if lsn < self._unjudged and not page_is_intact(page, number, crcs, tail):
            return "does not match its checksum"
        return self._displacement(page, lsn)

    def _displacement(self, page: bytes, lsn: Lsn) -> str:
        """Describe what is wrong with an intact WAL page's address or timeline; empty if nothing
        is.
        """
        if len(page) < _PAGE_START.size:
            return ""
        magic, _, timeline, address = _PAGE_START.unpack_from(page)
        if not magic and not address:
            return ""  # PostgreSQL leaves zeros behind an XLOG_SWITCH
        if address != lsn:
            return f"has the address of {format_lsn(address)}"
        expected = self._log_format.page_timeline(timeline_at(self._lineage, lsn))
        if timeline != expected:
            return f"has timeline {timeline}; the lineage says {expected}"
        return ""


class _Records:
    """Decodes the intact parts of the WAL, restarting after each gap."""

    def __init__(self, start: Lsn, log_format: LogFormat, report: Report) -> None:
        self._format = log_format
        self._report = report
        self._next = start
        self._decoder: Decoder | None = self._format.decoder(start)
        self.starts = array("Q")
        self.interrupted = False

    def interrupt(self, at: Lsn) -> None:
        """Restart decoding at the WAL page `at`."""
        self._next = at
        self._decoder = self._format.decoder(at)
        self.interrupted = True

    def feed(self, data: bytes) -> None:
        """Decode the next bytes of the WAL, noting each record's start and reporting bad
        records.
        """
        self._next = Lsn(self._next + len(data))
        if self._decoder is None:
            # After a bad record, decoding can restart at any page.
            self._decoder = self._format.decoder(Lsn(self._next - len(data)))
        try:
            before = len(self.starts)
            self.starts.extend(record.start for record in self._decoder.feed(data))
            self._report.count("records", len(self.starts) - before)
        except (CorruptWal, IngestStopped) as error:
            self._report.damage(
                f"the WAL does not decode, though its pages match their checksums: {error.message}",
                "run `boreal verify` on the running cluster and compare with a peer's WAL files: "
                "if the peers hold the same bytes, the database server wrote them so",
            )
            self._decoder = None
            self.interrupted = True
