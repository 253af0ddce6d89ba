/*
 * The record types that may be skipped, and what their redo functions do beside changing blocks of
 * the main fork. The sources are heapam.c, xlog.c and the index methods' *xlog.c.
 */
#include "redo_skip.h"

#include "access/gistxlog.h"
#include "access/hash_xlog.h"
#include "access/heapam_xlog.h"
#include "access/nbtxlog.h"
#include "access/spgxlog.h"
#include "access/visibilitymap.h"
#include "access/xlogutils.h"
#include "catalog/pg_control.h"
#include "storage/bufmgr.h"
#include "storage/freespace.h"
#include "storage/standby.h"

#define MAIN_DATA(type) ((const type *) XLogRecGetData(record))
#define DESCRIBE_CONFLICT(type)                                                                    \
	(effects->conflict_horizon = MAIN_DATA(type)->snapshotConflictHorizon,                         \
	 effects->is_catalog = MAIN_DATA(type)->isCatalogRel)

/* ---- record types ---------------------------------------------------------------------------- */

static uint8
all_bits_if(bool cleared)
{
	return cleared ? VISIBILITYMAP_VALID_BITS : 0;
}

static uint8
frozen_bit_if(bool cleared)
{
	return cleared ? VISIBILITYMAP_ALL_FROZEN : 0;
}

/* Block 0 has the new row version. The old one is in block 1, or else in the same block. */
static void
describe_update(XLogReaderState *record, RedoEffects *effects)
{
	const uint8 flags = MAIN_DATA(xl_heap_update)->flags;
	const bool moves = XLogRecHasBlockRef(record, 1);

	effects->map_clears[0] = all_bits_if(flags & XLH_UPDATE_NEW_ALL_VISIBLE_CLEARED);
	effects->map_clears[moves] |= all_bits_if(flags & XLH_UPDATE_OLD_ALL_VISIBLE_CLEARED);
	effects->space = moves ? SPACE_USED : SPACE_UNCHANGED;
}

static bool
describe_heap(XLogReaderState *record, uint8 type, RedoEffects *effects)
{
	switch (type)
	{
		case XLOG_HEAP_INSERT:
			effects->map_clears[0] =
				all_bits_if(MAIN_DATA(xl_heap_insert)->flags & XLH_INSERT_ALL_VISIBLE_CLEARED);
			effects->space = SPACE_USED;
			return true;
		case XLOG_HEAP_DELETE:
			effects->map_clears[0] =
				all_bits_if(MAIN_DATA(xl_heap_delete)->flags & XLH_DELETE_ALL_VISIBLE_CLEARED);
			return true;
		case XLOG_HEAP_UPDATE:
		case XLOG_HEAP_HOT_UPDATE:
			describe_update(record, effects);
			return true;
		case XLOG_HEAP_LOCK:
			effects->map_clears[0] =
				frozen_bit_if(MAIN_DATA(xl_heap_lock)->flags & XLH_LOCK_ALL_FROZEN_CLEARED);
			return true;
		default:
			return type == XLOG_HEAP_CONFIRM;
	}
}

#if PRUNES_AND_FREEZES
static bool
describe_pruning(XLogReaderState *record, uint8 type, RedoEffects *effects)
{
	const xl_heap_prune *prune = MAIN_DATA(xl_heap_prune);

	if (type != XLOG_HEAP2_PRUNE_ON_ACCESS && type != XLOG_HEAP2_PRUNE_VACUUM_SCAN &&
		type != XLOG_HEAP2_PRUNE_VACUUM_CLEANUP)
		return false;
	if (prune->flags & XLHP_HAS_CONFLICT_HORIZON) /* it is not aligned */
		memcpy(&effects->conflict_horizon, XLogRecGetData(record) + SizeOfHeapPrune,
			   sizeof effects->conflict_horizon);
	effects->is_catalog = prune->flags & XLHP_IS_CATALOG_REL;
	effects->space = type == XLOG_HEAP2_PRUNE_VACUUM_CLEANUP ? SPACE_FREED : SPACE_UNCHANGED;
	return true;
}
#else
static bool
describe_pruning(XLogReaderState *record, uint8 type, RedoEffects *effects)
{
	if (type == XLOG_HEAP2_PRUNE)
		DESCRIBE_CONFLICT(xl_heap_prune);
	else if (type == XLOG_HEAP2_FREEZE_PAGE)
		DESCRIBE_CONFLICT(xl_heap_freeze_page);
	else if (type == XLOG_HEAP2_VACUUM)
		effects->space = SPACE_FREED;
	else
		return false;
	return true;
}
#endif

