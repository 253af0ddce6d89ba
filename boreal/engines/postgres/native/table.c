/*
 * The open layer's entries: a hash table of pages, each with a linked list, newest first.
 *
 * Capacity is reserved before any change, so the table stays consistent when memory runs out. Reads
 * change nothing, so any thread may read a table that is no longer written, without its lock.
 *
 * The table is in memory only, and layer.c turns it into a file. storage_node/index/entries.py has
 * the format of keys and entries. Invariants: no key occurs twice, and `entries` is the number of
 * entries in all lists, by which Python sizes the file.
 *
 * It has no Python twin. test_page_table.py compares it with a dict.
 */
#include <stdlib.h>

#include "table.h"
#include "block_refs.h"

enum { FIRST_CAPACITY = 64, MAX_CAPACITY = 1 << 30 };

static inline uint32_t *
slot_of(const struct table *table, const uint8_t *key)
{
	const uint32_t mask = 2 * table->page_capacity - 1;
	const uint64_t mixed =
		(u64(key) ^ key[8]) * 0x9E3779B97F4A7C15u ^ __builtin_bswap64(u64(key + 9));
	uint32_t at = (uint32_t) ((mixed ^ mixed >> 32) * 0xC2B2AE3D27D4EB4Fu >> 32) & mask;

	while (table->slot[at] && memcmp(table->page[table->slot[at] - 1].key, key, PAGE_KEY))
		at = (at + 1) & mask;
	return &table->slot[at];
}

const struct listed *
table_page(const struct table *table, const uint8_t *key)
{
	static const struct listed none;
	const uint32_t slot = *slot_of(table, key);

	return slot ? &table->page[slot - 1] : &none;
}

/* ---- capacity -------------------------------------------------------------------------------- */

static uint32_t
capacity_for(uint64_t needed)
{
	uint32_t capacity = FIRST_CAPACITY;

	while (capacity < needed && capacity < MAX_CAPACITY)
		capacity *= 2;
	return capacity < needed ? 0 : capacity;
}

#define RESIZE(array, capacity)                                                                    \
	({                                                                                             \
		void *moved = (capacity) ? realloc(array, (size_t) (capacity) * sizeof *(array)) : NULL;   \
		if (moved)                                                                                 \
			array = moved;                                                                         \
		moved != NULL;                                                                             \
	})

static bool
reserve_pages(struct table *table, uint32_t capacity)
{
	uint32_t *slots;

	if (!RESIZE(table->page, capacity) || !RESIZE(table->count, capacity) ||
		!(slots = calloc(2 * (size_t) capacity, sizeof *slots)))
		return false;
	free(table->slot);
	table->slot = slots;
	table->page_capacity = capacity;
	for (uint32_t place = 0; place < table->pages; place++)
		*slot_of(table, table->page[place].key) = place + 1;
	return true;
}

/* Reserve capacity for this many more pages and links. */
static bool
reserve(struct table *table, uint64_t pages, uint64_t links)
{
	const uint32_t link_capacity = capacity_for(table->links + links);
	const uint32_t hot_capacity = capacity_for(table->hots + links);

	if (table->links + links > table->link_capacity)
	{
		if (!RESIZE(table->link, link_capacity))
			return false;
		table->link_capacity = link_capacity;
	}
	if (table->hots + links > table->hot_capacity)
	{
		if (!RESIZE(table->hot, hot_capacity))
			return false;
		table->hot_capacity = hot_capacity;
	}
	return table->pages + pages <= table->page_capacity ||
		   reserve_pages(table, capacity_for(table->pages + pages));
}

EXPORT void
boreal_table_free(struct table *table)
{
	free(table->page);
	free(table->count);
	free(table->slot);
	free(table->link);
	free(table->hot);
	pthread_mutex_destroy(&table->lock);
	free(table);
}

/* `hot_at` is a power of two. NULL: there is no memory. */
EXPORT struct table *
boreal_table_new(uint32_t hot_at)
{
	struct table *table = calloc(1, sizeof *table);

	if (!table)
		return NULL;
	pthread_mutex_init(&table->lock, NULL);
	if (!reserve(table, 1, 1))
	{
		boreal_table_free(table);
		return NULL;
	}
	table->hot_mask = hot_at - 1;
	table->link[table->links++] = (struct link){0};
	return table;
}

/* ---- adding ---------------------------------------------------------------------------------- */

