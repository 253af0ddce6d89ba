/*
 * The invalidation counter (pages/invalidations.py). A prefetched page may be used only while the
 * counter is unchanged since before the page was requested. pages/service.py has the proof.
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
} *invalidations;

/* The state that a page request is based on. */
struct read_snapshot
{
	uint64_t invalidations; /* read before `lsn` */
	uint64_t lsn;			/* the replay LSN in recovery, else the insert LSN */
	bool in_recovery;
};

void invalidation_init(void);
uint64_t eviction_count(void);
uint64_t invalidation_count(void);

/* False while PostgreSQL has no shared memory. */
bool take_read_snapshot(struct read_snapshot *snapshot);
