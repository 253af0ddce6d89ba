/*
 * Materializes ordinary pages, by the algorithm of materialize.py.
 *
 * A read is all or nothing. At anything unusual it gives up and reports no reason: Python then
 * serves the read, or raises the error.
 *
 * The formats are those of the layers (layer_file.py), the page images (native_store.c) and the WAL
 * (log.h). An image's key is its page's key (table.h) and then its LSN, big-endian.
 *
 * Invariants:
 * - It stores nothing, and a whole read happens under `read_lock`, with views that do not change.
 * - A page is served only as of an LSN that the index has reached, with all its records up to there
 *   and none that ends later.
 *
 * materialize.py is the reference, and test_native_reader.py compares the two with a model.
 */
#include "native_reader.h"

#include <time.h>

/* `_Outcome` in native_reader.py. */
enum outcome {
	SERVED,
	VIEW_OUTDATED, /* a new view may have the LSN, extent or WAL file that this one lacks */
	DECLINED,
};

enum { MAX_RECORDS = 512 }; /* of one read: about a millisecond of redo */

/* Words of storage_node/shared_state.py. */
enum { PROMISED = 1, GENERATION = 7, DROPPED = 8, JOINING = 11 };

/* What is known of each page of a read before its content. */
struct plan
{
	const struct extent *extent[MAX_PAGES_PER_READ];
	struct row image[MAX_PAGES_PER_READ]; /* without a key: it has none after its origin */
	uint64_t since[MAX_PAGES_PER_READ];	  /* the LSN of that image, or else of the origin */
	uint32_t bounds[MAX_PAGES_PER_READ + 1];
	struct query chains;
};

static enum outcome read_pages(struct native_reader *, const struct read *, uint8_t *const *pages);

uint64_t
now_ns(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint64_t) now.tv_sec * 1000000000 + (uint64_t) now.tv_nsec;
}

static uint64_t
shared_word(const struct view *view, size_t number)
{
	return __atomic_load_n(&view->shared[number], __ATOMIC_ACQUIRE);
}

static bool
covers(const struct extent *extent, const struct read *read, uint32_t block)
{
	return !memcmp(&extent->fork, &read->fork, sizeof read->fork) && extent->first_block <= block &&
		   block < extent->end_block && extent->first_lsn <= read->lsn &&
		   read->lsn <= extent->last_lsn;
}

static bool
find_extents(const struct view *view, const struct read *read, struct plan *plan)
{
	for (uint32_t place = 0; place < read->count; place++)
	{
		const struct extent *extent = place ? plan->extent[place - 1] : NULL;

		for (uint32_t left = view->extent_count;
			 !extent || !covers(extent, read, read->blocks[place]); extent = &view->extents[--left])
			if (!left)
				return false;
		plan->extent[place] = extent;
	}
	return true;
}

/* The key of a page's image at the read's LSN. It begins with the keys of the fork and the page. */
static void
make_key(uint8_t key[IMAGE_KEY], const struct read *read, uint32_t block)
{
	put_big_endian(key + KEY_TABLESPACE_AT, read->fork.relation[0]);
	put_big_endian(key + KEY_DATABASE_AT, read->fork.relation[1]);
	put_big_endian(key + KEY_RELATION_AT, read->fork.relation[2]);
	key[KEY_FORK_AT] = (uint8_t) read->fork.fork;
	put_big_endian(key + KEY_BLOCK_AT, block);
	put_big_endian(key + PAGE_KEY, (uint32_t) (read->lsn >> 32));
	put_big_endian(key + PAGE_KEY + sizeof(uint32_t), (uint32_t) read->lsn);
}

static bool
find_images(const struct view *view, const struct read *read, struct plan *plan)
{
	for (uint32_t place = 0; place < read->count; place++)
	{
		struct row *image = &plan->image[place];
		uint8_t key[IMAGE_KEY];
		enum lookup found;
		uint64_t lsn;

		make_key(key, read, read->blocks[place]);
		found = find_row(view->images, (struct value){IMAGE_KEY, key}, image);
		if (found == LOOKUP_FAILED)
			return false;
		lsn = found == ROW_FOUND ? __builtin_bswap64(u64(image->key.data + PAGE_KEY)) : 0;
		if (found == ROW_ABSENT || lsn < plan->extent[place]->origin)
		{
			image->key.data = NULL;
			lsn = plan->extent[place]->origin;
		}
		plan->since[place] = lsn;
	}
	return true;
}