static bool
describe_heap2(XLogReaderState *record, uint8 type, RedoEffects *effects)
{
	switch (type)
	{
		case XLOG_HEAP2_MULTI_INSERT:
			effects->map_clears[0] = all_bits_if(MAIN_DATA(xl_heap_multi_insert)->flags &
												 XLH_INSERT_ALL_VISIBLE_CLEARED);
			effects->space = SPACE_USED;
			return true;
		case XLOG_HEAP2_LOCK_UPDATED:
			effects->map_clears[0] =
				frozen_bit_if(MAIN_DATA(xl_heap_lock_updated)->flags & XLH_LOCK_ALL_FROZEN_CLEARED);
			return true;
		case XLOG_HEAP2_VISIBLE:
			effects->conflict_horizon = MAIN_DATA(xl_heap_visible)->snapshotConflictHorizon;
			effects->is_catalog =
				MAIN_DATA(xl_heap_visible)->flags & VISIBILITYMAP_XLOG_CATALOG_REL;
			effects->map_sets = MAIN_DATA(xl_heap_visible)->flags & VISIBILITYMAP_VALID_BITS;
			return true;
		default:
			return describe_pruning(record, type, effects);
	}
}

static void
describe_hash(XLogReaderState *record, uint8 type, RedoEffects *effects)
{
	switch (type)
	{
		case XLOG_HASH_VACUUM_ONE_PAGE:
			DESCRIBE_CONFLICT(xl_hash_vacuum_one_page);
			/* fall through */
		case XLOG_HASH_SPLIT_ALLOCATE_PAGE:
		case XLOG_HASH_MOVE_PAGE_CONTENTS:
		case XLOG_HASH_SQUEEZE_PAGE:
		case XLOG_HASH_DELETE:
			effects->excludes_pins = true;
			break;
		default:
			break;
	}
}

bool
describe_effects(XLogReaderState *record, RedoEffects *effects)
{
	const uint8 info = XLogRecGetInfo(record) & ~XLR_INFO_MASK;

	*effects = (RedoEffects){0};
	switch (XLogRecGetRmid(record))
	{
		case RM_HEAP_ID:
			return describe_heap(record, info & XLOG_HEAP_OPMASK, effects);
		case RM_HEAP2_ID:
			return describe_heap2(record, info & XLOG_HEAP_OPMASK, effects);
		case RM_BTREE_ID:
			if (info == XLOG_BTREE_DELETE)
				DESCRIBE_CONFLICT(xl_btree_delete);
			return true;
		case RM_GIST_ID:
			if (info == XLOG_GIST_DELETE)
				DESCRIBE_CONFLICT(gistxlogDelete);
			return true;
		case RM_SPGIST_ID:
			if (info == XLOG_SPGIST_VACUUM_REDIRECT)
				DESCRIBE_CONFLICT(spgxlogVacuumRedirect);
			return true;
		case RM_HASH_ID:
			describe_hash(record, info, effects);
			return true;
		case RM_GIN_ID:
		case RM_BRIN_ID:
		case RM_GENERIC_ID:
			return true;
		case RM_XLOG_ID:
			return info == XLOG_FPI || info == XLOG_FPI_FOR_HINT;
		default:
			return false;
	}
}

