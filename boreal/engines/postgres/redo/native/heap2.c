/*
 * Redo of the HEAP2 resource manager (heap2_redo, heapam.c; structs in access/heapam_xlog.h).
 *
 * REWRITE and NEW_CID name no page.
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include "redo.h"

enum { ALL_VISIBLE_CLEARED = 0x01, ALL_FROZEN_SET = 0x20 };

/* A freeze plan, which begins with xmax. PLAN is its size. */
enum {
	PLAN_INFOMASK2_AT = 4,
	PLAN_INFOMASK_AT = 6,
	PLAN_FLAGS_AT = 8,
	PLAN_TUPLES_AT = 10,
	PLAN = 12
};

/* Offsets and sizes of the main data: version 16's records, then later ones', then common ones. */
enum { PRUNE_REDIRECTED_AT = 4, PRUNE_DEAD_AT = 6, PRUNE_BYTES = 8 };
enum { FREEZE_PLANS_AT = 4, FREEZE_BYTES = 6 };
enum { PRUNE_FREEZE_FLAGS_AT = 1, PRUNE_FREEZE_BYTES = 2 };
enum { VISIBLE_FLAGS_AT = 4, VISIBLE_BYTES = 5 };
enum { MULTI_INSERT_TUPLES_AT = 2, MULTI_INSERT_NUMBERS_AT = 4 };

/* Set the flags and lengths of line pointers that are named one after another. */
static bool
set_items(struct change *change, uint8_t *page, const uint8_t *numbers, size_t count,
		  uint32_t pointer)
{
	for (size_t at = 0; at < count; at++)
		if (!set_item(change, page, u16(numbers + 2 * at), pointer))
			return false;
	return true;
}

/* Item numbers in a record's data. Redirected items come in pairs. */
struct list
{
	const uint8_t *numbers;
	size_t count;
};

static bool
set_pruned_items(struct change *change, uint8_t *page, struct list redirected, struct list dead,
				 struct list unused)
{
	for (const uint8_t *pair = redirected.numbers; redirected.count--; pair += 4)
		if (!set_item(change, page, u16(pair), pointer_to(u16(pair + 2), LP_REDIRECT, 0)))
			return false;
	return set_items(change, page, dead.numbers, dead.count, pointer_to(0, LP_DEAD, 0)) &&
		   set_items(change, page, unused.numbers, unused.count, 0);
}

/* Each plan says what its tuples' headers become. The tuples' numbers end the block's data. */
static enum outcome
freeze(uint8_t *page, struct change *change, const uint8_t *plan, size_t plans,
	   const uint8_t *number)
{
	enum { FREEZE_XVAC = 0x02, INVALID_XVAC = 0x04, FROZEN_XID = 2 };
	const uint8_t *end = change->data + change->data_bytes;
	size_t length;

	for (; plans--; plan += PLAN)
		for (uint32_t tuples = u16(plan + PLAN_TUPLES_AT); tuples--; number += 2)
		{
			uint8_t *tuple;

			if (number + 2 > end)
				return mismatch(change, "the record names fewer tuples than it says");
			tuple = find_tuple(change, page, u16(number), &length);
			if (!tuple)
				return MISMATCH;
			put32(tuple + XMAX_AT, u32(plan));
			if (plan[PLAN_FLAGS_AT] & (FREEZE_XVAC | INVALID_XVAC))
				put32(tuple + COMMAND_AT, plan[PLAN_FLAGS_AT] & INVALID_XVAC ? 0 : FROZEN_XID);
			put16(tuple + INFOMASK2_AT, u16(plan + PLAN_INFOMASK2_AT));
			put16(tuple + INFOMASK_AT, u16(plan + PLAN_INFOMASK_AT));
		}
	return CHANGED;
}

/*
 * Version 16's xl_heap_prune: the conflict horizon, nredirected, ndead. The data: the redirected,
 * the dead, the unused. Then tuples no longer pointed to go (heap_page_prune_execute).
 */
