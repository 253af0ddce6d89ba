/* Decodes and verifies page images (storage_node/index/page_images.py has the format). */
#include "log.h"

enum {
	BLOCK_AT = 13,
	LSN_AT = 17,
	ROW_KEY = 25,
	ROW_HEAD = 8, /* the CRC-32C of key and page; where the page has its hole, how long */
};

static uint32_t
block_of(const uint8_t *key)
{
	return __builtin_bswap32(u32(key + BLOCK_AT));
}

static uint64_t
lsn_of(const uint8_t *key)
{
	return __builtin_bswap64(u64(key + LSN_AT));
}

/* Decode an image into `page`, which is zeroed. False if it is a refusal or damaged. */
static bool
decode_image(const uint8_t *key, const uint8_t *row, size_t length, uint8_t *page,
			 size_t page_bytes)
{
	size_t hole, hole_bytes;

	if (length < ROW_HEAD)
		return false;
	hole = u16(row + 4);
	hole_bytes = u16(row + 6);
	if (hole + hole_bytes > page_bytes || length != ROW_HEAD + page_bytes - hole_bytes)
		return false;
	memcpy(page, row + ROW_HEAD, hole);
	memcpy(page + hole + hole_bytes, row + ROW_HEAD + hole, page_bytes - hole - hole_bytes);
	return ~crc32c(crc32c(~0U, key, ROW_KEY), page, page_bytes) == u32(row);
}

/*
 * Decode images into `pages`, which is zeroed and begins at block `first`, and set `present` for
 * each. Images below `since` and damaged ones are skipped. Keys and values are each contiguous.
 */
EXPORT void
boreal_stored_pages(size_t rows, const uint8_t *key, const uint8_t *value, const uint32_t *lengths,
					uint32_t first, uint32_t blocks, uint64_t since, size_t page_bytes,
					uint8_t *pages, uint8_t *present)
{
	for (size_t row = 0; row < rows; key += ROW_KEY, value += lengths[row++])
	{
		const uint32_t at = block_of(key) - first;
		uint8_t *page;

		if (at >= blocks || lsn_of(key) < since)
			continue;
		page = pages + (size_t) at * page_bytes;
		if (decode_image(key, value, lengths[row], page, page_bytes))
			present[at] = 1;
		else
			memset(page, 0, page_bytes);
	}
}
