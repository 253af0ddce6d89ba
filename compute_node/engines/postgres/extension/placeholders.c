/*
 * Lets PostgreSQL's own redo change the held blocks of a record without reading its missing ones.
 *
 * When redo misses a block, its buffer is taken out of the buffer mapping and filled with a
 * placeholder: an empty page whose LSN says that it has the record already. Any block may be in
 * that state after a crash, so every redo function copes with it. docs/internals/readers.md has the
 * safety argument.
 *
 * A placeholder's buffer keeps its tag, which redo may read. It has a second pin until the record
 * is complete, unknown to the resource owner, because eviction would delete that tag's mapping.
 */
#include "redo_skip.h"

#include "access/xlogrecovery.h"
#include "storage/buf_internals.h"
#include "storage/latch.h"
#include "utils/guc_tables.h"
#include "utils/wait_event.h"

StaticAssertDecl(MAX_PLACEHOLDERS > XLR_MAX_BLOCK_ID, "each block of a record may need one");

enum { READ_POLL_MS = 1 };

static XLogReaderState *replaying; /* NULL unless its blocks may get placeholders */
static uint64 skipped_ids;

static BufferDesc *
buffer_of(const char *page)
{
	return GetBufferDescriptor((page - BufferBlocks) / BLCKSZ);
}

/* ---- the startup process --------------------------------------------------------------------- */

/* -1 for a page that redo reads on the side, and for one of the visibility map. */
static int
block_id_of(const BufferTag *tag)
{
	for (int id = 0; id <= XLogRecMaxBlockId(replaying); id++)
	{
		const DecodedBkpBlock *block = XLogRecGetBlock(replaying, id);

		if (block->in_use && block->forknum == MAIN_FORKNUM && tag->forkNum == MAIN_FORKNUM &&
			block->blkno == tag->blockNum && BufTagMatchesRelFileLocator(tag, &block->rlocator))
			return id;
	}
	return -1;
}

/* False if a query has found the buffer already, and waits for its page. */
static bool
unmap(BufferDesc *buffer, int id)
{
	BufferTag *tag = &buffer->tag;
	const uint32 hash = BufTableHashCode(tag);
	uint32 state;
	bool unused;

	LWLockAcquire(BufMappingPartitionLock(hash), LW_EXCLUSIVE);
	state = LockBufHdr(buffer);
	unused = BUF_STATE_GET_REFCOUNT(state) == 1 + HAS_ASYNCHRONOUS_IO;
	UnlockBufHdr(buffer, unused ? state + BUF_REFCOUNT_ONE : state);
	if (unused)
	{
		BufTableDelete(tag, hash);
		__atomic_store_n(&last_written->placeholders[id], BufferDescriptorGetBuffer(buffer),
						 __ATOMIC_RELEASE);
		last_written_set(last_written, tag->dbOid, tag->relNumber, tag->forkNum, tag->blockNum,
						 replaying->EndRecPtr);
	}
	LWLockRelease(BufMappingPartitionLock(hash));
	return unused;
}

static bool
fill_placeholder(char *page)
{
	BufferDesc *buffer = buffer_of(page);
	const int id = replaying ? block_id_of(&buffer->tag) : -1;

	if (id < 0 || !unmap(buffer, id))
		return false;
	skipped_ids |= UINT64CONST(1) << id;
	PageInit(page, BLCKSZ, 0);
	PageSetLSN(page, replaying->EndRecPtr);
	PageSetChecksumInplace(page, buffer->tag.blockNum);
	return true;
}

static void
free_placeholder(int id)
{
	BufferDesc *buffer = GetBufferDescriptor(last_written->placeholders[id] - 1);
	uint32 state;

	__atomic_store_n(&last_written->placeholders[id], InvalidBuffer, __ATOMIC_RELEASE);
	state = LockBufHdr(buffer);
	ClearBufferTag(&buffer->tag);
	UnlockBufHdr(buffer, (state & ~(BUF_FLAG_MASK | BUF_USAGECOUNT_MASK)) - BUF_REFCOUNT_ONE);
	StrategyFreeBuffer(buffer);
}

uint64
redo_held_blocks(XLogReaderState *record, RedoFunction redo)
{
	replaying = record;
	skipped_ids = 0;
	redo(record);
	replaying = NULL;
	if (skipped_ids)
		last_written_publish(last_written, record->EndRecPtr);
	for (int id = 0; skipped_ids >> id; id++)
		if (skipped_ids >> id & 1)
			free_placeholder(id);
	return skipped_ids;
}

/* ---- queries --------------------------------------------------------------------------------- */

/* The pins on the block's placeholder; 0 if it has none. */
static int
placeholder_pins(const BufferTag *tag)
{
	int pins = 0;

	for (int id = 0; id < MAX_PLACEHOLDERS && !pins; id++)
	{
		const Buffer number = __atomic_load_n(&last_written->placeholders[id], __ATOMIC_ACQUIRE);

		if (number != InvalidBuffer)
		{
			BufferDesc *buffer = GetBufferDescriptor(number - 1);
			const uint32 state = LockBufHdr(buffer);

			pins = BufferTagsEqual(&buffer->tag, tag) ? BUF_STATE_GET_REFCOUNT(state) : 0;
			UnlockBufHdr(buffer, state);
		}
	}
	return pins;
}

/*
 * Waits as long as it would have waited for the page's lock. Waiting for the whole record could
 * deadlock, because redo may next want a page that this query has locked.
 */
static uint64_t
await_placeholder(const char *page)
{
	const XLogRecPtr end = GetCurrentReplayRecPtr(NULL);
	int pins;

	while ((pins = placeholder_pins(&buffer_of(page)->tag)) > 1)
		(void) WaitLatch(NULL, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, READ_POLL_MS,
						 WAIT_EVENT_BUFFER_IO);
	return pins ? end : InvalidXLogRecPtr;
}

const struct placeholder_hooks placeholder_hooks = {fill_placeholder, await_placeholder};

static bool
choose_one_block(int *blocks, pg_attribute_unused() void **extra,
				 pg_attribute_unused() GucSource source)
{
	*blocks = 1;
	return true;
}

/*
 * A query that reads several blocks at once could wait for the placeholder of one, while redo waits
 * for the query's read of another. So whatever a session sets io_combine_limit to, it stays 1.
 */
void
limit_reads_to_one_block(void)
{
	if (COMBINES_READS)
		((struct config_int *) find_option("io_combine_limit", false, false, ERROR))->check_hook =
			choose_one_block;
}