static enum outcome
prune(uint8_t *page, struct change *change)
{
	const size_t count = change->data_bytes / 2;
	const uint8_t *numbers = change->data;
	size_t redirected, dead, listed;

	if (change->main_bytes < PRUNE_BYTES)
		return mismatch(change, "its main data is too short");
	redirected = u16(change->main + PRUNE_REDIRECTED_AT);
	dead = u16(change->main + PRUNE_DEAD_AT);
	listed = 2 * redirected + dead;
	if (listed > count)
		return mismatch(change, "the record names %zu items, not %zu", count, listed);
	if (!set_pruned_items(change, page, (struct list){numbers, redirected},
						  (struct list){numbers + 4 * redirected, dead},
						  (struct list){numbers + 2 * listed, count - listed}))
		return MISMATCH;
	return repair_fragmentation(change, page);
}

/* Version 16's xl_heap_vacuum: nunused. Dead items had no tuple any more: nothing moves. */
static enum outcome
vacuum(uint8_t *page, struct change *change)
{
	if (change->main_bytes < 2 || change->data_bytes < 2 * (size_t) u16(change->main))
		return mismatch(change, "the record names fewer items than it says");
	if (!set_items(change, page, change->data, u16(change->main), 0))
		return MISMATCH;
	truncate_line_pointers(page);
	return CHANGED;
}

/* Version 16's xl_heap_freeze_page: the conflict horizon, nplans. The data: plans, numbers. */
static enum outcome
freeze_page(uint8_t *page, struct change *change)
{
	size_t plans;

	if (change->main_bytes < FREEZE_BYTES)
		return mismatch(change, "its main data is too short");
	plans = u16(change->main + FREEZE_PLANS_AT);
	if (plans * PLAN > change->data_bytes)
		return mismatch(change, "the record has fewer than %zu plans", plans);
	return freeze(page, change, change->data, plans, change->data + plans * PLAN);
}

/* Passes a count, which takes `header` bytes, and so many entries; false if the data ends first. */
static bool
take_list(const struct change *change, size_t *at, size_t header, size_t entry, struct list *list)
{
	if (change->data_bytes - *at < header)
		return false;
	*list = (struct list){change->data + *at + header, u16(change->data + *at)};
	*at += header + list->count * entry;
	return *at <= change->data_bytes;
}

/*
 * From version 17, xl_heap_prune replaces those three: a reason, and flags that say which lists the
 * data has (heap_xlog_deserialize_prune_and_freeze, heapdesc.c).
 */
static enum outcome
prune_and_freeze(uint8_t *page, struct change *change)
{
	enum { CLEANUP_LOCK = 0x04, PLANS = 0x10, REDIRECTED = 0x20, DEAD = 0x40, UNUSED = 0x80 };
	struct list plans = {0}, redirected = {0}, dead = {0}, unused = {0};
	size_t at = 0;
	uint8_t flags;

	if (change->main_bytes < PRUNE_FREEZE_BYTES)
		return mismatch(change, "its main data is too short");
	flags = change->main[PRUNE_FREEZE_FLAGS_AT];
	if ((flags & PLANS && !take_list(change, &at, 4, PLAN, &plans)) ||
		(flags & REDIRECTED && !take_list(change, &at, 2, 4, &redirected)) ||
		(flags & DEAD && !take_list(change, &at, 2, 2, &dead)) ||
		(flags & UNUSED && !take_list(change, &at, 2, 2, &unused)))
		return mismatch(change, "the record ends within a list");
	if (!set_pruned_items(change, page, redirected, dead, unused))
		return MISMATCH;
	if (redirected.count || dead.count || unused.count)
	{
		if (!(flags & CLEANUP_LOCK))
			truncate_line_pointers(page);
		else if (repair_fragmentation(change, page) == MISMATCH)
			return MISMATCH;
	}
	return plans.count ? freeze(page, change, plans.numbers, plans.count, change->data + at)
					   : CHANGED;
}

/*
 * xl_heap_visible: the conflict horizon, flags. Block 0 is the map's page, perhaps never written
 * before; block 1 the heap's, which keeps its LSN. The map's page gets another only if its bits
 * change (visibilitymap_set).
 */
