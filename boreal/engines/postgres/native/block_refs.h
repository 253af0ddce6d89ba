/* The result of a scan (block_refs.c); ScanBatch in boreal/engines/interface.py. */
#ifndef BOREAL_TOUCHES_H
#define BOREAL_TOUCHES_H

#include "log.h"

enum { MAX_PAGES = 4096, MAX_REFERENCES = 2 * MAX_PAGES, SLOTS = 2 * MAX_PAGES, FORK_SLOTS = 64 };

/* The low bits of an index entry: EntryKind in boreal/engines/interface.py. */
enum { KIND_CHANGE = 0, KIND_BASE = 1, KIND_MAP_CLEAR = 3 };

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

#endif
