/*
 * Pages that PostgreSQL hinted at, for a process that has a direct line.
 *
 * A hint is only noted. When its page is missed, those hinted at after it come by the same request:
 * a request costs more than a dozen pages do. They wait here as a window's pages wait in its stream,
 * and count as long (boreal_shim.c).
 */
#define _GNU_SOURCE
#include <stddef.h>
#include <sys/mman.h>

#include "asking.h"

enum { MOST_HINTS = 128, BATCHES = 4 /* for the tables of a join */ };

static struct page_name hints[MOST_HINTS];	/* the oldest first */
static uint32_t hint_count;

static struct batch {
	struct page_name fork;
	uint32_t count, blocks[MOST_LISTED];
	uint64_t losses, used;		/* the count of losses before it was asked for; when, in ticks */
	char *pages;
} batches[BATCHES];
static uint64_t tick;

static bool
same_fork(const struct page_name *one, const struct page_name *other)
{
	return memcmp(one, other, offsetof(struct page_name, block)) == 0;
}

/* MOST_HINTS if there is none. */
static uint32_t
place_of_hint(const struct page_name *name)
{
	for (uint32_t at = 0; at < hint_count; at++)
		if (hints[at].block == name->block && same_fork(&hints[at], name))
			return at;
	return MOST_HINTS;
}

/* That page, if it came with another. */
const char *
foreseen_page(const struct relation_file *file, uint64_t block)
{
	const struct page_name name = name_of(file, block);

	for (struct batch *batch = batches; batch < batches + BATCHES; batch++) {
		if (!batch->count || !same_fork(&batch->fork, &name) || batch->losses != count_losses())
			continue;
		for (uint32_t at = 0; at < batch->count; at++)
			if (batch->blocks[at] == name.block) {
				batch->used = ++tick;
				return batch->pages + (size_t) at * BLOCK_BYTES;
			}
	}
	return NULL;
}

/* The block is not in its file, and will be wanted soon. */
void
foresee(const struct relation_file *file, uint64_t block)
{
	const struct page_name name = name_of(file, block);

	if (place_of_hint(&name) < MOST_HINTS || foreseen_page(file, block))
		return;
	if (hint_count == MOST_HINTS)
		memmove(hints, hints + 1, --hint_count * sizeof *hints);
	hints[hint_count++] = name;
}

/* Take the hint at `from` and the next ones of its fork. Those before it were passed over: they go. */
static uint32_t
take_hints(uint32_t from, uint32_t *blocks)
{
	const struct page_name fork = hints[from];
	uint32_t count = 0, left = 0;

	for (uint32_t at = 0; at < hint_count; at++)
		if (!same_fork(&hints[at], &fork) || count == MOST_LISTED)
			hints[left++] = hints[at];
		else if (at >= from)
			blocks[count++] = hints[at].block;
	hint_count = left;
	return count;
}

/* Whether most of the blocks between these are among them: windows bring those for less. */
static bool
are_dense(const uint32_t *blocks, uint32_t count)
{
	for (uint32_t at = 1; at < count; at++)
		if (blocks[at] - blocks[0] >= 2 * count)
			return false;
	return true;
}

static struct batch *
spare_batch(void)
{
	struct batch *oldest = batches;

	for (struct batch *batch = batches; batch < batches + BATCHES; batch++)
		if (batch->used < oldest->used)
			oldest = batch;
	if (!oldest->pages) {
		/* As much as a line may bring. Only what is used of it costs memory. */
		void *room = mmap(NULL, (size_t) WINDOW_BLOCKS * BLOCK_BYTES, PROT_READ | PROT_WRITE,
						  MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

		if (room == MAP_FAILED)
			return NULL;
		oldest->pages = room;
	}
	return oldest;
}

/* That page, if it was hinted at and is best fetched with others; else it is to be asked for. */
const char *
fetch_foreseen(const struct relation_file *file, uint64_t block)
{
	const struct page_name name = name_of(file, block);
	const uint32_t place = place_of_hint(&name);
	uint32_t blocks[MOST_LISTED], count;
	struct batch *batch;

	if (place == MOST_HINTS)
		return NULL;
	count = take_hints(place, blocks);
	if (are_dense(blocks, count) || !(batch = spare_batch()))
		return NULL;
	batch->count = 0;			/* until there is a whole answer */
	batch->losses = count_losses();
	if (!read_listed(file, blocks, count, batch->pages)) {
		for (uint32_t at = 0; at < count; at++)
			hint(file, blocks[at]);
		return NULL;
	}
	batch->fork = name;
	batch->count = count;
	batch->used = ++tick;
	memcpy(batch->blocks, blocks, count * sizeof *blocks);
	return batch->pages;
}
