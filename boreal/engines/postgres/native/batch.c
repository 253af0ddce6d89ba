/*
 * Redo of a batch of pages (storage_node/pages/batch.py), in steps. A step applies entries of one
 * WAL segment, the oldest that any page still needs, so each segment is opened once per batch.
 * A page goes on into later segments that are open already, while it is in the processor's cache.
 *
 * An entry's format is in storage_node/index/entries.py. Invariant: each page has exactly its
 * records before `next` applied, in WAL order, so Python can continue it from there.
 *
 * materialize.py is the reference, and test_batch.py and test_materialize.py compare the two.
 */
#include "run.h"

struct batch
{
	uint8_t *pages;
	const uint32_t *blocks;
	const uint64_t *entries;
	uint32_t *next; /* each page's first entry that is not applied */
	uint32_t *stop; /* and where redo here ends for it: set to `next` when a record is declined */
	uint64_t *ends; /* the LSN of each page */
	uint32_t *step; /* how many of each page's entries the current step has */
	uint32_t count, page_bytes;
};

/* Choose the next step, of at most `capacity` entries. Return where its WAL segment begins. */
EXPORT uint64_t
boreal_batch_choose(struct batch *batch, size_t capacity)
{
	uint64_t segment = UINT64_MAX;
	size_t count = 0;

	for (uint32_t place = 0; place < batch->count; place++)
		if (batch->next[place] < batch->stop[place] &&
			batch->entries[batch->next[place]] / WAL_SEGMENT_BYTES < segment)
			segment = batch->entries[batch->next[place]] / WAL_SEGMENT_BYTES;
	for (uint32_t place = 0; place < batch->count; place++)
	{
		uint32_t at = batch->next[place];

		while (at < batch->stop[place] && count < capacity &&
			   batch->entries[at] / WAL_SEGMENT_BYTES == segment)
		{
			count++;
			at++;
		}
		batch->step[place] = at - batch->next[place];
	}
	return segment * WAL_SEGMENT_BYTES;
}

/* Add the page's entries in later segments that are open to its step, up to `capacity` in all. */
static void
extend_step(struct batch *batch, uint32_t place, const struct run *run, size_t capacity)
{
	const uint64_t *entries = batch->entries + batch->next[place];
	const uint32_t left = batch->stop[place] - batch->next[place];
	uint32_t *step = &batch->step[place];

	while (*step < left && *step < capacity && log_at(run, entries[*step]) >= 0)
		++*step;
}

/*
 * Apply the chosen step, until `capacity` records are done. Without `run`, its segment cannot be
 * read and its records are declined.
 */
EXPORT void
boreal_batch_apply(struct batch *batch, redo_function *redo, struct run *run, size_t capacity)
{
	size_t total = 0;

	for (uint32_t place = 0; place < batch->count && total < capacity; place++)
	{
		size_t done = 0;

		if (!batch->step[place])
			continue;
		if (run)
		{
			extend_step(batch, place, run, capacity - total);
			run->block = batch->blocks[place];
			done = call_redo(redo, batch->pages + (size_t) place * batch->page_bytes, run,
							 batch->entries + batch->next[place], batch->step[place]);
		}
		total += done;
		if (done)
			batch->ends[place] = run->end;
		batch->next[place] += (uint32_t) done;
		if (done < batch->step[place])
			batch->stop[place] = batch->next[place];
	}
}
