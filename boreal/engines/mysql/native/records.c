/*
 * Reads the records of a MySQL volume's WAL. log.h has the format of records, and items.h that of
 * their items.
 *
 * Invariant: an item is returned only if it lies within its record and its fields are in range. All
 * that uses items relies on that. Anything else is malformed, which Python reports.
 *
 * items.py is the reference. test_mysql_volume.py reads what that encodes, and
 * test_mysql_items_at_random.py damages it under AddressSanitizer.
 */
#include "records.h"

enum { RMGR_XACT = 1, XLOG_XACT_COMMIT = 0, TIME_BYTES = 8, TIMELINE = 1 };

/* Offsets in the bodies of items. The first field of each is at 0. */
enum { PAGE_BLOCK_AT = 4, PAGE_ZEROS_START_AT = 8, PAGE_ZEROS_END_AT = 10 };
enum { BYTES_OFFSET_AT = 4 };
enum { FILE_SPACE_AT = 4, SIZE_BYTES_AT = 8, FORMER_SPACE_AT = 8 }; /* GONE, SIZE and SPACE */

#define MAX_FILE_BYTES ((uint64_t) MAX_BLOCKS * INNODB_PAGE_BYTES)

bool
items_of(const uint8_t *record, struct cursor *items)
{
	const uint8_t *at = record + RECORD_HEADER, *end = record + u32(record);
	size_t length = 0;

	if (end - at >= MAIN_SHORT_HEADER && at[0] == MAIN_DATA_SHORT)
	{
		length = at[1];
		at += MAIN_SHORT_HEADER;
	}
	else if (end - at >= MAIN_LONG_HEADER && at[0] == MAIN_DATA_LONG)
	{
		length = u32(at + 1);
		at += MAIN_LONG_HEADER;
	}
	if (length != (size_t) (end - at))
		return false;
	*items = (struct cursor){record[XL_RMID_AT] == RMGR_MYSQL ? at : end, end};
	return record[XL_RMID_AT] == RMGR_MYSQL ||
		   (record[XL_RMID_AT] == RMGR_XACT && record[XL_INFO_AT] == XLOG_XACT_COMMIT &&
			length == TIME_BYTES);
}

/* Reads the fixed fields at `body`, and checks them against the length of the data. */
static bool
read_fields(struct item *item, const uint8_t *body, size_t data_bytes)
{
	switch (item->kind)
	{
		case ITEM_REDO:
			item->position = u64(body);
			return item->position < UINT64_MAX / 2;
		case ITEM_PAGE:
			item->space = u32(body);
			item->block = u32(body + PAGE_BLOCK_AT);
			item->position = u16(body + PAGE_ZEROS_START_AT);
			return item->space != NO_SPACE && item->block < MAX_BLOCKS &&
				   item->position <= u16(body + PAGE_ZEROS_END_AT) &&
				   u16(body + PAGE_ZEROS_END_AT) <= INNODB_PAGE_BYTES &&
				   data_bytes + u16(body + PAGE_ZEROS_END_AT) - item->position == INNODB_PAGE_BYTES;
		case ITEM_BYTES:
			item->file = u32(body);
			item->position = u64(body + BYTES_OFFSET_AT);
			return item->position <= MAX_FILE_BYTES - data_bytes;
		case ITEM_SIZE:
			item->file = u32(body);
			item->space = u32(body + FILE_SPACE_AT);
			item->position = u64(body + SIZE_BYTES_AT);
			return !data_bytes && item->position <= MAX_FILE_BYTES;
		case ITEM_NAME:
		case ITEM_MKDIR:
		case ITEM_RMDIR:
			return data_bytes > 0;
		case ITEM_GONE:
			item->file = u32(body);
			item->space = u32(body + FILE_SPACE_AT);
			return !data_bytes;
		case ITEM_SPACE:
			item->file = u32(body);
			item->position = u32(body + FILE_SPACE_AT);
			item->space = u32(body + FORMER_SPACE_AT);
			return !data_bytes;
		case ITEM_CHECKPOINT:
			return !data_bytes;
	}
	return false;
}

bool
next_item(struct cursor *items, struct item *item)
{
	static const uint8_t fixed_bytes[] = {
		[ITEM_REDO] = 8, [ITEM_PAGE] = 12, [ITEM_BYTES] = 12, [ITEM_NAME] = 4,
		[ITEM_GONE] = 8, [ITEM_SIZE] = 16, [ITEM_SPACE] = 12, [ITEM_CHECKPOINT] = 8,
	};
	const uint8_t *body;
	size_t length, fixed;

	if (remaining(*items) < ITEM_HEADER || items->at[0] >= sizeof fixed_bytes)
		return false;
	body = items->at + ITEM_HEADER;
	length = u32(items->at + ITEM_LENGTH_AT);
	fixed = fixed_bytes[items->at[0]];
	if (length < fixed || length > (size_t) (items->end - body))
		return false;
	*item = (struct item){.kind = items->at[0], .data = {body + fixed, body + length}};
	items->at = body + length;
	return read_fields(item, body, length - fixed);
}

const uint8_t *
peek_record(struct wal_position *position, const uint8_t *data, size_t length, uint8_t *buffer,
			size_t *occupied)
{
	const uint8_t *record;

	if (position->at % PAGE_BYTES == 0)
	{
		if (length - position->offset < WAL_PAGE_HEADER ||
			!ordinary_page(data + position->offset, position->at, TIMELINE, 0))
			return NULL;
		position->offset += WAL_PAGE_HEADER;
		position->at += WAL_PAGE_HEADER;
	}
	record = whole_record(data + position->offset, length - position->offset, position->at,
						  TIMELINE, buffer, occupied);
	if (!record || u64(record + XL_PREV_AT) != position->previous || !intact(record))
		return NULL;
	return record;
}