static inline uint32_t
place_of(struct table *table, const uint8_t *key)
{
	uint32_t *slot = slot_of(table, key);

	if (!*slot)
	{
		table->page[table->pages] = (struct listed){0};
		memcpy(table->page[table->pages].key, key, PAGE_KEY);
		table->count[table->pages] = 0;
		*slot = ++table->pages;
	}
	return *slot - 1;
}

static inline void
add(struct table *table, uint32_t place, uint64_t entry, uint32_t cleared)
{
	struct listed *page = &table->page[place];

	CHECK_INVARIANT(table->links < table->link_capacity && table->hots < table->hot_capacity,
					"capacity is reserved before an entry is added");
	if (page->newest != entry)
	{
		table->entries++;
		if (!(++table->count[place] & table->hot_mask))
			table->hot[table->hots++] = place;
	}
	else if (!cleared)
		return; /* a second reference from the same record */
	table->link[table->links] = (struct link){entry, page->last, cleared};
	page->last = table->links++;
	page->newest = entry;
}

/* False: there is no memory. */
EXPORT bool
boreal_table_add(struct table *table, const uint8_t *key, uint64_t entry)
{
	bool has_room;

	pthread_mutex_lock(&table->lock);
	if ((has_room = reserve(table, 1, 1)))
		add(table, place_of(table, key), entry, 0);
	pthread_mutex_unlock(&table->lock);
	return has_room;
}

static void
add_scanned(struct table *table, const struct scan *scan)
{
	uint32_t places[MAX_PAGES];

	for (uint32_t number = 0; number < scan->pages; number++)
	{
		const struct page_id *name = &scan->page[number].name;
		uint8_t key[PAGE_KEY];

		put_big_endian(key + KEY_TABLESPACE_AT, name->tablespace);
		put_big_endian(key + KEY_DATABASE_AT, name->database);
		put_big_endian(key + KEY_RELATION_AT, name->relation);
		key[KEY_FORK_AT] = (uint8_t) name->fork;
		put_big_endian(key + KEY_BLOCK_AT, name->block);
		places[number] = place_of(table, key);
	}
	for (const struct reference *reference = scan->reference;
		 reference < scan->reference + scan->references; reference++)
	{
		CHECK_INVARIANT(reference->page < scan->pages, "a reference names a page of its batch");
		add(table, places[reference->page], reference->entry, reference->cleared);
	}
}

/* Add a scanned batch. False: out of memory. */
EXPORT bool
boreal_table_take(struct table *table, const struct scan *scan)
{
	bool has_room;

	pthread_mutex_lock(&table->lock);
	if ((has_room = reserve(table, scan->pages, scan->references)))
		add_scanned(table, scan);
	pthread_mutex_unlock(&table->lock);
	return has_room;
}

/* Remove the entries from `end` on. */
EXPORT void
boreal_table_roll_back(struct table *table, uint64_t end)
{
	pthread_mutex_lock(&table->lock);
	for (uint32_t place = 0; place < table->pages; place++)
	{
		struct listed *page = &table->page[place];

		while (page->last && page->newest >= end)
		{
			const bool counted = begins_entry(table, page->last);

			table->count[place] -= counted;
			table->entries -= counted;
			page->last = table->link[page->last].before;
			page->newest = table->link[page->last].entry;
		}
	}
	while (table->links > 1 && table->link[table->links - 1].entry >= end)
		table->links--;
	pthread_mutex_unlock(&table->lock);
}

/* Return and reset the keys of the hot pages. */
EXPORT void
boreal_table_take_hot(struct table *table, uint8_t *keys)
{
	for (size_t number = 0; number < table->hots; number++)
		memcpy(keys + number * PAGE_KEY, table->page[table->hot[number]].key, PAGE_KEY);
	table->hots = 0;
}

/* ---- reading --------------------------------------------------------------------------------- */

/*
 * Count the page's entries from `since` on, and store up to `capacity` of them, newest first. With
 * `cleared`: the starts of the records with cached map bits, and those bits.
 */
EXPORT size_t
boreal_table_entries(const struct table *table, const uint8_t *key, uint64_t since, size_t capacity,
					 uint64_t *entries, uint64_t *cleared)
{
	size_t count = 0;

	for (uint32_t at = table_page(table, key)->last; at && table->link[at].entry >= since;
		 at = table->link[at].before)
	{
		const struct link *link = &table->link[at];

		if (cleared ? !link->cleared : !begins_entry(table, at))
			continue;
		if (count < capacity)
			entries[count] = cleared ? link->entry ^ KIND_MAP_CLEAR : link->entry;
		if (count < capacity && cleared)
			cleared[count] = link->cleared;
		count++;
	}
	return count;
}
