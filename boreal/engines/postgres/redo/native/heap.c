/*
 * Redo of the HEAP resource manager (heap_redo, heapam.c; structs in access/heapam_xlog.h).
 *
 * Bits to clear in the visibility map are not done here: they are another page's. TRUNCATE names no
 * page.
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include "redo.h"

enum {
	COMBO_CID = 0x0020,
	HOT_UPDATED = 0x4000,
	LOCK_ONLY = 0x0080,
	EXCLUSIVE_LOCK = 0x0040,
	KEY_SHARE_LOCK = 0x0010,
	IS_MULTI = 0x1000,
	/* xl_heap_*: flags */
	ALL_VISIBLE_CLEARED = 0x01,
	ALL_FROZEN_SET = 0x20,
	DELETE_IS_SUPER = 0x08, /* a speculative insertion is taken back */
	DELETE_IS_PARTITION_MOVE = 0x10,
	NEW_ALL_VISIBLE_CLEARED = 0x02,
	PREFIX_FROM_OLD = 0x20,
	SUFFIX_FROM_OLD = 0x40,
};

/* The rest of xl_heap_update. log.h has the offsets that several records share. */
enum { XLH_NEW_XMAX_AT = 8, XLH_NEW_OFFNUM_AT = 12, XLH_UPDATE_BYTES = 14 };

static void
clear_page_visible(uint8_t *page)
{
	page[FLAGS_AT] &= (uint8_t) ~PAGE_ALL_VISIBLE;
}

static void
set_mask2_bit(uint8_t *tuple, uint16_t bit, bool on)
{
	uint16_t mask = u16(tuple + INFOMASK2_AT);

	put16(tuple + INFOMASK2_AT, on ? mask | bit : mask & (uint16_t) ~bit);
}

/* HeapTupleHeaderSetCmax: redo puts the first command wherever a transaction had its own. */
static void
set_command(uint8_t *tuple)
{
	put32(tuple + COMMAND_AT, 0);
	put16(tuple + INFOMASK_AT, u16(tuple + INFOMASK_AT) & (uint16_t) ~COMBO_CID);
}

/* xl_heap_insert: offnum, flags. */
static enum outcome
insert(uint8_t *page, struct change *change)
{
	const struct piece logged = {change->data, change->data_bytes};
	uint8_t flags;

	if (change->main_bytes < XLH_INSERT_BYTES)
		return mismatch(change, "its main data is too short");
	flags = change->main[XLH_INSERT_FLAGS_AT];
	if (!add_tuple(change, page, u16(change->main), 0, &logged, 1))
		return MISMATCH;
	if (flags & ALL_VISIBLE_CLEARED)
		clear_page_visible(page);
	if (flags & ALL_FROZEN_SET)
		page[FLAGS_AT] |= PAGE_ALL_VISIBLE;
	return CHANGED;
}

/* xl_heap_delete: xmax, offnum, infobits, flags. */
static enum outcome
delete_tuple(uint8_t *page, struct change *change)
{
	const uint8_t *main = change->main;
	uint32_t xmax;
	uint8_t *tuple;
	size_t length;

	tuple = named_tuple(change, page, XLH_OFFNUM_AT, XLH_COMMON_BYTES, &length);
	if (!tuple)
		return MISMATCH;
	xmax = main[XLH_FLAGS_AT] & DELETE_IS_SUPER ? u32(tuple + XMAX_AT) : u32(main);
	set_xmax(tuple, xmax, main[XLH_INFOBITS_AT]);
	if (main[XLH_FLAGS_AT] & DELETE_IS_SUPER)
		put32(tuple + XMIN_AT, 0);
	set_mask2_bit(tuple, HOT_UPDATED, false);
	set_command(tuple);
	if (main[XLH_FLAGS_AT] & DELETE_IS_PARTITION_MOVE)
		set_ctid(tuple, 0xFFFFFFFF, 0xFFFD); /* ItemPointerSetMovedPartitions */
	else
		set_ctid(tuple, (uint32_t) change->blocks[0], u16(main + XLH_OFFNUM_AT));
	set_prunable(page, change->xid);
	if (main[XLH_FLAGS_AT] & ALL_VISIBLE_CLEARED)
		clear_page_visible(page);
	return CHANGED;
}

/* Let the old tuple point to the new one. */
static uint8_t *
supersede(uint8_t *page, struct change *change, size_t *length)
{
	const uint8_t *main = change->main;
	uint8_t *old = find_tuple(change, page, u16(main + XLH_OFFNUM_AT), length);

	if (!old)
		return NULL;
	set_xmax(old, u32(main), main[XLH_INFOBITS_AT]);
	set_mask2_bit(old, HOT_UPDATED, (change->info & HEAP_OPERATION) == HEAP_HOT_UPDATE);
	set_command(old);
	set_ctid(old, (uint32_t) change->blocks[0], u16(main + XLH_NEW_OFFNUM_AT));
	set_prunable(page, change->xid);
	if (main[XLH_FLAGS_AT] & ALL_VISIBLE_CLEARED)
		clear_page_visible(page);
	return old;
}

/*
 * The new tuple's pieces, of which the old one may have what comes first and last after the null
 * bitmap. The lengths of those two come first in the data.
 */
