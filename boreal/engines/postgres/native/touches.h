/* What a scan of plain records finds (touches.c), as boreal/engines/postgres/wal/block_refs.py reads it. */
#ifndef BOREAL_TOUCHES_H
#define BOREAL_TOUCHES_H

#include "log.h"

enum { MOST_PAGES = 4096, MOST_TOUCHES = 2 * MOST_PAGES, SLOTS = 2 * MOST_PAGES, FORK_SLOTS = 64 };

/* How a record touches a page: the low bits of an entry, as in storage_node/index/entries.py. */
enum { CHANGES = 0, BUILDS = 1, CLEARS = 3 };

struct name {
	uint32_t tablespace, database, relation, fork, block;
};

/* A page, and a record that touches it. */
struct named {
	struct name name;
	uint32_t how;
	uint64_t end;
};

struct touch {
	uint64_t entry;				/* the record's start, and how */
	uint32_t page;				/* its place in `page` */
	uint32_t cleared;			/* of CLEARS: the heap block's place on the page << 2 | the bits */
};

struct scan {
	/* Where the run is: in and out. */
	uint64_t offset, at, previous;
	uint64_t position;			/* the end of the last record noted; 0: none was */
	uint32_t timeline;			/* in */
	uint32_t pages, reaches, touches, full;
	struct named page[MOST_PAGES];		/* each once, with its first record */
	struct named reach[MOST_TOUCHES];	/* those that may lie past the end of their fork */
	struct touch touch[MOST_TOUCHES];	/* in the log's order */
	/* What follows is nobody else's. */
	uint16_t slot[SLOTS];				/* a page's place + 1, found by its name; 0: free */
	uint16_t furthest[FORK_SLOTS];		/* the same in `reach`, of a fork's last one */
	uint8_t crossing[LONGEST_CROSSING];
};

_Static_assert(offsetof(struct scan, page) == 56 && sizeof(struct named) == 32
			   && sizeof(struct touch) == 16, "the layout of a scan");

#endif
