/*
 * What makes a fetched page stale. It may be used only while the invalidation counter
 * (pages/invalidations.py) is unchanged since before the page was requested, and while its
 * last-written LSN is not past the LSN that it was fetched at. pages/service.py has the proof.
 */
#pragma once
#include "common.h"

enum { SHARED_CACHE_SLOTS = 8 };

/* Shared with the agent. NULL if there is no such file: then nothing is prefetched. */
extern struct invalidations
{
	uint64_t evictions;	  /* raised by the agent; odd while it punches holes */
	uint64_t truncations; /* raised by the shim after each truncation and unlink */
	uint64_t cache_generations[SHARED_CACHE_SLOTS]; /* see shared_prefetch_cache.c */
	uint64_t grown_bytes;  /* raised by the shim for each block that it adds to the files */
	uint64_t growth_limit; /* set by the agent: backpressure begins above it; 0 for never */
} *invalidations;

/* The state that a page request is based on. */
struct read_snapshot
{
	uint64_t invalidations; /* read before `lsn` */
	uint64_t
		lsn; /* in recovery the end of the last replayed or skipped record, else the insert LSN */
	bool in_recovery;
};

void invalidation_init(void);
uint64_t eviction_count(void);
uint64_t invalidation_count(void);

/* No skipped record of this block ends past this LSN. It stays in force after a promotion. */
uint64_t last_written_lsn(const struct page_tag *tag);

/* Call after writing a block: extension/local_blocks.c may remember it as a hole. */
void note_file_write(const struct page_tag *tag);

/* False while PostgreSQL has no shared memory. */
bool take_read_snapshot(struct read_snapshot *snapshot);
