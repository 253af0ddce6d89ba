/*
 * Collects the redo chains of a batch of pages from all layers (storage_node/index/chains.py).
 *
 * The layers are searched newest first, and the search for a page ends at its newest base.
 *
 * layer_file.py has the format of a layer file, and table.h names its offsets.
 *
 * Invariants: a block is searched only after its CRC was verified, and a damaged one fails the
 * whole search. A chain is never returned with a gap.
 *
 * `SealedLayer.entries` is the reference, and test_batch.py compares the pages that the two lead
 * to.
 */
#include <stdlib.h>
#include <unistd.h>

#include "chains.h"

struct wanted
{
	uint8_t key[PAGE_KEY];
	uint32_t crc, count;
	uint64_t since; /* UINT64_MAX once its base is found */
	uint64_t bound; /* its sealed entries are below */
};

struct found
{
	uint64_t entry;
	uint32_t place;
};

struct search
{
	const struct query *query;
	struct wanted *page;
	struct found *found; /* each page's newest first */
	size_t count, capacity;
	uint64_t since; /* the lowest of all pages */
	uint8_t *block;
	bool out_of_memory;
};

/* Take a page's next older entry; whether to go on with older ones. */
static bool
offer(struct search *search, uint32_t place, uint64_t entry)
{
	struct wanted *page = &search->page[place];
	const uint64_t kind = entry & KIND_MASK;

	if (entry < page->since)
		return false;
	if (entry >= search->query->until)
		return true;
	if (search->count == search->capacity)
	{
		const size_t capacity = 2 * search->capacity + 1024;
		struct found *moved = realloc(search->found, capacity * sizeof *moved);

		if (!moved)
		{
			search->out_of_memory = true;
			return false;
		}
		search->found = moved;
		search->capacity = capacity;
	}
	search->found[search->count++] = (struct found){entry, place};
	page->count++;
	if (kind == KIND_BASE || kind == KIND_UNKNOWN)
		page->since = UINT64_MAX;
	return page->since != UINT64_MAX;
}

static void
search_table(struct search *search, struct table *table)
{
	pthread_mutex_lock(&table->lock);
	for (uint32_t place = 0; place < search->query->count; place++)
		for (uint32_t at = table_page(table, search->page[place].key)->last; at;
			 at = table->link[at].before)
			if (begins_entry(table, at) && !offer(search, place, table->link[at].entry))
				break;
	pthread_mutex_unlock(&table->lock);
}

/* How many of these ascending keys are at or below `key`. */
static uint32_t
keys_up_to(const uint8_t *keys, uint32_t count, const uint8_t *key)
{
	uint32_t low = 0;

	while (low < count)
	{
		const uint32_t middle = low + (count - low) / 2;

		if (memcmp(keys + (size_t) middle * PAGE_KEY, key, PAGE_KEY) <= 0)
			low = middle + 1;
		else
			count = middle;
	}
	return low;
}

/* Read and verify a block of the layer. */
static bool
read_block(struct search *search, const struct sealed *layer, uint32_t number)
{
	const uint8_t *offset =
		layer->index + (size_t) layer->blocks * PAGE_KEY + BLOCK_OFFSET_BYTES * (size_t) number;
	const uint32_t end =
		number + 1 < layer->blocks ? u32(offset + BLOCK_OFFSET_BYTES) : layer->data_bytes;
	const size_t size = end - u32(offset);

	free(search->block);
	if (!(search->block = malloc(size)))
	{
		search->out_of_memory = true;
		return false;
	}
	return size > BLOCK_HEAD &&
		   pread(layer->file, search->block, size, (off_t) layer->data_at + u32(offset)) ==
			   (ssize_t) size &&
		   crc_of(search->block + BLOCK_COUNT_AT, size - BLOCK_COUNT_AT) == u32(search->block);
}

