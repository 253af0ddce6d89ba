/*
 * The open layer's entries: a hash table of pages, each with a list that runs back in time.
 *
 * Room is made before anything changes, so a table is whole also when memory ran out. Reading
 * changes nothing: any threads may read a table that nobody adds to.
 */
#include <stdlib.h>

#include "table.h"
#include "touches.h"

enum { FIRST_ROOM = 64, MOST_ROOM = 1 << 30 };

static inline uint32_t *
slot_of(const struct table *table, const uint8_t *key)
{
	const uint32_t mask = 2 * table->page_room - 1;
	const uint64_t mixed = (u64(key) ^ key[8]) * 0x9E3779B97F4A7C15u ^ __builtin_bswap64(u64(key + 9));
	uint32_t at = (uint32_t) ((mixed ^ mixed >> 32) * 0xC2B2AE3D27D4EB4Fu >> 32) & mask;

	while (table->slot[at] && memcmp(table->page[table->slot[at] - 1].key, key, PAGE_KEY))
		at = (at + 1) & mask;
	return &table->slot[at];
}

static const struct listed *
page_of(const struct table *table, const uint8_t *key)
{
	static const struct listed none;
	const uint32_t slot = *slot_of(table, key);

	return slot ? &table->page[slot - 1] : &none;
}

/* ---- room ------------------------------------------------------------------------------------ */

static uint32_t
room_for(uint64_t needed)
{
	uint32_t room = FIRST_ROOM;

	while (room < needed && room < MOST_ROOM)
		room *= 2;
	return room < needed ? 0 : room;
}

#define RESIZE(array, room) ({ \
	void *moved = (room) ? realloc(array, (size_t) (room) * sizeof *(array)) : NULL; \
	if (moved) array = moved; \
	moved != NULL; })

static bool
make_page_room(struct table *table, uint32_t room)
{
	uint32_t *slots;

	if (!RESIZE(table->page, room) || !RESIZE(table->count, room)
		|| !(slots = calloc(2 * (size_t) room, sizeof *slots)))
		return false;
	free(table->slot);
	table->slot = slots;
	table->page_room = room;
	for (uint32_t place = 0; place < table->pages; place++)
		*slot_of(table, table->page[place].key) = place + 1;
	return true;
}

/* For so many more. */
static bool
make_room(struct table *table, uint64_t pages, uint64_t links)
{
	const uint32_t link_room = room_for(table->links + links);
	const uint32_t hot_room = room_for(table->hots + links);

	if (table->links + links > table->link_room) {
		if (!RESIZE(table->link, link_room))
			return false;
		table->link_room = link_room;
	}
	if (table->hots + links > table->hot_room) {
		if (!RESIZE(table->hot, hot_room))
			return false;
		table->hot_room = hot_room;
	}
	return table->pages + pages <= table->page_room
		|| make_page_room(table, room_for(table->pages + pages));
}

EXPORT void
boreal_table_free(struct table *table)
{
	free(table->page);
	free(table->count);
	free(table->slot);
	free(table->link);
	free(table->hot);
	free(table);
}

/* `hot_at` is a power of two. NULL: there is no memory. */
EXPORT struct table *
boreal_table_new(uint32_t hot_at)
{
	struct table *table = calloc(1, sizeof *table);

	if (!table)
		return NULL;
	if (!make_room(table, 1, 1)) {
		boreal_table_free(table);
		return NULL;
	}
	table->hot_mask = hot_at - 1;
	table->link[table->links++] = (struct link) {0};
	return table;
}

/* ---- adding ---------------------------------------------------------------------------------- */

