/*
 * Frames the records of a MySQL volume's WAL. log.h has the format.
 *
 * Invariants:
 * - A record begins at a multiple of 8, and links to the start of the one before it.
 * - Each WAL page begins with a header that has its LSN, and what remains of a record that crosses
 *   into it.
 *
 * `Framer` in items.py is the reference. test_mysql_shim_files.py has Python's decoder verify a WAL
 * that both have written to.
 */
#include "framing.h"

#include "log.h"

enum {
	WAL_PAGE_BYTES = PAGE_BYTES,
	XLP_FIRST_IS_CONTRECORD = 1,
	XLP_LONG_HEADER = 2,
	RECORD_ALIGNMENT = 8,
};

struct page_header
{
	uint16_t magic, info;
	uint32_t timeline;
	uint64_t address;
	uint32_t remaining, padding;
	/* Only at the start of a segment: */
	uint64_t system_id;
	uint32_t segment_bytes, page_bytes;
};

struct record_header
{
	uint32_t length, xid;
	uint64_t previous;
	uint8_t info, rmgr, padding[2];
	uint32_t crc;
};

_Static_assert(offsetof(struct page_header, address) == XLP_PAGEADDR_AT &&
				   offsetof(struct page_header, system_id) == WAL_PAGE_HEADER &&
				   sizeof(struct page_header) == 40,
			   "the layout of XLogLongPageHeaderData");
_Static_assert(offsetof(struct record_header, rmgr) == XL_RMID_AT &&
				   offsetof(struct record_header, crc) == CRC_AT &&
				   sizeof(struct record_header) == RECORD_HEADER,
			   "the layout of XLogRecord");

static void
append(struct framer *framer, const void *bytes, size_t length)
{
	buffer_append(&framer->wal, bytes, length);
	framer->at += length;
}

/* Appends a page header if one is due. `remaining` bytes of a record continue after it. */
static void
begin_page(struct framer *framer, uint32_t remaining)
{
	if (framer->at % WAL_PAGE_BYTES == 0)
	{
		const bool is_long = framer->at % WAL_SEGMENT_BYTES == 0;
		const struct page_header header = {
			.magic = XLOG_PAGE_MAGIC,
			.info = (remaining ? XLP_FIRST_IS_CONTRECORD : 0) | (is_long ? XLP_LONG_HEADER : 0),
			.timeline = 1,
			.address = framer->at,
			.remaining = remaining,
			.system_id = framer->system_id,
			.segment_bytes = WAL_SEGMENT_BYTES,
			.page_bytes = WAL_PAGE_BYTES,
		};

		append(framer, &header, is_long ? sizeof header : offsetof(struct page_header, system_id));
	}
}

static void
append_across_pages(struct framer *framer, const void *bytes, size_t length, uint32_t *remaining)
{
	for (size_t done = 0, part; done < length; done += part, *remaining -= part)
	{
		begin_page(framer, *remaining);
		part = MIN(length - done, WAL_PAGE_BYTES - framer->at % WAL_PAGE_BYTES);
		append(framer, (const uint8_t *) bytes + done, part);
	}
}

void
frame_record(struct framer *framer, uint8_t rmgr, const void *data, uint32_t length)
{
	static const uint8_t padding[RECORD_ALIGNMENT];
	const bool is_short = length <= UINT8_MAX;
	const size_t prefix_length = is_short ? MAIN_SHORT_HEADER : MAIN_LONG_HEADER;
	uint8_t prefix[MAIN_LONG_HEADER] = {is_short ? MAIN_DATA_SHORT : MAIN_DATA_LONG};
	struct record_header header = {
		.length = sizeof header + prefix_length + length,
		.previous = framer->previous,
		.rmgr = rmgr,
	};
	uint32_t remaining = header.length, crc;

	CHECK_INVARIANT(framer->at % RECORD_ALIGNMENT == 0, "a record begins at a multiple of 8");
	memcpy(prefix + 1, &length, sizeof length);
	crc = crc32c(crc32c(~0u, prefix, prefix_length), data, length);
	header.crc = ~crc32c(crc, (const uint8_t *) &header, offsetof(struct record_header, crc));
	begin_page(framer, 0);
	framer->previous = framer->at;
	append_across_pages(framer, &header, sizeof header, &remaining);
	append_across_pages(framer, prefix, prefix_length, &remaining);
	append_across_pages(framer, data, length, &remaining);
	append(framer, padding, -framer->at % sizeof padding);
}