/* Unless it returns false, the chains must be freed. */
static bool
find_chains(const struct view *view, const struct read *read, struct plan *plan)
{
	uint8_t key[IMAGE_KEY];

	make_key(key, read, 0);
	plan->chains = view->layers;
	plan->chains.fork = key;
	plan->chains.blocks = read->blocks;
	plan->chains.count = read->count;
	plan->chains.since = plan->since;
	plan->chains.until = read->lsn;
	plan->chains.bounds = plan->bounds;
	return boreal_chains(&plan->chains) == COLLECTED;
}

static enum outcome
read_initial_pages(const struct view *view, struct read *read, uint8_t *const *pages)
{
	if (!view->imports)
	{
		read->lsn = view->parent_lsn;
		return view->parent ? read_pages(view->parent, read, pages) : DECLINED;
	}
	for (uint32_t place = 0; place < read->count; place++)
	{
		uint8_t key[IMAGE_KEY];
		struct row row;

		make_key(key, read, read->blocks[place]);
		if (find_row(view->imports, (struct value){PAGE_KEY, key}, &row) != ROW_FOUND)
			return DECLINED;
		if (!read_row(view->imports, view->cipher, &row, pages[place], view->page_bytes))
			return VIEW_OUTDATED;
	}
	return SERVED;
}

/* Give each page the content to which its first record applies. */
static enum outcome
read_bases(const struct view *view, const struct read *read, const struct plan *plan,
		   uint8_t *const *pages)
{
	uint32_t initial_blocks[MAX_PAGES_PER_READ];
	uint8_t *initial_pages[MAX_PAGES_PER_READ];
	struct read initial = {.fork = read->fork, .blocks = initial_blocks};

	for (uint32_t place = 0; place < read->count; place++)
	{
		const uint32_t first = plan->bounds[place];
		const uint64_t kind =
			first < plan->bounds[place + 1] ? plan->chains.entries[first] & KIND_MASK : KIND_CHANGE;
		const uint64_t origin_page = plan->extent[place]->origin_page;
		const struct row *image = &plan->image[place];

		if (kind == KIND_UNKNOWN)
			return DECLINED;
		if (kind == KIND_BASE || (!image->key.data && origin_page == ORIGIN_ZEROS))
			memset(pages[place], 0, view->page_bytes);
		else if (!image->key.data && origin_page == ORIGIN_INITIAL)
		{
			initial_blocks[initial.count] = read->blocks[place];
			initial_pages[initial.count++] = pages[place];
		}
		else if (!image->key.data)
			return DECLINED;
		else if (!read_row(view->images, view->cipher, image, pages[place], view->page_bytes))
			return VIEW_OUTDATED;
	}
	return initial.count ? read_initial_pages(view, &initial, initial_pages) : SERVED;
}

static enum outcome
apply_chains(const struct view *view, const struct read *read, const struct plan *plan,
			 uint8_t *const *pages)
{
	const uint64_t *entries = plan->chains.entries;
	struct run run = view->wal;

	memcpy(run.relation, read->fork.relation, sizeof run.relation);
	run.fork = read->fork.fork;
	run.until = read->lsn;
	for (uint32_t place = 0, next = 0; place < read->count; place++)
	{
		const uint32_t end = plan->bounds[place + 1];

		run.block = read->blocks[place];
		while (next < end)
		{
			size_t done;

			if (log_at(&run, entries[next]) < 0)
				return VIEW_OUTDATED;
			if (!(done = call_redo(view->redo, pages[place], &run, entries + next, end - next)))
				return DECLINED;
			next += (uint32_t) done;
		}
	}
	return SERVED;
}