static enum outcome
visible(uint8_t *page, struct change *change)
{
	uint8_t bits, *byte;
	int shift;

	if (change->id == 1)
	{
		if (is_new(page))
			return mismatch(change, "the page was never initialized");
		page[FLAGS_AT] |= PAGE_ALL_VISIBLE;
		return UNCHANGED;
	}
	if (change->main_bytes < VISIBLE_BYTES || change->blocks[1] < 0 ||
		change->blocks[1] / HEAPBLOCKS_PER_PAGE != change->blocks[0])
		return mismatch(change, "the record does not name the heap page whose bits it sets");
	if (is_new(page))
		init_page(page);
	bits = change->main[VISIBLE_FLAGS_AT] & MAP_BITS;
	byte = map_byte(page, (uint32_t) change->blocks[1], &shift);
	if ((*byte >> shift & MAP_BITS) == bits)
		return UNCHANGED;
	*byte |= (uint8_t) (bits << shift);
	return CHANGED;
}

/*
 * xl_heap_multi_insert: flags, ntuples, their numbers unless the page is new. The data: for each,
 * from an even place on, the length of its values, t_infomask2, t_infomask, t_hoff, the values.
 */
static enum outcome
multi_insert(uint8_t *page, struct change *change)
{
	enum { TUPLE_HEADER = 7 };
	bool anew = change->info & HEAP_INIT_PAGE;
	size_t at = 0, count;

	if (change->main_bytes < MULTI_INSERT_NUMBERS_AT)
		return mismatch(change, "its main data is too short");
	count = u16(change->main + MULTI_INSERT_TUPLES_AT);
	if (!anew && change->main_bytes < MULTI_INSERT_NUMBERS_AT + 2 * count)
		return mismatch(change, "the record names fewer tuples than it says");
	for (size_t number = 0; number < count; number++)
	{
		struct piece logged;

		at += at & 1;
		if (at + TUPLE_HEADER > change->data_bytes)
			return mismatch(change, "the record has fewer than %zu tuples", count);
		logged.data = change->data + at + 2;
		logged.length = TUPLE_HEADER - 2 + (size_t) u16(change->data + at);
		at += 2 + logged.length;
		if (at > change->data_bytes)
			return mismatch(change, "the record ends within a tuple");
		if (!add_tuple(change, page,
					   anew ? (uint32_t) number + 1
							: u16(change->main + MULTI_INSERT_NUMBERS_AT + 2 * number),
					   0, &logged, 1))
			return MISMATCH;
	}
	if (at != change->data_bytes)
		return mismatch(change, "its tuples take %zu bytes, not %zu", at, change->data_bytes);
	if (change->main[XLH_MULTI_INSERT_FLAGS_AT] & ALL_VISIBLE_CLEARED)
		page[FLAGS_AT] &= (uint8_t) ~PAGE_ALL_VISIBLE;
	if (change->main[XLH_MULTI_INSERT_FLAGS_AT] & ALL_FROZEN_SET)
		page[FLAGS_AT] |= PAGE_ALL_VISIBLE;
	return CHANGED;
}

/*
 * xl_heap_lock_updated: xmax, offnum, infobits, flags. Unlike HEAP's LOCK it leaves the chain and
 * the command id as they are.
 */
static enum outcome
lock_updated(uint8_t *page, struct change *change)
{
	size_t length;
	uint8_t *tuple;

	tuple = named_tuple(change, page, XLH_OFFNUM_AT, XLH_COMMON_BYTES, &length);
	if (!tuple)
		return MISMATCH;
	set_xmax(tuple, u32(change->main), change->main[XLH_INFOBITS_AT]);
	return CHANGED;
}

enum outcome
redo_heap2(uint8_t *page, struct change *change)
{
	switch (change->info & HEAP_OPERATION)
	{
		case HEAP2_PRUNE:
			return (change->prunes_and_freezes ? prune_and_freeze : prune)(page, change);
		case HEAP2_VACUUM:
			return (change->prunes_and_freezes ? prune_and_freeze : vacuum)(page, change);
		case HEAP2_FREEZE_PAGE:
			return (change->prunes_and_freezes ? prune_and_freeze : freeze_page)(page, change);
		case HEAP2_VISIBLE:
			return visible(page, change);
		case HEAP2_MULTI_INSERT:
			return multi_insert(page, change);
		case HEAP2_LOCK_UPDATED:
			return lock_updated(page, change);
	}
	return mismatch(change, "such a record does not change pages");
}
