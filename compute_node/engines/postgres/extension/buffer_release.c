/*
 * Returns the memory of shared buffers to the kernel, on a writer or a hot standby.
 *
 * A superuser session of the agent does the work (server/buffer_cache.py). A background worker
 * would take one of max_worker_processes, and could not be added without a restart.
 *
 *	SHOW boreal.buffers				"USED WARM": buffers with a page; those with a usage count
 *	SET boreal.age_buffers = 1		lowers every usage count, which the clock sweep does only once
 *									the free list is empty
 *	SET boreal.release_buffers = N	evicts up to N pages, the lowest usage count first, and
 *									releases their buffers
 *	SET boreal.trim_buffers = 1		releases empty buffers, such as those of dropped relations
 *
 * To release a buffer is to discard its memory (MADV_REMOVE); it then reads as zeros. That is safe
 * if the buffer has no tag and only we have pinned it, from before the call until after it.
 *
 * - Eviction follows GetVictimBuffer (bufmgr.c). Under the mapping partition's lock and the header
 *   lock, the buffer must have the expected tag, no pin and no BM_DIRTY. A page is read or changed
 *   only under a pin. A process pins it through the mapping table, or after checking the tag under
 *   the header lock (ReadRecentBuffer, SyncOneBuffer). So nobody uses the page or can find it
 *   again.
 * - A dirty page is first written by FlushOneBuffer, which flushes the WAL, or on a standby
 *   advances the minimum recovery point. If it is dirtied again it stays. The shim sees the same
 *   write and later read as after any eviction, so local files and read points need no new rule.
 * - The tag is cleared and our pin is added in one step. The free list, the clock sweep and a
 *   strategy's ring hand out only unpinned buffers, so no page arrives before we unpin. The free
 *   list drops a pinned buffer, and we put it back afterwards. It may then list a buffer that is in
 *   use again, which StrategyGetBuffer allows for.
 * - A buffer's next user reads a whole page into it or zeroes it, and expects no content.
 * - DropRelationBuffers waits for the pin under which we write, as it does for the background
 *   writer's, so no file is truncated or removed before that write. It ignores a buffer without a
 *   tag. A checkpoint skips a buffer that has lost BM_CHECKPOINT_NEEDED, as only a clean one does.
 * - Whoever waits for a cleanup lock, such as replay, has a pin, so we leave that buffer alone. The
 *   pin under which we write is an ordinary one, and ReleaseBuffer wakes the waiter.
 * - The pins on empty buffers are unknown to the resource owner, so interrupts are held off and
 *   nothing is written while we have any. A cancel, a recovery conflict or SIGTERM takes effect
 *   between two runs of buffers. After SIGKILL the postmaster ends the whole server.
 * - madvise rounds a length up, so the range is first shrunk to whole kernel pages. With pages
 *   above 8 KiB, or huge pages, less is released, but never a neighbor's bytes.
 */
#include "extension.h"

#include <sys/mman.h>
#include <unistd.h>

#include "miscadmin.h"
#include "storage/buf_internals.h"
#include "utils/builtins.h"
#include "utils/guc.h"

enum {
	MAX_RUN = 128,		 /* buffers that are pinned at once */
	MIN_PAGE_SIZE = 4096 /* of the kernel */
};

typedef struct
{
	int by_usage[BM_MAX_USAGE_COUNT + 1];
	int used;
} BufferCounts;

/* Whole kernel pages. */
typedef struct
{
	char *start;
	size_t length;
} PageRange;

static uint32
buffer_release_state_of(int id)
{
	return pg_atomic_read_u32(&GetBufferDescriptor(id)->state);
}

static bool
is_evictable(uint32 state, int max_usage)
{
	return (state & BM_TAG_VALID) && BUF_STATE_GET_REFCOUNT(state) == 0 &&
		   (int) BUF_STATE_GET_USAGECOUNT(state) <= max_usage;
}

/* Our pins must leave most buffers to others, however few there are. */
static int
run_length(void)
{
	return Min(MAX_RUN, NBuffers / 16);
}

