/*
 * Redo of the B-tree's insertions (btree_xlog_insert, nbtxlog.c). What else happens to such pages
 * is rarer, and Python's (boreal/engines/postgres/redo/btree.py).
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include "redo.h"

enum { INSERT_META = 0x20 }; /* after INSERT_LEAF and INSERT_UPPER */
enum { OPAQUE_BYTES = 16 };	 /* BTPageOpaqueData */

bool
is_btree_insertion(const struct change *change)
{
	return change->id == 0 && change->info <= INSERT_META;
}

enum outcome
insert_into_btree(uint8_t *page, struct change *change)
{
	uint8_t *item;

	if (u16(page + SPECIAL_AT) != PAGE_BYTES - OPAQUE_BYTES)
		return mismatch(change, "the page is not a B-tree's");
	if (change->main_bytes < 2)
		return mismatch(change, "its main data is too short");
	item = add_item(change, page, u16(change->main), change->data_bytes, false);
	if (!item)
		return MISMATCH;
	memcpy(item, change->data, change->data_bytes);
	return CHANGED;
}
