/*
 * The parts of a page that InnoDB sets when it writes the page, and that redo does not cover.
 *
 * mlog.h has the format, and redo.h the invariants and the test.
 */
#include "../../postgres/native/log.h"
#include "mlog.h"

static uint32_t
crc_of(const uint8_t *page, size_t start, size_t end)
{
	return ~crc32c(~0u, page + start, end - start);
}

void
innodb_stamp_page(uint8_t *page, uint64_t lsn)
{
	mach_write(page + FIL_PAGE_LSN, 8, lsn);
	mach_write(page + FIL_PAGE_TRAILER_LSN, 4, lsn);

	uint32_t checksum = crc_of(page, FIL_PAGE_OFFSET, FIL_PAGE_FILE_FLUSH_LSN) ^
						crc_of(page, FIL_PAGE_DATA, FIL_PAGE_TRAILER);

	mach_write(page + FIL_PAGE_SPACE_OR_CHKSUM, 4, checksum);
	mach_write(page + FIL_PAGE_TRAILER, 4, checksum);
}

static bool
range_equal(const uint8_t *one, const uint8_t *other, size_t start, size_t end)
{
	return memcmp(one + start, other + start, end - start) == 0;
}

bool
innodb_pages_equal(const uint8_t *one, const uint8_t *other)
{
	return range_equal(one, other, FIL_PAGE_OFFSET, FIL_PAGE_LSN) &&
		   range_equal(one, other, FIL_PAGE_TYPE, FIL_PAGE_TRAILER);
}