static PageRange
pages_within(int first, int count)
{
	const uintptr_t size = (uintptr_t) sysconf(_SC_PAGESIZE);
	const uintptr_t from = (uintptr_t) BufferBlocks + (Size) first * BLCKSZ;
	const uintptr_t start = TYPEALIGN(size, from);
	const uintptr_t end = TYPEALIGN_DOWN(size, from + (Size) count * BLCKSZ);

	return (PageRange){(char *) start, end > start ? end - start : 0};
}

/* ---- the working set ------------------------------------------------------------------------- */

static BufferCounts
count_buffers(void)
{
	BufferCounts counts = {0};

	for (int id = 0; id < NBuffers; id++)
	{
		const uint32 state = buffer_release_state_of(id);

		if (state & BM_TAG_VALID)
		{
			counts.by_usage[BUF_STATE_GET_USAGECOUNT(state)]++;
			counts.used++;
		}
	}
	return counts;
}

static const char *
show_buffers(void)
{
	const BufferCounts counts = count_buffers();

	return psprintf("%d %d", counts.used, counts.used - counts.by_usage[0]);
}

static void
age_buffers(void)
{
	for (int id = 0; id < NBuffers; id++)
		if (BUF_STATE_GET_USAGECOUNT(buffer_release_state_of(id)) > 0)
		{
			BufferDesc *buffer = GetBufferDescriptor(id);
			const uint32 state = LockBufHdr(buffer);

			UnlockBufHdr(buffer,
						 BUF_STATE_GET_USAGECOUNT(state) > 0 ? state - BUF_USAGECOUNT_ONE : state);
		}
}

/* ---- one buffer ------------------------------------------------------------------------------ */

/* May raise an error. */
static void
write_if_dirty(BufferDesc *buffer)
{
	const uint32 state = LockBufHdr(buffer);
	const BufferTag tag = buffer->tag;
	const Buffer number = BufferDescriptorGetBuffer(buffer);

	UnlockBufHdr(buffer, state);
	if (!(state & BM_DIRTY) || !ReadRecentBuffer(BufTagGetRelFileLocator(&tag),
												 BufTagGetForkNum(&tag), tag.blockNum, number))
		return;
	if (LWLockConditionalAcquire(BufferDescriptorGetContentLock(buffer), LW_SHARED))
	{
		FlushOneBuffer(number);
		LWLockRelease(BufferDescriptorGetContentLock(buffer));
	}
	ReleaseBuffer(number);
}

/* Whether the page was clean and unused, and the buffer is now empty and pinned by us. */
static bool
evict_and_pin(BufferDesc *buffer, int max_usage)
{
	uint32 state = LockBufHdr(buffer);
	BufferTag tag = buffer->tag;
	uint32 hash;
	bool evicted;

	UnlockBufHdr(buffer, state);
	hash = BufTableHashCode(&tag);
	LWLockAcquire(BufMappingPartitionLock(hash), LW_EXCLUSIVE);
	state = LockBufHdr(buffer);
	evicted = is_evictable(state, max_usage) && !(state & BM_DIRTY) &&
			  BufferTagsEqual(&buffer->tag, &tag);
	if (evicted)
	{
		ClearBufferTag(&buffer->tag);
		state = (state & ~(BUF_FLAG_MASK | BUF_USAGECOUNT_MASK)) + BUF_REFCOUNT_ONE;
	}
	UnlockBufHdr(buffer, state);
	if (evicted)
		BufTableDelete(&tag, hash);
	LWLockRelease(BufMappingPartitionLock(hash));
	return evicted;
}

static bool
pin_if_empty(BufferDesc *buffer)
{
	const uint32 state = LockBufHdr(buffer);
	const bool empty = !(state & BM_TAG_VALID) && BUF_STATE_GET_REFCOUNT(state) == 0;

	UnlockBufHdr(buffer, empty ? state + BUF_REFCOUNT_ONE : state);
	return empty;
}

/* ---- runs of buffers ------------------------------------------------------------------------- */

/* Releases and unpins adjacent empty buffers. Returns an errno, or 0. */
static int
release_pinned(int first, int count)
{
	const PageRange pages = pages_within(first, count);
	const int error = pages.length && madvise(pages.start, pages.length, MADV_REMOVE) ? errno : 0;

	for (int id = first + count - 1; id >= first; id--)
	{
		BufferDesc *buffer = GetBufferDescriptor(id);

		UnlockBufHdr(buffer, LockBufHdr(buffer) - BUF_REFCOUNT_ONE);
		StrategyFreeBuffer(buffer);
	}
	return error;
}

