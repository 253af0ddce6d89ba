/* The entries of an open layer, by page (storage_node/index/page_table.py). */
#ifndef BOREAL_TABLE_H
#define BOREAL_TABLE_H

#include <pthread.h>

#include "log.h"

/* A page's key, whose integers are big-endian (storage_node/index/entries.py). */
enum {
	KEY_TABLESPACE_AT = 0,
	KEY_DATABASE_AT = 4,
	KEY_RELATION_AT = 8,
	KEY_FORK_AT = 12,
	KEY_BLOCK_AT = 13,
	PAGE_KEY = 17,
};

/* A layer file (storage_node/index/layer_file.py). A block's head is its CRC and its page count. */
enum { PAGES_PER_BLOCK = 64, BLOCK_COUNT_AT = 4, BLOCK_HEAD = 8 };
enum { ENTRY_BYTES = 8, END_BYTES = 4, BLOCK_OFFSET_BYTES = 4 };

enum { EXTENT_BLOCKS = 256 }; /* storage_node/index/last_written.py */

struct listed
{
	uint8_t key[PAGE_KEY];
	uint32_t last;	 /* its newest link */
	uint64_t newest; /* the entry there; 0: it has none */
};

/* One for each entry; two for a record that clears bits of two heap blocks on the page. */
struct link
{
	uint64_t entry;
	uint32_t before;  /* the page's link before it; 0: none */
	uint32_t cleared; /* as in struct reference */
};

struct table
{
	uint32_t pages, entries, hots; /* as page_table.py reads them */
	uint32_t links, hot_mask;
	uint32_t page_capacity, link_capacity, hot_capacity;
	struct listed *page;
	uint32_t *count;   /* of each page's entries */
	uint32_t *slot;	   /* twice `page_capacity`: a page's place + 1, by its key; 0: free */
	struct link *link; /* the first is none */
	uint32_t *hot;	   /* places of pages */
	pthread_mutex_t
		lock; /* held for a change, and for a search of chains, which any thread may do */
};

_Static_assert(sizeof(struct listed) == 32, "the layout of a list");

/* Whether that link is the first of its entry. */
static inline bool
begins_entry(const struct table *table, uint32_t link)
{
	return table->link[table->link[link].before].entry != table->link[link].entry;
}

/* The page of that key; one without links if the table has none. */
const struct listed *table_page(const struct table *table, const uint8_t *key);

static inline void
put_big_endian(uint8_t *at, uint32_t number)
{
	number = __builtin_bswap32(number);
	memcpy(at, &number, sizeof number);
}

static inline uint32_t
crc_of(const uint8_t *data, size_t length)
{
	return ~crc32c(~0u, data, length);
}

/* A page's slot in the table of last-written LSNs. */
static inline size_t
mark_of(const uint8_t *key, uint32_t extents)
{
	return crc_of(key, PAGE_KEY - 1) % extents * EXTENT_BLOCKS + key[PAGE_KEY - 1];
}

#endif
