/* The result of a scan (block_refs.c); ScanBatch in boreal/engines/interface.py. */
#ifndef BOREAL_TOUCHES_H
#define BOREAL_TOUCHES_H

#include "log.h"

enum { MAX_PAGES = 4096, MAX_REFERENCES = 2 * MAX_PAGES, SLOTS = 2 * MAX_PAGES, FORK_SLOTS = 64 };

struct page_id
{
	uint32_t tablespace, database, relation, fork, block;
};

/* A page, and a record that references it. */
struct scanned_page
{
	struct page_id name;
	uint32_t kind;
	uint64_t end;
};

struct reference
{
	uint64_t entry;	  /* record start and kind */
	uint32_t page;	  /* its place in `page` */
	uint32_t cleared; /* for MAP_CLEAR: the heap block's position times 4, plus the bits */
};

struct scan
{
	/* The scan position: in and out. */
	uint64_t offset, at, previous;
	uint64_t position; /* the end of the last scanned record; 0 if none */
	uint32_t timeline; /* in */
	uint32_t pages, extensions, references, full;
	struct scanned_page page[MAX_PAGES];		   /* each once, with its first record */
	struct scanned_page extension[MAX_REFERENCES]; /* pages that may extend their fork */
	struct reference reference[MAX_REFERENCES];	   /* in WAL order */
	/* Private to the scanner. */
	uint16_t slot[SLOTS];		   /* hash table: index in `page` + 1; 0: free */
	uint16_t furthest[FORK_SLOTS]; /* the same into `extension`, by fork */
	uint8_t crossing[LONGEST_CROSSING];
};

_Static_assert(offsetof(struct scan, page) == 56 && sizeof(struct scanned_page) == 32 &&
				   sizeof(struct reference) == 16,
			   "the layout of a scan");

static inline void
begin_batch(struct scan *scan)
{
	scan->pages = scan->extensions = scan->references = scan->full = 0;
	scan->position = 0;
	memset(scan->slot, 0, sizeof scan->slot);
	memset(scan->furthest, 0, sizeof scan->furthest);
}

static inline bool
same_fork(const struct page_id *one, const struct page_id *other)
{
	return one->relation == other->relation && one->fork == other->fork &&
		   one->database == other->database && one->tablespace == other->tablespace;
}

static inline uint32_t
hash_of(const struct page_id *name, uint32_t block)
{
	const uint64_t mixed = ((uint64_t) name->relation << 32 | block) * 0x9E3779B97F4A7C15u;

	return (uint32_t) ((mixed ^ name->database << 2 ^ name->fork) * 0xC2B2AE3D27D4EB4Fu >> 40);
}

static inline void
add_reference(struct scan *scan, struct scanned_page page, uint64_t start, uint32_t cleared)
{
	uint32_t slot = hash_of(&page.name, page.name.block) % SLOTS;

	CHECK_INVARIANT(scan->pages < MAX_PAGES && scan->references < MAX_REFERENCES,
					"a batch has room for all references of a record");
	for (; scan->slot[slot]; slot = (slot + 1) % SLOTS)
	{
		const struct page_id *there = &scan->page[scan->slot[slot] - 1].name;

		if (there->block == page.name.block && same_fork(there, &page.name))
			break;
	}
	if (!scan->slot[slot])
	{
		scan->page[scan->pages++] = page;
		scan->slot[slot] = (uint16_t) scan->pages;
	}
	scan->reference[scan->references++] =
		(struct reference) {start | page.kind, scan->slot[slot] - 1u, cleared};
}

/* Forks that share a slot may be reported as extended too often, but never too rarely. */
static inline void
add_block(struct scan *scan, struct scanned_page page, uint64_t start)
{
	uint16_t *furthest = &scan->furthest[hash_of(&page.name, 0) % FORK_SLOTS];
	const struct page_id *before = *furthest ? &scan->extension[*furthest - 1].name : NULL;

	if (!before || before->block < page.name.block || !same_fork(before, &page.name))
	{
		scan->extension[scan->extensions++] = page;
		*furthest = (uint16_t) scan->extensions;
	}
	add_reference(scan, page, start, 0);
}

#endif
