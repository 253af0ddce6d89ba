/*
 * Heap tuples on their page.
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include "redo.h"

enum {
	/* t_infomask */
	KEY_SHARE_LOCK = 0x0010,
	EXCLUSIVE_LOCK = 0x0040,
	LOCK_ONLY = 0x0080,
	IS_MULTI = 0x1000,
	XMAX_BITS = 0x0C00 | IS_MULTI | KEY_SHARE_LOCK | EXCLUSIVE_LOCK | LOCK_ONLY,
	MOVED = 0xC000,
	/* t_infomask2 */
	KEYS_UPDATED = 0x2000,
	FIRST_NORMAL_XID = 3,
};

uint8_t *
find_tuple(struct change *change, uint8_t *page, uint32_t number, size_t *length)
{
	uint32_t pointer;

	if (number < 1 || number > item_count(page))
	{
		mismatch(change, "there is no item %u", number);
		return NULL;
	}
	pointer = u32(pointer_at(page, number));
	*length = length_of(pointer);
	if (flags_of(pointer) != LP_NORMAL || *length < MIN_TUPLE || offset_of(pointer) < PAGE_HEADER ||
		offset_of(pointer) + *length > PAGE_BYTES)
	{
		mismatch(change, "item %u is not a tuple", number);
		return NULL;
	}
	return page + offset_of(pointer);
}

uint8_t *
named_tuple(struct change *change, uint8_t *page, size_t at, size_t main_bytes, size_t *length)
{
	if (change->main_bytes < main_bytes)
	{
		mismatch(change, "its main data is too short");
		return NULL;
	}
	return find_tuple(change, page, u16(change->main + at), length);
}

bool
add_tuple(struct change *change, uint8_t *page, uint32_t number, uint32_t xmax,
		  const struct piece *pieces, size_t count)
{
	size_t length = INFOMASK2_AT;
	uint8_t *tuple;

	for (size_t piece = 0; piece < count; piece++)
		length += pieces[piece].length;
	if (length < MIN_TUPLE || length > PAGE_BYTES || number > MAX_HEAP_TUPLES)
		return mismatch(change, "the record gives %zu bytes for item %u", length, number);
	tuple = add_item(change, page, number, length, true);
	if (!tuple)
		return false;
	put32(tuple + XMIN_AT, change->xid);
	put32(tuple + XMAX_AT, xmax);
	put32(tuple + COMMAND_AT, 0);
	set_ctid(tuple, (uint32_t) change->blocks[change->id], (uint16_t) number);
	tuple += INFOMASK2_AT;
	for (size_t piece = 0; piece < count; piece++)
	{
		memcpy(tuple, pieces[piece].data, pieces[piece].length);
		tuple += pieces[piece].length;
	}
	return true;
}

void
set_xmax(uint8_t *tuple, uint32_t xmax, uint8_t infobits)
{
	static const uint16_t told[] = {IS_MULTI, LOCK_ONLY, EXCLUSIVE_LOCK, KEY_SHARE_LOCK};
	uint16_t infomask = u16(tuple + INFOMASK_AT) & (uint16_t) ~(XMAX_BITS | MOVED);
	uint16_t infomask2 = u16(tuple + INFOMASK2_AT) & (uint16_t) ~KEYS_UPDATED;

	for (int bit = 0; bit < 4; bit++)
		if (infobits >> bit & 1)
			infomask |= told[bit];
	if (infobits >> 4 & 1)
		infomask2 |= KEYS_UPDATED;
	put32(tuple + XMAX_AT, xmax);
	put16(tuple + INFOMASK_AT, infomask);
	put16(tuple + INFOMASK2_AT, infomask2);
}

void
set_ctid(uint8_t *tuple, uint32_t block, uint16_t number)
{
	put16(tuple + CTID_AT, (uint16_t) (block >> 16));
	put16(tuple + CTID_BLOCK_LOW_AT, (uint16_t) block);
	put16(tuple + CTID_NUMBER_AT, number);
}

/* TransactionIdPrecedes: normal ids are compared on their circle. */
static bool
precedes(uint32_t one, uint32_t other)
{
	if (one < FIRST_NORMAL_XID || other < FIRST_NORMAL_XID)
		return one < other;
	return (int32_t) (one - other) < 0;
}

void
set_prunable(uint8_t *page, uint32_t xid)
{
	uint32_t before = u32(page + PRUNE_XID_AT);

	if (!before || precedes(xid, before))
		put32(page + PRUNE_XID_AT, xid);
}
