/*
 * Applies records to a page: one that Python has decoded, or a run read from the WAL here.
 *
 * A run ends before the first record that is unsupported, does not fit, or is malformed. Python
 * continues with that record and reports any error.
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include "redo.h"
#include "run.h"
#include "window.h"

static enum outcome
dispatch(uint8_t *page, struct change *change)
{
	uint8_t operation = change->info & HEAP_OPERATION;
	bool heap = change->rmgr == RMGR_HEAP || change->rmgr == RMGR_HEAP2;

	if (!heap && !(change->rmgr == RMGR_BTREE && is_btree_insertion(change)) &&
		!(change->rmgr == RMGR_GIN && is_gin_entry_insertion(change)))
		return UNSUPPORTED;
	if (heap && change->id > 1)
		return mismatch(change, "such a record has no block %u", change->id);
	if (heap && change->info & HEAP_INIT_PAGE && change->id == 0)
		init_page(page);
	else if (is_new(page) && !(change->rmgr == RMGR_HEAP2 && operation == HEAP2_VISIBLE))
		return mismatch(change, "the page was never initialized");
	else if (!is_new(page) && !has_valid_bounds(page))
		return mismatch(change, "the page has no room for items where its header says");
	switch (change->rmgr)
	{
		case RMGR_HEAP:
			return redo_heap(page, change);
		case RMGR_HEAP2:
			return redo_heap2(page, change);
		case RMGR_GIN:
			return insert_gin_entry(page, change);
		default:
			return insert_into_btree(page, change);
	}
}

static enum outcome
redo(uint8_t *page, struct change *change)
{
	const enum outcome outcome = dispatch(page, change);

	CHECK_INVARIANT(outcome != CHANGED || has_valid_bounds(page),
					"redo leaves a page with valid bounds");
	return outcome;
}

/* One record, whose parts are given; the LSN is the caller's. */
EXPORT int
boreal_redo(uint8_t *page, struct change *change)
{
	return redo(page, change);
}

/* --- a run of records ------------------------------------------------------------------------- */

/* That of the record's block of this id; -1: it has none. */
static int64_t
page_number(const struct parts *parts, uint8_t id)
{
	const struct block *block = block_of_id(parts, id);

	return block ? (int64_t) block->number : -1;
}

static void
restore_image(uint8_t *page, const struct block *block)
{
	size_t after = (size_t) block->image_bytes - block->hole_at;

	memset(page, 0, PAGE_BYTES);
	memcpy(page, block->image, block->hole_at);
	memcpy(page + PAGE_BYTES - after, block->image + block->hole_at, after);
}

/* Apply the record; false if it must be left to Python. */
static bool
change_page(const struct run *run, uint8_t *page, const uint8_t *record, const struct parts *parts,
			uint64_t end)
{
	enum { IMAGE_APPLY = 0x02 };
	const struct block *block = NULL;
	enum outcome outcome = CHANGED;

	for (size_t number = 0; number < parts->blocks && !block; number++)
	{
		const struct block *candidate = &parts->block[number];

		if (candidate->number == run->block && (candidate->flags & FORK_MASK) == run->fork &&
			!memcmp(candidate->key, run->relation, sizeof run->relation))
			block = candidate;
	}
	if (!block)
		return false;
	if (record[XL_RMID_AT] == RMGR_GIN && block->image_bytes)
		return false; /* it may be an after-image of an earlier release (dispatch.py) */
	if (block->image_info & IMAGE_APPLY)
	{
		if (record[XL_RMID_AT] != RMGR_XLOG && record[XL_RMID_AT] != RMGR_HEAP &&
			record[XL_RMID_AT] != RMGR_HEAP2 && record[XL_RMID_AT] != RMGR_BTREE)
			return false; /* some do more to it */
		restore_image(page, block);
		if (is_new(page))
			return true; /* PostgreSQL does not stamp it either */
	}
	else
	{
		struct change change = {
			.main = parts->main,
			.main_bytes = parts->main_bytes,
			.data = block->data,
			.data_bytes = block->data_bytes,
			.xid = u32(record + XL_XID_AT),
			.rmgr = record[XL_RMID_AT],
			.info = record[XL_INFO_AT] & INFO_MASK,
			.id = block->id,
			.prunes_and_freezes = run->variant,
			.blocks = {page_number(parts, 0), page_number(parts, 1)},
		};

		outcome = redo(page, &change);
	}
	if (outcome == CHANGED)
	{
		put32(page + LSN_HIGH_AT, (uint32_t) (end >> 32));
		put32(page + LSN_LOW_AT, (uint32_t) end);
	}
	return outcome == CHANGED || outcome == UNCHANGED;
}

/* The map's page loses bits, and keeps its LSN. */
static bool
clear_map(const struct run *run, uint8_t *page, const uint8_t *record, const struct parts *parts)
{
	struct cleared cleared;

	if ((record[XL_RMID_AT] != RMGR_HEAP && record[XL_RMID_AT] != RMGR_HEAP2) ||
		!clears_visibility(record[XL_RMID_AT], record[XL_INFO_AT], parts->main, parts->main_bytes,
						   block_of_id(parts, 1) != NULL, &cleared))
		return false;
	for (uint8_t id = 0; id < 2; id++)
	{
		const struct block *heap = block_of_id(parts, id);
		int shift;
		uint8_t *byte;

		if (!cleared.bits[id])
			continue;
		if (!heap)
			return false;
		if (heap->number / HEAPBLOCKS_PER_PAGE != run->block ||
			memcmp(heap->key, run->relation, sizeof run->relation))
			continue;
		byte = map_byte(page, heap->number, &shift);
		*byte &= (uint8_t) ~(cleared.bits[id] << shift);
	}
	return true;
}

/*
 * Apply the records of these entries (storage_node/index/entries.py), as far as they are in the
 * run's files and redone here; how many were.
 */
EXPORT size_t
boreal_redo_run(uint8_t *page, struct run *run, const uint64_t *entries, size_t count)
{
	enum { USUAL_RECORD = 512 };
	uint8_t before[PAGE_BYTES];
	struct window window;
	size_t done;

	open_window(&window, run);
	memcpy(before, page, sizeof before);
	for (done = 0; done < count; done++)
	{
		uint64_t start = entries[done] & ~(uint64_t) KIND_MASK, kind = entries[done] & KIND_MASK;
		struct parts parts;
		const uint8_t *record;
		size_t occupied;

		record = read_record(&window, entries + done, count - done, USUAL_RECORD, &occupied);
		if (!record || start + occupied > run->until || !decode_record(record, &parts))
			break;
		if (!(kind == KIND_MAP_CLEAR
				  ? clear_map(run, page, record, &parts)
				  : kind <= KIND_BASE && change_page(run, page, record, &parts, start + occupied)))
		{
			/* It may be half applied. Starting over costs less than a copy for every record. */
			memcpy(page, before, sizeof before);
			return boreal_redo_run(page, run, entries, done);
		}
		run->end = start + occupied;
	}
	return done;
}