static size_t
bit_length(uint64_t number)
{
	return number ? (size_t) (64 - __builtin_clzll(number)) : 0;
}

/* As ReadStats.observe. */
static void
count_read(struct counters *counters, const struct plan *plan, uint32_t count, uint64_t began_ns)
{
	const uint64_t each_us = (now_ns() - began_ns) / 1000 / count;

	__atomic_store_n(&counters->reads, counters->reads + 1, __ATOMIC_RELAXED);
	for (uint32_t place = 0; place < count; place++)
	{
		const uint32_t length = plan->bounds[place + 1] - plan->bounds[place];

		if (!length)
		{
			counters->stored++;
			continue;
		}
		if (length > counters->longest_chain)
			counters->longest_chain = length;
		counters->chains[bit_length(length)]++;
		counters->chain_records += length;
		counters->redo[bit_length(each_us)]++;
		counters->redo_us += each_us;
	}
}

static enum outcome
read_pages(struct native_reader *reader, const struct read *read, uint8_t *const *pages)
{
	const struct view *view = reader->view;
	const uint64_t began_ns = now_ns();
	enum outcome outcome;
	struct plan plan;

	if (!view || read->lsn > view->reached || shared_word(view, GENERATION) != view->generation ||
		!find_extents(view, read, &plan))
		return VIEW_OUTDATED;
	if (!find_images(view, read, &plan) || !find_chains(view, read, &plan))
		return DECLINED;
	outcome = plan.bounds[read->count] > (view->redo ? MAX_RECORDS : 0)
				  ? DECLINED
				  : read_bases(view, read, &plan, pages);
	if (outcome == SERVED)
		outcome = apply_chains(view, read, &plan, pages);
	if (outcome == SERVED)
		count_read(reader->counters, &plan, read->count, began_ns);
	boreal_chains_free(&plan.chains);
	return outcome;
}

static enum outcome
read_into(struct native_reader *reader, const struct read *read, uint8_t *buffer)
{
	uint8_t *pages[MAX_PAGES_PER_READ];

	if (!reader->view)
		return VIEW_OUTDATED;
	if (!read->count || read->count > MAX_PAGES_PER_READ || reader->view->page_bytes > LARGEST_PAGE)
		return DECLINED;
	for (uint32_t place = 0; place < read->count; place++)
		pages[place] = buffer + (size_t) place * reader->view->page_bytes;
	return read_pages(reader, read, pages);
}

size_t
read_for_client(struct native_reader *reader, const struct read *read, uint64_t epoch,
				uint8_t *pages)
{
	const struct view *view;
	size_t bytes = 0;

	pthread_mutex_lock(&read_lock);
	view = reader->view;
	if (view && epoch >= shared_word(view, PROMISED) && !shared_word(view, DROPPED) &&
		!shared_word(view, JOINING) && read_into(reader, read, pages) == SERVED)
	{
		reader->counters->by_thread++;
		bytes = (size_t) read->count * view->page_bytes;
	}
	pthread_mutex_unlock(&read_lock);
	return bytes;
}

/* Read for Python, which has checked the client. */
EXPORT int
boreal_reader_read(struct native_reader *reader, const struct relation_fork *fork,
				   const uint32_t *blocks, uint32_t count, uint64_t lsn, uint8_t *pages)
{
	enum outcome outcome;

	pthread_mutex_lock(&read_lock);
	outcome = read_into(reader, &(struct read){*fork, blocks, count, lsn}, pages);
	pthread_mutex_unlock(&read_lock);
	return outcome;
}

/* Replace the view. No read uses the former one after this returns. */
EXPORT void
boreal_reader_publish(struct native_reader *reader, const struct view *view)
{
	pthread_mutex_lock(&read_lock);
	reader->view = view;
	pthread_mutex_unlock(&read_lock);
}

/* Copy the counters, and reset them. */
EXPORT void
boreal_take_counters(struct counters *counters, struct counters *copy)
{
	pthread_mutex_lock(&read_lock);
	*copy = *counters;
	*counters = (struct counters){.reads = copy->reads};
	pthread_mutex_unlock(&read_lock);
}
