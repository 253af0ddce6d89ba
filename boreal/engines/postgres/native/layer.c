/*
 * Sorts a table's pages and serializes them as the blocks and the index of a layer file.
 * storage_node/index/layer_file.py has the format, adds the head, and writes the file.
 *
 * Invariants:
 * - Keys ascend strictly, because readers bisect them.
 * - The filter has a power of two of bits, and every page's bit is set.
 * - The blocks hold all of the table's entries, and so fill exactly the buffer that Python has
 *   sized.
 *
 * test_page_table.py compares the file, byte for byte, with one that it builds in Python.
 */
#include "table.h"

static inline void
put_u32(uint8_t *at, size_t number)
{
	const uint32_t word = (uint32_t) number;

	memcpy(at, &word, sizeof word);
}

/*
 * The pages that have entries, in the order of their keys; how many. Both lists have room for all
 * pages. A radix sort: most bytes are the same in all keys, and take no pass.
 */
EXPORT size_t
boreal_table_list(const struct table *table, struct listed *listed, struct listed *spare)
{
	struct listed *from = listed, *to = spare, *swapped;
	uint8_t differs[PAGE_KEY] = {0};
	size_t count = 0;

	for (const struct listed *page = table->page; page < table->page + table->pages; page++)
	{
		if (page->last)
			listed[count++] = *page;
		for (int byte = 0; byte < PAGE_KEY; byte++)
			differs[byte] |= page->key[byte] ^ table->page->key[byte];
	}
	for (int byte = PAGE_KEY - 1; byte >= 0; byte--)
	{
		size_t next[256 + 1] = {0};

		if (!differs[byte])
			continue;
		for (size_t at = 0; at < count; at++)
			next[from[at].key[byte] + 1]++;
		for (int value = 0; value < 256; value++)
			next[value + 1] += next[value];
		for (size_t at = 0; at < count; at++)
			to[next[from[at].key[byte]]++] = from[at];
		swapped = from, from = to, to = swapped;
	}
	if (from != listed)
		memcpy(listed, from, count * sizeof *listed);
	return count;
}

/* A page's entries, ascending; how many. */
static size_t
put_entries(const struct table *table, const struct listed *page, uint8_t *into)
{
	size_t count = 0;

	for (uint32_t at = page->last; at; at = table->link[at].before)
		if (begins_entry(table, at))
			memcpy(into + ENTRY_BYTES * count++, &table->link[at].entry, ENTRY_BYTES);
	for (uint8_t *low = into, *high = into + ENTRY_BYTES * count; low + ENTRY_BYTES < high;
		 low += ENTRY_BYTES)
	{
		const uint64_t entry = u64(high -= ENTRY_BYTES);

		memcpy(high, low, ENTRY_BYTES);
		memcpy(low, &entry, ENTRY_BYTES);
	}
	return count;
}

/* One block of these pages; its size. */
static size_t
put_block(const struct table *table, const struct listed *page, size_t count, uint8_t *block)
{
	uint8_t *keys = block + BLOCK_HEAD, *ends = keys + count * PAGE_KEY,
			*entries = ends + END_BYTES * count;
	size_t so_far = 0, size;

	for (size_t at = 0; at < count; at++)
	{
		memcpy(keys + at * PAGE_KEY, page[at].key, PAGE_KEY);
		so_far += put_entries(table, &page[at], entries + ENTRY_BYTES * so_far);
		put_u32(ends + END_BYTES * at, so_far);
	}
	size = (size_t) (entries - block) + ENTRY_BYTES * so_far;
	put_u32(block + BLOCK_COUNT_AT, count);
	put_u32(block, crc_of(block + BLOCK_COUNT_AT, size - BLOCK_COUNT_AT));
	return size;
}

/* The blocks and the index of the listed pages. What is left of the index, zeros, is the filter. */
EXPORT void
boreal_table_lay_out(const struct table *table, const struct listed *listed, size_t pages,
					 uint8_t *blocks, uint8_t *index, size_t index_bytes)
{
	const size_t count = (pages + PAGES_PER_BLOCK - 1) / PAGES_PER_BLOCK;
	uint8_t *offsets = index + count * PAGE_KEY, *filter = offsets + BLOCK_OFFSET_BYTES * count;
	const size_t mask = 8 * (index_bytes - (size_t) (filter - index)) - 1;
	const size_t blocks_bytes =
		count * BLOCK_HEAD + pages * (PAGE_KEY + END_BYTES) + (size_t) table->entries * ENTRY_BYTES;
	size_t offset = 0;

	CHECK_INVARIANT(filter < index + index_bytes && !(mask & (mask + 1)),
					"a layer's filter has a power of two of bits");
	for (size_t at = 1; at < pages; at++)
		CHECK_INVARIANT(memcmp(listed[at - 1].key, listed[at].key, PAGE_KEY) < 0,
						"a layer's keys ascend");
	for (size_t number = 0; number < count; number++)
	{
		const size_t first = number * PAGES_PER_BLOCK, left = pages - first;

		memcpy(index + number * PAGE_KEY, listed[first].key, PAGE_KEY);
		put_u32(offsets + BLOCK_OFFSET_BYTES * number, offset);
		offset += put_block(table, listed + first, left < PAGES_PER_BLOCK ? left : PAGES_PER_BLOCK,
							blocks + offset);
	}
	CHECK_INVARIANT(offset == blocks_bytes, "a layer has all entries of its table");
	for (size_t at = 0; at < pages; at++)
	{
		const size_t bit = crc_of(listed[at].key, PAGE_KEY) & mask;

		filter[bit >> 3] |= (uint8_t) (1 << (bit & 7));
	}
}

/* Raise these pages' last-written LSNs (storage_node/index/last_written.py). */
EXPORT void
boreal_mark(uint64_t *marks, uint32_t extents, const struct listed *page, size_t count)
{
	for (; count--; page++)
	{
		uint64_t *mark = marks + mark_of(page->key, extents);

		if (page->newest >= *mark)
			__atomic_store_n(mark, page->newest + 1, __ATOMIC_RELAXED); /* for the read thread */
	}
}
