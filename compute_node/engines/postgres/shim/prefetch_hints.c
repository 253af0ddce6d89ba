#include "prefetch_hints.h"

#include "agent_client.h"
#include "direct_read.h"
#include "invalidation.h"

enum {
	MAX_HINTS = 128,
	BATCHES = 4 /* for the tables of a join */
};

static struct page_tag hints[MAX_HINTS]; /* oldest first */
static uint32_t hint_count;

static struct batch
{
	struct page_tag fork;
	uint32_t count, blocks[MAX_LISTED_BLOCKS];
	uint64_t invalidations, lsn, last_used;
	char *pages;
} batches[BATCHES];
static uint64_t lru_clock;

/* MAX_HINTS if there is none. */
static uint32_t
find_hint(const struct page_tag *tag)
{
	for (uint32_t at = 0; at < hint_count; at++)
		if (hints[at].block == tag->block && same_fork(&hints[at], tag))
			return at;
	return MAX_HINTS;
}

struct fetched_page
hinted_page_lookup(const struct page_tag *tag)
{
	for (struct batch *batch = batches; batch < batches + BATCHES; batch++)
	{
		if (!batch->count || !same_fork(&batch->fork, tag) ||
			batch->invalidations != invalidation_count())
			continue;
		for (uint32_t at = 0; at < batch->count; at++)
			if (batch->blocks[at] == tag->block)
			{
				batch->last_used = ++lru_clock;
				return (struct fetched_page){batch->pages + (size_t) at * BLCKSZ, batch->lsn};
			}
	}
	return (struct fetched_page){0};
}

void
add_hint(const struct page_tag *tag)
{
	if (!would_read_directly(tag))
		agent_prefetch(tag);
	else if (find_hint(tag) == MAX_HINTS && !hinted_page_lookup(tag).bytes)
	{
		if (hint_count == MAX_HINTS)
			memmove(hints, hints + 1, --hint_count * sizeof *hints);
		hints[hint_count++] = *tag;
	}
}

/* Dequeues the hint at `from` and the next ones of its fork. Earlier ones are obsolete. */
static uint32_t
take_hints(uint32_t from, uint32_t *blocks)
{
	const struct page_tag fork = hints[from];
	uint32_t count = 0, left = 0;

	for (uint32_t at = 0; at < hint_count; at++)
		if (!same_fork(&hints[at], &fork) || count == MAX_LISTED_BLOCKS)
			hints[left++] = hints[at];
		else if (at >= from)
			blocks[count++] = hints[at].block;
	hint_count = left;
	return count;
}

/* Whether the blocks fill most of their range: sequential read-ahead is cheaper then. */
static bool
are_dense(const uint32_t *blocks, uint32_t count)
{
	for (uint32_t at = 1; at < count; at++)
		if (blocks[at] - blocks[0] >= 2 * count)
			return false;
	return true;
}

struct fetched_page
fetch_hinted_batch(const struct page_tag *tag)
{
	const uint32_t position = find_hint(tag);
	uint32_t blocks[MAX_LISTED_BLOCKS], count;
	struct batch *batch = batches;

	if (position == MAX_HINTS)
		return (struct fetched_page){0};
	for (struct batch *other = batches; other < batches + BATCHES; other++)
		if (other->last_used < batch->last_used)
			batch = other;
	count = take_hints(position, blocks);
	if (are_dense(blocks, count) || !ensure_window_buffer(&batch->pages))
		return (struct fetched_page){0};
	batch->fork = *tag;
	batch->count = 0; /* until the response is complete */
	batch->invalidations = invalidation_count();
	batch->lsn = direct_read_list(tag, blocks + 1, count, batch->pages);
	if (!batch->lsn)
	{
		struct page_tag each = *tag;

		for (uint32_t at = 0; at < count; at++)
		{
			each.block = blocks[at];
			agent_prefetch(&each);
		}
		return (struct fetched_page){0};
	}
	batch->count = count;
	batch->last_used = ++lru_clock;
	memcpy(batch->blocks, blocks, count * sizeof *blocks);
	return (struct fetched_page){batch->pages, batch->lsn};
}