static bool
complete(struct change *change, const uint8_t *old, size_t old_bytes, struct piece *pieces)
{
	uint8_t flags = change->main[XLH_FLAGS_AT];
	const uint8_t *at = change->data, *end = at + change->data_bytes;
	size_t lengths = 2 * (size_t) (!!(flags & PREFIX_FROM_OLD) + !!(flags & SUFFIX_FROM_OLD));
	size_t prefix = 0, suffix = 0, header, values;

	if (change->data_bytes < lengths + LOGGED_HEADER)
		return mismatch(change, "the record gives %zu bytes of a tuple", change->data_bytes);
	if (flags & PREFIX_FROM_OLD)
	{
		prefix = u16(at);
		at += 2;
	}
	if (flags & SUFFIX_FROM_OLD)
	{
		suffix = u16(at);
		at += 2;
	}
	/* t_hoff says where in the new tuple the null bitmap ends. */
	header = at[LOGGED_HEADER - 1];
	header = header < INFOMASK2_AT ? 0 : header - INFOMASK2_AT;
	values = old ? old[HOFF_AT] : 0;
	if (header < LOGGED_HEADER || header > (size_t) (end - at) ||
		values + (prefix > suffix ? prefix : suffix) > old_bytes)
		return mismatch(change, "the old tuple of %zu bytes cannot give %zu and %zu bytes",
						old_bytes, prefix, suffix);
	pieces[0] = (struct piece){at, header};
	pieces[1] = (struct piece){old + values, prefix};
	pieces[2] = (struct piece){at + header, (size_t) (end - at) - header};
	pieces[3] = (struct piece){old + old_bytes - suffix, suffix};
	return true;
}

/*
 * xl_heap_update: of the old tuple xmax, offnum, infobits; flags; of the new one xmax, offnum.
 *
 * Block 0 gets the new tuple. The old one is on block 1, or on the same page if there is none.
 */
static enum outcome
update(uint8_t *page, struct change *change)
{
	const uint8_t *main = change->main;
	struct piece pieces[4] = {{change->data, change->data_bytes}};
	size_t old_bytes = 0, count = 1;
	const uint8_t *old = NULL;

	if (change->main_bytes < XLH_UPDATE_BYTES)
		return mismatch(change, "its main data is too short");
	if (change->id == 1 || change->blocks[1] < 0)
	{
		old = supersede(page, change, &old_bytes);
		if (!old)
			return MISMATCH;
		if (change->id == 1)
			return CHANGED;
	}
	if (main[XLH_FLAGS_AT] & (PREFIX_FROM_OLD | SUFFIX_FROM_OLD))
	{
		if (!old)
			return mismatch(change, "the new tuple takes parts of an old one on another page");
		if (!complete(change, old, old_bytes, pieces))
			return MISMATCH;
		count = 4;
	}
	if (!add_tuple(change, page, u16(main + XLH_NEW_OFFNUM_AT), u32(main + XLH_NEW_XMAX_AT), pieces,
				   count))
		return MISMATCH;
	if (main[XLH_FLAGS_AT] & NEW_ALL_VISIBLE_CLEARED)
		clear_page_visible(page);
	return CHANGED;
}

static enum outcome
confirm(uint8_t *page, struct change *change)
{
	size_t length;
	uint8_t *tuple;

	tuple = named_tuple(change, page, 0, sizeof(uint16_t), &length);
	if (!tuple)
		return MISMATCH;
	set_ctid(tuple, (uint32_t) change->blocks[0], u16(change->main));
	return CHANGED;
}

/* HEAP_XMAX_IS_LOCKED_ONLY. */
static bool
is_locked_only(uint16_t infomask)
{
	return infomask & LOCK_ONLY ||
		   (infomask & (IS_MULTI | EXCLUSIVE_LOCK | KEY_SHARE_LOCK)) == EXCLUSIVE_LOCK;
}

/* xl_heap_lock: xmax, offnum, infobits, flags. */
static enum outcome
lock(uint8_t *page, struct change *change)
{
	const uint8_t *main = change->main;
	size_t length;
	uint8_t *tuple;

	tuple = named_tuple(change, page, XLH_OFFNUM_AT, XLH_COMMON_BYTES, &length);
	if (!tuple)
		return MISMATCH;
	set_xmax(tuple, u32(main), main[XLH_INFOBITS_AT]);
	if (is_locked_only(u16(tuple + INFOMASK_AT)))
	{
		/* No update is left: the tuple is the last of its chain. */
		set_mask2_bit(tuple, HOT_UPDATED, false);
		set_ctid(tuple, (uint32_t) change->blocks[0], u16(main + XLH_OFFNUM_AT));
	}
	set_command(tuple);
	return CHANGED;
}

static enum outcome
inplace(uint8_t *page, struct change *change)
{
	size_t length;
	uint8_t *tuple;

	tuple = named_tuple(change, page, 0, sizeof(uint16_t), &length);
	if (!tuple)
		return MISMATCH;
	if (tuple[HOFF_AT] > length || tuple[HOFF_AT] + change->data_bytes != length)
		return mismatch(change, "item %u has %zu bytes, not %zu", u16(change->main),
						length - tuple[HOFF_AT], change->data_bytes);
	memcpy(tuple + tuple[HOFF_AT], change->data, change->data_bytes);
	return CHANGED;
}

enum outcome
redo_heap(uint8_t *page, struct change *change)
{
	switch (change->info & HEAP_OPERATION)
	{
		case HEAP_INSERT:
			return insert(page, change);
		case HEAP_DELETE:
			return delete_tuple(page, change);
		case HEAP_UPDATE:
		case HEAP_HOT_UPDATE:
			return update(page, change);
		case HEAP_CONFIRM:
			return confirm(page, change);
		case HEAP_LOCK:
			return lock(page, change);
		case HEAP_INPLACE:
			return inplace(page, change);
	}
	return mismatch(change, "such a record does not change pages");
}