bool
has_effects(const RedoEffects *effects)
{
	return TransactionIdIsValid(effects->conflict_horizon) || effects->map_clears[0] ||
		   effects->map_clears[1] || effects->map_sets || effects->space != SPACE_UNCHANGED;
}

/* ---- effects --------------------------------------------------------------------------------- */

static void
clear_map_bits(const DecodedBkpBlock *heap, uint8 bits)
{
	Relation relation = CreateFakeRelcacheEntry(heap->rlocator);
	Buffer map = InvalidBuffer;

	visibilitymap_pin(relation, heap->blkno, &map);
	visibilitymap_clear(relation, heap->blkno, map, bits);
	ReleaseBuffer(map);
	FreeFakeRelcacheEntry(relation);
}

/* The record may have an image of the map's page, and that page may be new. */
static void
set_map_bits(XLogReaderState *record, const RedoEffects *effects)
{
	const DecodedBkpBlock *heap = XLogRecGetBlock(record, 1);
	Buffer map = InvalidBuffer;
	Relation relation;

	if (XLogReadBufferForRedoExtended(record, 0, RBM_ZERO_ON_ERROR, false, &map) != BLK_NEEDS_REDO)
	{
		if (BufferIsValid(map))
			UnlockReleaseBuffer(map);
		return;
	}
	if (PageIsNew(BufferGetPage(map)))
		PageInit(BufferGetPage(map), BLCKSZ, 0);
	LockBuffer(map, BUFFER_LOCK_UNLOCK); /* visibilitymap_set() locks it */
	relation = CreateFakeRelcacheEntry(heap->rlocator);
	visibilitymap_set(relation, heap->blkno, InvalidBuffer, record->EndRecPtr, map,
					  effects->conflict_horizon, effects->map_sets);
	ReleaseBuffer(map);
	FreeFakeRelcacheEntry(relation);
}

/*
 * The free space after a vacuum record, which lists the freed items in ascending order. The page
 * has at least as many items as the last one's number, and they are taken to be of equal size.
 */
static Size
estimate_free_space(XLogReaderState *record)
{
	const DecodedBkpBlock *heap = XLogRecGetBlock(record, 0);
	Size length, space;
	const OffsetNumber *freed = (const OffsetNumber *) XLogRecGetBlockData(record, 0, &length);
	const Size words = length / sizeof *freed; /* 0 if the record has the page's image instead */
	const Size count = words ? words - PRUNES_AND_FREEZES : 0; /* that form begins with a count */
	Relation relation = CreateFakeRelcacheEntry(heap->rlocator);

	space = GetRecordedFreeSpace(relation, heap->blkno);
	FreeFakeRelcacheEntry(relation);
	space += count ? BLCKSZ * count / freed[words - 1] : BLCKSZ / 2;
	return Min(space, BLCKSZ - 1);
}

void
apply_effects(XLogReaderState *record, const RedoEffects *effects)
{
	const DecodedBkpBlock *first = XLogRecGetBlock(record, 0);

	if (InHotStandby)
		ResolveRecoveryConflictWithSnapshot(effects->conflict_horizon, effects->is_catalog,
											first->rlocator);
	for (size_t id = 0; id < lengthof(effects->map_clears); id++)
		if (effects->map_clears[id])
			clear_map_bits(XLogRecGetBlock(record, id), effects->map_clears[id]);
	if (effects->map_sets)
		set_map_bits(record, effects);
	estimate_space(record, effects);
}

void
estimate_space(XLogReaderState *record, const RedoEffects *effects)
{
	const DecodedBkpBlock *first = XLogRecGetBlock(record, 0);

	if (effects->space != SPACE_UNCHANGED)
		XLogRecordPageWithFreeSpace(first->rlocator, first->blkno,
									effects->space == SPACE_FREED ? estimate_free_space(record)
																  : 0);
}
