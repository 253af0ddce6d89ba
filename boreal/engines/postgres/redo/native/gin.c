/*
 * Redo of insertions into GIN's entry tree (ginRedoInsertEntry, ginxlog.c), of which a row causes
 * one for each of its keys. The other records are Python's (boreal/engines/postgres/redo/gin.py).
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include "redo.h"

enum { GIN_INSERT = 0x20 };
enum { IS_DATA = 0x01, IS_LEAF = 0x02 }; /* in the flags of the record, and in those of the page */
enum { OPAQUE_BYTES = 8, PAGE_FLAGS_AT = PAGE_BYTES - 2 }; /* GinPageOpaqueData */
enum { RIGHT_CHILD_AT = 6, BLOCK_ID_BYTES = 4 };		   /* after ginxlogInsert */
enum { REPLACES_AT = 2, TUPLE_AT = 4 };					   /* ginxlogInsertEntry */
enum { TUPLE_INFO_AT = 6, TUPLE_HEADER = 8, INDEX_SIZE_MASK = 0x1FFF };

bool
is_gin_entry_insertion(const struct change *change)
{
	return change->id == 0 && change->info == GIN_INSERT && change->main_bytes >= 2 &&
		   !(u16(change->main) & IS_DATA);
}

/* The line pointer of an index tuple that lies within the page's items; 0 if there is none. */
static uint32_t
find_entry(uint8_t *page, uint32_t number)
{
	const uint32_t pointer =
		number >= 1 && number <= item_count(page) ? u32(pointer_at(page, number)) : 0;

	if (length_of(pointer) < TUPLE_HEADER || offset_of(pointer) < u16(page + UPPER_AT) ||
		offset_of(pointer) + aligned(length_of(pointer)) > u16(page + SPECIAL_AT))
		return 0;
	return pointer;
}

/* PageIndexTupleDelete */
static void
delete_entry(uint8_t *page, uint32_t number, uint32_t pointer)
{
	const uint32_t offset = offset_of(pointer), size = (uint32_t) aligned(length_of(pointer));
	const uint32_t upper = u16(page + UPPER_AT), left = item_count(page) - 1;

	memmove(pointer_at(page, number), pointer_at(page, number + 1), (left + 1 - number) * POINTER);
	memmove(page + upper + size, page + upper, offset - upper);
	put16(page + LOWER_AT, u16(page + LOWER_AT) - POINTER);
	put16(page + UPPER_AT, (uint16_t) (upper + size));
	for (uint32_t each = 1; each <= left; each++)
	{
		const uint32_t other = u32(pointer_at(page, each));

		if (length_of(other) && offset_of(other) <= offset)
			put32(pointer_at(page, each), other + size); /* the offset is in the low bits */
	}
}

enum outcome
insert_gin_entry(uint8_t *page, struct change *change)
{
	const uint16_t leaf = u16(change->main) & IS_LEAF, flags = u16(page + PAGE_FLAGS_AT);
	const size_t length = change->data_bytes - TUPLE_AT;
	uint32_t number, present;
	uint8_t *item;

	/* SP-GiST and BRIN have a special area of this size too, but end it with a higher number. */
	if (u16(page + SPECIAL_AT) != PAGE_BYTES - OPAQUE_BYTES || flags > 0xFF ||
		(flags & (IS_DATA | IS_LEAF)) != leaf)
		return mismatch(change, "the page is not of that level of a GIN entry tree");
	if (change->data_bytes < TUPLE_AT + TUPLE_HEADER ||
		(u16(change->data + TUPLE_AT + TUPLE_INFO_AT) & INDEX_SIZE_MASK) != length ||
		(!leaf && change->main_bytes != RIGHT_CHILD_AT + BLOCK_ID_BYTES))
		return mismatch(change, "its data has the wrong length");
	number = u16(change->data);
	present = find_entry(page, number);
	if (!present && (!leaf || change->data[REPLACES_AT]))
		return mismatch(change, "there is no item %u", number);
	if (!leaf) /* the item there leads to the right half of the child from now on */
	{
		memcpy(page + offset_of(present), change->main + RIGHT_CHILD_AT, BLOCK_ID_BYTES);
		put16(page + offset_of(present) + BLOCK_ID_BYTES, 0);
	}
	if (change->data[REPLACES_AT])
		delete_entry(page, number, present);
	if (!(item = add_item(change, page, number, length, false)))
		return MISMATCH;
	memcpy(item, change->data + TUPLE_AT, length);
	return CHANGED;
}
