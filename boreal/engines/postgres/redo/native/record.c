/*
 * Record decoding (DecodeXLogRecord, xlogreader.c), as far as the C redo needs it.
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include "redo.h"

/* Decode a record's headers and return where its data begins; NULL if they are malformed. */
static const uint8_t *
decode_headers(const uint8_t *record, struct parts *parts)
{
	enum { IMAGE_COMPRESSED = 0x1C };
	const uint8_t *at = record + RECORD_HEADER, *end = record + u32(record), *key = NULL;
	size_t data_bytes = 0;

	parts->blocks = parts->main_bytes = 0;
	while (at + data_bytes < end)
	{
		struct block *block = &parts->block[parts->blocks];
		size_t header = BLOCK_FIXED_BYTES + sizeof block->number;

		if (at[0] == MAIN_DATA_SHORT && end - at >= MAIN_SHORT_HEADER)
		{
			parts->main_bytes = at[1];
			return at + MAIN_SHORT_HEADER;
		}
		if (at[0] == MAIN_DATA_LONG && end - at >= MAIN_LONG_HEADER)
		{
			parts->main_bytes = u32(at + 1);
			return at + MAIN_LONG_HEADER;
		}
		if (at[0] == ORIGIN || at[0] == TOPLEVEL_XID)
		{
			at += at[0] == ORIGIN ? ORIGIN_HEADER : TOPLEVEL_XID_HEADER;
			continue;
		}
		if (at[0] > MAX_BLOCK_ID || parts->blocks == MAX_BLOCKS || end - at < BLOCK_FIXED_BYTES)
			return NULL;
		header += (at[BLOCK_FLAGS_AT] & HAS_IMAGE ? IMAGE_HEADER : 0) +
				  (at[BLOCK_FLAGS_AT] & SAME_RELATION ? 0 : LOCATOR_BYTES);
		if ((size_t) (end - at) < header)
			return NULL;
		*block = (struct block){
			.id = at[0], .flags = at[BLOCK_FLAGS_AT], .data_bytes = u16(at + BLOCK_LENGTH_AT)};
		at += BLOCK_FIXED_BYTES;
		if (block->flags & HAS_IMAGE)
		{
			block->image_bytes = u16(at);
			block->hole_at = u16(at + IMAGE_HOLE_AT);
			block->image_info = at[IMAGE_INFO_AT];
			at += IMAGE_HEADER;
			if (block->image_info & IMAGE_COMPRESSED || block->image_bytes > PAGE_BYTES ||
				block->hole_at > block->image_bytes)
				return NULL;
		}
		if (!(block->flags & SAME_RELATION))
		{
			key = at;
			at += LOCATOR_BYTES;
		}
		if (!key)
			return NULL;
		block->key = key;
		block->number = u32(at);
		at += sizeof block->number;
		data_bytes += (size_t) block->image_bytes + block->data_bytes;
		parts->blocks++;
	}
	return at;
}

bool
decode_record(const uint8_t *record, struct parts *parts)
{
	const uint8_t *at = decode_headers(record, parts), *end = record + u32(record);

	if (!at)
		return false;
	for (size_t number = 0; number < parts->blocks; number++)
	{
		struct block *block = &parts->block[number];

		if (end - at < block->image_bytes + block->data_bytes)
			return false;
		block->image = at;
		block->data = at + block->image_bytes;
		at = block->data + block->data_bytes;
	}
	parts->main = at;
	return (size_t) (end - at) == parts->main_bytes;
}

const struct block *
block_of_id(const struct parts *parts, uint8_t id)
{
	for (size_t number = 0; number < parts->blocks; number++)
		if (parts->block[number].id == id)
			return &parts->block[number];
	return NULL;
}