static void
search_block(struct search *search, uint32_t place)
{
	const uint32_t count = u32(search->block + BLOCK_COUNT_AT);
	const uint8_t *key = search->page[place].key, *keys = search->block + BLOCK_HEAD;
	const uint8_t *ends = keys + count * PAGE_KEY, *entries = ends + END_BYTES * count;
	uint32_t at = keys_up_to(keys, count, key), first;

	if (!at-- || memcmp(keys + at * PAGE_KEY, key, PAGE_KEY))
		return;
	first = at ? u32(ends + END_BYTES * (at - 1)) : 0;
	for (size_t end = u32(ends + END_BYTES * at); end > first; end--)
		if (!offer(search, place, u64(entries + ENTRY_BYTES * (end - 1))))
			break;
}

/* False if a block cannot be read. */
static bool
search_layer(struct search *search, const struct sealed *layer)
{
	const uint8_t *filter = layer->index + (size_t) layer->blocks * (PAGE_KEY + BLOCK_OFFSET_BYTES);
	uint32_t loaded = 0; /* the block's number + 1 */

	if (layer->begin >= search->query->until || layer->end <= search->since)
		return true;
	for (uint32_t place = 0; place < search->query->count; place++)
	{
		const struct wanted *page = &search->page[place];
		const uint32_t bit = page->crc & layer->filter_mask;
		uint32_t needed;

		if (page->since >= layer->end || page->bound <= layer->begin ||
			!(filter[bit >> 3] >> (bit & 7) & 1) ||
			!(needed = keys_up_to(layer->index, layer->blocks, page->key)))
			continue;
		if (needed != loaded && !read_block(search, layer, needed - 1))
			return false;
		loaded = needed;
		search_block(search, place);
	}
	return true;
}

static void
name_pages(const struct query *query, struct wanted *page)
{
	for (uint32_t place = 0; place < query->count; place++, page++)
	{
		uint64_t mark;

		memcpy(page->key, query->fork, KEY_BLOCK_AT);
		put_big_endian(page->key + KEY_BLOCK_AT, query->blocks[place]);
		mark = __atomic_load_n(&query->marks[mark_of(page->key, query->extents)], __ATOMIC_RELAXED);
		page->crc = crc_of(page->key, PAGE_KEY);
		page->since = query->since[place];
		page->bound = mark > query->unmarked_to ? mark : query->unmarked_to;
	}
}

/* Sort what was found by page, and each page's entries ascending. */
static bool
lay_out(struct search *search, struct query *query)
{
	if (search->count > UINT32_MAX ||
		(search->count && !(query->entries = malloc(ENTRY_BYTES * search->count))))
		return false;
	query->bounds[0] = 0;
	for (uint32_t place = 0; place < query->count; place++)
		query->bounds[place + 1] = query->bounds[place] + search->page[place].count;
	for (size_t at = 0; at < search->count; at++)
	{
		const uint32_t place = search->found[at].place;

		query->entries[query->bounds[place] + --search->page[place].count] =
			search->found[at].entry;
	}
	return true;
}

EXPORT int
boreal_chains(struct query *query)
{
	struct search search = {.query = query, .page = calloc(query->count + 1, sizeof *search.page)};
	int result = COLLECTED;

	if (!search.page)
		return NO_MEMORY;
	name_pages(query, search.page);
	search.since = UINT64_MAX;
	for (uint32_t place = 0; place < query->count; place++)
		if (query->since[place] < search.since)
			search.since = query->since[place];
	for (uint32_t number = query->table_count; number--;)
		search_table(&search, query->tables[number]);
	for (uint32_t number = query->sealed_count; result == COLLECTED && number--;)
		if (!search_layer(&search, &query->sealed[number]))
			result = (int) number;
	if (search.out_of_memory || (result == COLLECTED && !lay_out(&search, query)))
		result = NO_MEMORY;
	free(search.page);
	free(search.found);
	free(search.block);
	return result;
}

EXPORT void
boreal_chains_free(struct query *query)
{
	free(query->entries);
}
