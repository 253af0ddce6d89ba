/*
 * Heap prefetch for index scans, which PostgreSQL lacks.
 *
 * A B-tree scan holds all matches of its current leaf, so it knows the next heap pages, also on the
 * inner side of a nested loop. It prefetches only after the process had to wait for a page, so a
 * warm instance pays one comparison per tuple. The distance starts small, because a LIMIT may end
 * the scan.
 */
#include "extension.h"

#include <dlfcn.h>

#include "access/nbtree.h"
#include "access/relscan.h"
#include "access/tableam.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "storage/bufmgr.h"

enum { MIN_DISTANCE = 8, MAX_DISTANCE = 64, SCANS = 7 };

/* Prefetch progress of a scan. A hash collision only causes duplicate or missing hints. */
static struct progress
{
	uint64 fetches; /* the shim's fetch count at the last prefetch */
	BlockNumber leaf;
	int hinted;	  /* the last item of that leaf that was prefetched */
	int distance; /* in pages */
} scans[SCANS];

static const uint64 *fetches;
static ExecutorStart_hook_type prev_executor_start;

static void
prefetch_heap(IndexScanDesc scan, struct progress *progress, int step)
{
	const BTScanPosData *at = &((BTScanOpaque) scan->opaque)->currPos;
	const int end = (step > 0 ? at->lastItem : at->firstItem) + step;
	BlockNumber last = InvalidBlockNumber;

	if (progress->leaf != at->currPage)
	{
		if (at->itemIndex + step == end)
			return; /* a lookup by key */
		progress->leaf = at->currPage;
		progress->hinted = at->itemIndex - step;
	}
	for (int item = at->itemIndex, pages = 0; item != end && pages < progress->distance;
		 item += step)
	{
		const BlockNumber block = ItemPointerGetBlockNumber(&at->items[item].heapTid);

		pages += block != last;
		if ((item - progress->hinted) * step > 0)
		{
			progress->hinted = item;
			if (block != last)
				PrefetchBuffer(scan->heapRelation, MAIN_FORKNUM, block);
		}
		last = block;
	}
	progress->distance = Min(2 * progress->distance, MAX_DISTANCE);
}

static bool
next_tuple(IndexScanDesc scan, ScanDirection direction)
{
	struct progress *progress = &scans[(uintptr_t) scan % SCANS];

	if (!BTScanPosIsValid(((BTScanOpaque) scan->opaque)->currPos))
	{
		progress->leaf = InvalidBlockNumber;
		progress->distance = MIN_DISTANCE;
	}
	if (!btgettuple(scan, direction))
		return false;
	if (progress->fetches != *fetches)
	{
		progress->fetches = *fetches;
		/* An index-only scan visits few of the pages. */
		if (!scan->xs_want_itup && scan->heapRelation && effective_io_concurrency > 0 &&
			scan->heapRelation->rd_tableam == GetHeapamTableAmRoutine())
			prefetch_heap(scan, progress, ScanDirectionIsBackward(direction) ? -1 : 1);
	}
	return true;
}

/* Each index has a backend-local copy of its access method's routines (relcache.c). */
static bool
hook_index_scans(PlanState *node, void *context)
{
	if (IsA(node, IndexScanState))
	{
		Relation index = ((IndexScanState *) node)->iss_RelationDesc;

		if (index && index->rd_indam->amgettuple == btgettuple)
			index->rd_indam->amgettuple = next_tuple;
	}
	return planstate_tree_walker(node, hook_index_scans, context);
}

static void
start(QueryDesc *query, int flags)
{
	(prev_executor_start ? prev_executor_start : standard_ExecutorStart)(query, flags);
	hook_index_scans(query->planstate, NULL);
}

void
init_index_prefetch(void)
{
	fetches = dlsym(RTLD_DEFAULT, "boreal_fetches");
	if (!fetches)
		return; /* the shim is not loaded */
	prev_executor_start = ExecutorStart_hook;
	ExecutorStart_hook = start;
}
