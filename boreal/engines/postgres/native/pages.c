/*
 * Encodes and decodes runs of stored pages (storage_node/index/image_format.py has the format).
 * The caller passes in LZ4's functions, so the build needs neither its headers nor its library.
 *
 * Invariants:
 * - No content is longer than a page, and a record's length fits its 2 bytes.
 * - A page is decoded only if the CRC of its key and value is right. A damaged one is skipped.
 *
 * `ImageFormat.decode` is the reference, and test_stored_run.py compares the two.
 */
#include "pages.h"

enum { CRC_BYTES = 4, KIND_AT = CRC_BYTES, VALUE_HEAD = KIND_AT + 1 };
enum { RAW = 0, LZ4 = 1, NOTE = 2 };

static uint32_t
checksum(const uint8_t *key, size_t key_bytes, const uint8_t *value, size_t length)
{
	return ~crc32c(crc32c(~0U, key, key_bytes), value + CRC_BYTES, length - CRC_BYTES);
}

/*
 * Encode a page, or a note, which is shorter. Without `compress`, a shorter content is a page's LZ4
 * block instead. Return the value's length.
 */
static size_t
encode(lz4_compressor compress, int acceleration, const uint8_t *key, size_t key_bytes,
	   const uint8_t *content, size_t length, size_t page_bytes, uint8_t *value)
{
	uint8_t *const payload = value + VALUE_HEAD;
	const bool page = length == page_bytes;
	int compressed = 0;
	uint32_t crc;

	CHECK_INVARIANT(length <= page_bytes, "no content is longer than a page");
	if (page && compress)
		compressed = compress(content, payload, (int) length, (int) length - 1, acceleration);
	if (compressed > 0)
		length = (size_t) compressed;
	else
		memcpy(payload, content, length);
	value[KIND_AT] = compressed > 0 ? LZ4 : page ? RAW : compress ? NOTE : LZ4;
	crc = checksum(key, key_bytes, value, VALUE_HEAD + length);
	memcpy(value, &crc, CRC_BYTES);
	return VALUE_HEAD + length;
}

/*
 * Write a record for each key and content to `records`, which has room for them uncompressed.
 * `lengths` has the lengths of the contents before, and those of the records after.
 *
 * LZ4 is slowest on pages with many short matches, where it saves least. So after a page that has
 * shrunk by less than a quarter, the next is searched less thoroughly. For a table of random digits
 * that takes under a third of the time, and 4 % more space.
 */
EXPORT void
boreal_encode_pages(lz4_compressor compress, size_t rows, const uint8_t *key, size_t key_bytes,
					const uint8_t *content, uint32_t *lengths, size_t page_bytes, uint8_t *records)
{
	const size_t head = RECORD_LENGTH_BYTES + key_bytes;
	int acceleration = 1;

	CHECK_INVARIANT(head + VALUE_HEAD + page_bytes <= UINT16_MAX,
					"a page record's length fits its field");
	for (size_t row = 0; row < rows; row++, key += key_bytes)
	{
		const uint16_t length =
			(uint16_t) (head + encode(compress, acceleration, key, key_bytes, content, lengths[row],
									  page_bytes, records + head));

		acceleration = length > page_bytes / 4 * 3 ? 8 : 1;
		memcpy(records, &length, RECORD_LENGTH_BYTES);
		memcpy(records + RECORD_LENGTH_BYTES, key, key_bytes);
		content += lengths[row];
		records += length;
		lengths[row] = length;
	}
}

/* Whether each content is a page, or the LZ4 block of one. `scratch` has room for a page. */
EXPORT int
boreal_check_compressed(lz4_function decompress, size_t rows, const uint8_t *content,
						const uint32_t *lengths, size_t page_bytes, uint8_t *scratch)
{
	for (size_t row = 0; row < rows; content += lengths[row++])
		if (lengths[row] > page_bytes ||
			(lengths[row] < page_bytes && decompress(content, scratch, (int) lengths[row],
													 (int) page_bytes) != (int) page_bytes))
			return false;
	return true;
}

bool
decode_page(lz4_function decompress, const uint8_t *key, size_t key_bytes, const uint8_t *value,
			size_t length, uint8_t *page, size_t page_bytes)
{
	const uint8_t *const payload = value + VALUE_HEAD;

	if (length < VALUE_HEAD || checksum(key, key_bytes, value, length) != u32(value))
		return false;
	length -= VALUE_HEAD;
	if (value[KIND_AT] == RAW && length == page_bytes)
	{
		memcpy(page, payload, page_bytes);
		return true;
	}
	if (value[KIND_AT] != LZ4)
		return false;
	if (decompress(payload, page, (int) length, (int) page_bytes) == (int) page_bytes)
		return true;
	memset(page, 0, page_bytes);
	return false;
}

/*
 * Decode each row into page `places[row]` of `pages`, and set `present` for it. Notes and damaged
 * rows are skipped. Keys and rows are each contiguous; a row's value follows `head` bytes.
 */
EXPORT void
boreal_decode_pages(lz4_function decompress, size_t rows, const uint8_t *key, size_t key_bytes,
					const uint8_t *data, const uint32_t *lengths, size_t head,
					const uint32_t *places, size_t blocks, size_t page_bytes, uint8_t *pages,
					uint8_t *present)
{
	for (size_t row = 0; row < rows; key += key_bytes, data += lengths[row++])
	{
		const size_t at = places[row];

		if (at < blocks && lengths[row] >= head &&
			decode_page(decompress, key, key_bytes, data + head, lengths[row] - head,
						pages + at * page_bytes, page_bytes))
			present[at] = 1;
	}
}