/* Releases those of the buffers that are empty or, up to `max_usage`, evictable. */
static int
release_run(int first, int count, int max_usage)
{
	int evicted = 0, pinned = 0, error = 0;

	HOLD_INTERRUPTS();
	for (int id = first; id <= first + count; id++)
	{
		const bool inside = id < first + count;

		if (inside && is_evictable(buffer_release_state_of(id), max_usage) &&
			evict_and_pin(GetBufferDescriptor(id), max_usage))
		{
			evicted++;
			pinned++;
		}
		else if (inside && pin_if_empty(GetBufferDescriptor(id)))
			pinned++;
		else if (pinned)
		{
			const int result = release_pinned(id - pinned, pinned);

			error = result ? result : error;
			pinned = 0;
		}
	}
	RESUME_INTERRUPTS();
	if ((errno = error))
		elog(ERROR, "could not return shared buffers to the kernel: %m");
	CHECK_FOR_INTERRUPTS();
	return evicted;
}

/* Evicts up to `wanted` pages with at most this usage count. Returns how many. */
static int
release_cold(int wanted, int max_usage)
{
	int evicted = 0;

	for (int end = NBuffers, first; end > 0 && evicted < wanted; end = first)
	{
		int found = 0;

		for (first = end; first > Max(end - run_length(), 0) && evicted + found < wanted;)
			if (is_evictable(buffer_release_state_of(--first), max_usage))
			{
				write_if_dirty(GetBufferDescriptor(first));
				found++;
			}
		if (found)
			evicted += release_run(first, end - first, max_usage);
	}
	return evicted;
}

static void
release_buffers(int wanted)
{
	const BufferCounts counts = count_buffers();

	for (int usage = 0; usage <= BM_MAX_USAGE_COUNT && wanted > 0; usage++)
		if (counts.by_usage[usage] > 0)
			wanted -= release_cold(wanted, usage);
}

static bool
has_resident_empty_buffer(int first, int count)
{
	const PageRange pages = pages_within(first, count);
	const size_t size = (size_t) sysconf(_SC_PAGESIZE);
	unsigned char resident[MAX_RUN * BLCKSZ / MIN_PAGE_SIZE];

	if (mincore(pages.start, pages.length, resident) != 0)
		elog(ERROR, "could not find the resident shared buffers: %m");
	for (size_t page = 0; page < pages.length / size; page++)
		if ((resident[page] & 1) &&
			!(buffer_release_state_of((pages.start + page * size - BufferBlocks) / BLCKSZ) &
			  BM_TAG_VALID))
			return true;
	return false;
}

static void
trim_buffers(void)
{
	for (int first = 0; first < NBuffers; first += run_length())
	{
		const int count = Min(run_length(), NBuffers - first);

		if (has_resident_empty_buffer(first, count))
			release_run(first, count, -1);
	}
}

bool
run_buffer_command(VariableSetStmt *set)
{
	if (set->kind != VAR_SET_VALUE || strncmp(set->name, "boreal.", 7) != 0 || !superuser())
		return false;
	if (strcmp(set->name, "boreal.age_buffers") == 0)
		age_buffers();
	else if (strcmp(set->name, "boreal.release_buffers") == 0)
		release_buffers(pg_strtoint32(ExtractSetVariableArgs(set)));
	else if (strcmp(set->name, "boreal.trim_buffers") == 0)
		trim_buffers();
	else
		return false;
	return true;
}

void
init_buffer_release(void)
{
	static char *unused;
	static int scale_down_delay_s;

	/* The agent reads the value itself; it is here only to be shown. */
	DefineCustomIntVariable(
		"boreal.scale_down_delay",
		"Sets the seconds of low demand after which a serverless instance shrinks.", NULL,
		&scale_down_delay_s, 60, 1, 86400, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("boreal.buffers", "Counts the used and the warm shared buffers.",
							   NULL, &unused, "", PGC_INTERNAL,
							   GUC_NO_SHOW_ALL | GUC_SUPERUSER_ONLY, NULL, NULL, show_buffers);
}