static inline uint32_t
place_of(struct table *table, const uint8_t *key)
{
	uint32_t *slot = slot_of(table, key);

	if (!*slot) {
		table->page[table->pages] = (struct listed) {0};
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

	if (page->newest != entry) {
		table->entries++;
		if (!(++table->count[place] & table->hot_mask))
			table->hot[table->hots++] = place;
	} else if (!cleared)
		return;					/* the same record in another way */
	table->link[table->links] = (struct link) {entry, page->last, cleared};
	page->last = table->links++;
	page->newest = entry;
}

/* False: there is no memory. */
EXPORT bool
boreal_table_add(struct table *table, const uint8_t *key, uint64_t entry)
{
	if (!make_room(table, 1, 1))
		return false;
	add(table, place_of(table, key), entry, 0);
	return true;
}

static inline void
put_big_endian(uint8_t *at, uint32_t number)
{
	number = __builtin_bswap32(number);
	memcpy(at, &number, sizeof number);
}

/* All that a scan found. False as above. */
EXPORT bool
boreal_table_take(struct table *table, const struct scan *scan)
{
	uint32_t places[MOST_PAGES];

	if (!make_room(table, scan->pages, scan->touches))
		return false;
	for (uint32_t number = 0; number < scan->pages; number++) {
		const struct name *name = &scan->page[number].name;
		uint8_t key[PAGE_KEY];

		put_big_endian(key, name->tablespace);
		put_big_endian(key + 4, name->database);
		put_big_endian(key + 8, name->relation);
		key[12] = (uint8_t) name->fork;
		put_big_endian(key + KEY_BLOCK_AT, name->block);
		places[number] = place_of(table, key);
	}
	for (const struct touch *touch = scan->touch; touch < scan->touch + scan->touches; touch++)
		add(table, places[touch->page], touch->entry, touch->cleared);
	return true;
}

/* Take out the entries from `end` on. */
EXPORT void
boreal_table_roll_back(struct table *table, uint64_t end)
{
	for (uint32_t place = 0; place < table->pages; place++) {
		struct listed *page = &table->page[place];

		while (page->last && page->newest >= end) {
			const bool counted = begins_entry(table, page->last);

			table->count[place] -= counted;
			table->entries -= counted;
			page->last = table->link[page->last].before;
			page->newest = table->link[page->last].entry;
		}
	}
	while (table->links > 1 && table->link[table->links - 1].entry >= end)
		table->links--;
}

/* The keys of the hot pages, which are forgotten. */
EXPORT void
boreal_table_take_hot(struct table *table, uint8_t *keys)
{
	for (size_t number = 0; number < table->hots; number++)
		memcpy(keys + number * PAGE_KEY, table->page[table->hot[number]].key, PAGE_KEY);
	table->hots = 0;
}

/* ---- reading --------------------------------------------------------------------------------- */

EXPORT uint64_t
boreal_table_newest(const struct table *table, const uint8_t *key)
{
	return page_of(table, key)->newest;
}

/* The same of `count` blocks of a fork; whether any has an entry. */
EXPORT bool
boreal_table_newest_of(const struct table *table, const uint8_t *fork, uint32_t first,
					   uint32_t count, uint64_t *newest)
{
	uint8_t key[PAGE_KEY];
	uint64_t any = 0;

	memcpy(key, fork, KEY_BLOCK_AT);
	for (uint32_t number = 0; number < count; number++) {
		put_big_endian(key + KEY_BLOCK_AT, first + number);
		any |= newest[number] = page_of(table, key)->newest;
	}
	return any != 0;
}

/*
 * How many entries the page has from `since` on. As many as there is room for, the newest first.
 * With `cleared`: the starts of the records that are known to clear bits, and those.
 */
EXPORT size_t
boreal_table_entries(const struct table *table, const uint8_t *key, uint64_t since, size_t room,
					 uint64_t *entries, uint64_t *cleared)
{
	size_t count = 0;

	for (uint32_t at = page_of(table, key)->last; at && table->link[at].entry >= since;
		 at = table->link[at].before) {
		const struct link *link = &table->link[at];

		if (cleared ? !link->cleared : !begins_entry(table, at))
			continue;
		if (count < room)
			entries[count] = cleared ? link->entry ^ CLEARS : link->entry;
		if (count < room && cleared)
			cleared[count] = link->cleared;
		count++;
	}
	return count;
}
