/*
 * Skips the redo of blocks that are neither in shared buffers nor in the local files. A
 * later miss reads them from storage, with those records. docs/internals/readers.md has the safety
 * argument; the steps below are numbered as there.
 *
 *	boreal.skip_redo				the agent turns it on
 *	SHOW boreal.skipped_records		records with blocks since the server started
 *	SHOW boreal.replayed_records
 */
#include "redo_skip.h"

#include <dlfcn.h>

#include "access/xlog_internal.h"
#include "access/xlogrecovery.h"
#include "storage/buf_internals.h"
#include "utils/guc.h"

/* A record's blocks of the main fork. */
typedef struct
{
	int count;
	bool extends_fork;
	struct
	{
		const DecodedBkpBlock *block;
		BufferTag tag;
		uint32 hash;
	} items[XLR_MAX_BLOCK_ID + 1];
} Blocks;

struct last_written *last_written;

static RedoFunction stock_redo[RM_N_BUILTIN_IDS];

static bool
clears_map(const RedoEffects *effects)
{
	return effects->map_clears[0] || effects->map_clears[1];
}

/* False if one of the blocks rules out skipping. */
static bool
collect_blocks(XLogReaderState *record, const RedoEffects *effects, Blocks *blocks)
{
	blocks->count = 0;
	blocks->extends_fork = false;
	for (int id = effects->map_sets ? 1 : 0; id <= XLogRecMaxBlockId(record); id++)
	{
		const DecodedBkpBlock *block = XLogRecGetBlock(record, id);
		BufferTag *tag = &blocks->items[blocks->count].tag;
		BlockExtent extent;

		/* From 18.6, a record registers the map's pages whose bits `effects` clears. */
		if (!block->in_use || (id > 0 && block->forknum == VISIBILITYMAP_FORKNUM &&
							   !block->has_image && clears_map(effects)))
			continue;
		if (block->forknum != MAIN_FORKNUM || (extent = block_extent(block)) == BLOCK_NEEDS_REDO)
			return false;
		blocks->extends_fork |= extent == BLOCK_EXTENDS_FORK;
		InitBufferTag(tag, &block->rlocator, MAIN_FORKNUM, block->blkno);
		blocks->items[blocks->count].block = block;
		blocks->items[blocks->count++].hash = BufTableHashCode(tag);
	}
	return blocks->count > 0;
}

/* Takes each lock once, in the order of the partitions. Returns how many are in `locks`. */
static int
lock_mappings(const Blocks *blocks, LWLock **locks)
{
	for (int count = 0;; count++)
	{
		LWLock *next = NULL;

		for (int i = 0; i < blocks->count; i++)
		{
			LWLock *lock = BufMappingPartitionLock(blocks->items[i].hash);

			if ((count == 0 || lock > locks[count - 1]) && (!next || lock < next))
				next = lock;
		}
		if (!next)
			return count;
		LWLockAcquire(locks[count] = next, LW_SHARED);
	}
}

/* Whether none of the blocks is held. If so, and `end` is valid, the record is skipped by that. */
static bool
skip_if_missing(Blocks *blocks, XLogRecPtr end)
{
	LWLock *locks[lengthof(blocks->items)];
	int locked = lock_mappings(blocks, locks);
	bool missing = true;

	for (int i = 0; i < blocks->count && missing; i++)
		missing = BufTableLookup(&blocks->items[i].tag, blocks->items[i].hash) < 0 &&
				  !is_in_file(blocks->items[i].block);
	if (missing && !XLogRecPtrIsInvalid(end))
	{
		for (int i = 0; i < blocks->count; i++)
		{
			const BufferTag *tag = &blocks->items[i].tag;

			last_written_set(last_written, tag->dbOid, tag->relNumber, MAIN_FORKNUM, tag->blockNum,
							 end);
		}
		last_written_publish(last_written, end);
	}
	while (locked > 0)
		LWLockRelease(locks[--locked]);
	return missing;
}

static bool
try_to_skip(XLogReaderState *record, const RedoEffects *effects, Blocks *blocks)
{
	if (blocks->extends_fork || has_effects(effects))
	{
		if (!skip_if_missing(blocks, InvalidXLogRecPtr)) /* step 1 */
			return false;
		for (int i = 0; i < blocks->count && blocks->extends_fork; i++) /* step 2 */
			if (!extend_fork(blocks->items[i].block))
				return false;
		apply_effects(record, effects);
	}
	return skip_if_missing(blocks, record->EndRecPtr); /* steps 3 and 4 */
}

/* Returns whether the whole record was skipped. */
static bool
skip_or_redo_blocks(XLogReaderState *record, RedoFunction redo)
{
	RedoEffects effects;
	Blocks blocks;
	/* Outside standby mode the agent may read at a fixed LSN, which has no skipped record. */
	const bool may_skip = StandbyMode && !(XLogRecGetInfo(record) & XLR_CHECK_CONSISTENCY) &&
						  describe_effects(record, &effects) &&
						  collect_blocks(record, &effects, &blocks);

	if (may_skip && try_to_skip(record, &effects, &blocks))
		return true;
	/* A single block may need a cleanup lock too, and may have been evicted since it was found. */
	if (!may_skip || blocks.count == 1 || effects.excludes_pins)
		redo(record);
	else if (redo_held_blocks(record, redo) & 1)
		estimate_space(record, &effects);
	return false;
}

/* Only the startup process writes the counters. */
static void
count_record(uint64 *counter)
{
	__atomic_store_n(counter, *counter + 1, __ATOMIC_RELAXED);
}

static void
skip_or_redo(XLogReaderState *record)
{
	const RmgrId manager = XLogRecGetRmid(record);

	if (!XLogRecHasAnyBlockRefs(record))
		stock_redo[manager](record);
	else if (skip_or_redo_blocks(record, stock_redo[manager]))
		count_record(&last_written->skipped_records);
	else
		count_record(&last_written->replayed_records);
	if (manager == RM_DBASE_ID)
		forget_holes(); /* it may have copied a database's files */
}

static const char *
show_counter(const uint64 *counter)
{
	return psprintf(UINT64_FORMAT, __atomic_load_n(counter, __ATOMIC_RELAXED));
}

static const char *
show_skipped(void)
{
	return last_written ? show_counter(&last_written->skipped_records) : "0";
}

static const char *
show_replayed(void)
{
	return last_written ? show_counter(&last_written->replayed_records) : "0";
}

void
init_redo_skip(void)
{
	static bool enabled;
	static char *unused[2];
	struct last_written **table = dlsym(RTLD_DEFAULT, "boreal_last_written");
	const struct placeholder_hooks **hooks = dlsym(RTLD_DEFAULT, "boreal_placeholder_hooks");

	DefineCustomBoolVariable("boreal.skip_redo",
							 "Skips the redo of pages that a standby does not hold.", NULL,
							 &enabled, false, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("boreal.skipped_records", "Counts the skipped WAL records.", NULL,
							   &unused[0], "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL,
							   show_skipped);
	DefineCustomStringVariable(
		"boreal.replayed_records", "Counts the replayed WAL records that change pages.", NULL,
		&unused[1], "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, show_replayed);
	if (!enabled || !table || !hooks || !(last_written = *table))
		return;
	*hooks = &placeholder_hooks;
	limit_reads_to_one_block();
	for (int manager = 0; manager < RM_N_BUILTIN_IDS; manager++)
	{
		stock_redo[manager] = RmgrTable[manager].rm_redo;
		RmgrTable[manager].rm_redo = skip_or_redo;
	}
}
