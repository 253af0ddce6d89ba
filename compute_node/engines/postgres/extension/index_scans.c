/*
 * An index scan hints at the table's pages that it will want next; PostgreSQL 16 does not.
 *
 * A B-tree scan holds all matches of its present leaf. So it knows those pages, also as the inner side
 * of a nested loop, and whether or not the leaf was local. It looks ahead only after the process had
 * to wait for a page, so a warm instance pays one comparison a tuple. It begins with a few, for a LIMIT
 * may end it. A hint changes no result.
 */
#include "module.h"

#include <dlfcn.h>

#include "access/nbtree.h"
#include "access/relscan.h"
#include "access/tableam.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "storage/bufmgr.h"

enum { FIRST_DISTANCE = 8, MOST_DISTANCE = 64, SCANS = 7 };

/* How far a scan has looked. Scans that share one of these only hint twice, or too little. */
static struct outlook {
	uint64		fetches;		/* the shim's count then */
	BlockNumber leaf;
	int			hinted;			/* the last match of that leaf */
	int			distance;		/* in pages */
} outlooks[SCANS];

static const uint64 *fetches;
static ExecutorStart_hook_type next_start;

static void
look_ahead(IndexScanDesc scan, struct outlook *outlook, int step)
{
	const BTScanPosData *at = &((BTScanOpaque) scan->opaque)->currPos;
	const int	end = (step > 0 ? at->lastItem : at->firstItem) + step;
	BlockNumber last = InvalidBlockNumber;

	if (outlook->leaf != at->currPage) {
		if (at->itemIndex + step == end)
			return;				/* a lookup by key */
		outlook->leaf = at->currPage;
		outlook->hinted = at->itemIndex - step;
	}
	for (int item = at->itemIndex, pages = 0; item != end && pages < outlook->distance; item += step) {
		const BlockNumber block = ItemPointerGetBlockNumber(&at->items[item].heapTid);

		pages += block != last;
		if ((item - outlook->hinted) * step > 0) {
			outlook->hinted = item;
			if (block != last)
				PrefetchBuffer(scan->heapRelation, MAIN_FORKNUM, block);
		}
		last = block;
	}
	outlook->distance = Min(2 * outlook->distance, MOST_DISTANCE);
}

static bool
next_tuple(IndexScanDesc scan, ScanDirection direction)
{
	struct outlook *outlook = &outlooks[(uintptr_t) scan % SCANS];

	if (!BTScanPosIsValid(((BTScanOpaque) scan->opaque)->currPos)) {
		outlook->leaf = InvalidBlockNumber;
		outlook->distance = FIRST_DISTANCE;
	}
	if (!btgettuple(scan, direction))
		return false;
	if (outlook->fetches != *fetches) {
		outlook->fetches = *fetches;
		/* An index-only scan visits few of the pages. */
		if (!scan->xs_want_itup && scan->heapRelation && effective_io_concurrency > 0
			&& scan->heapRelation->rd_tableam == GetHeapamTableAmRoutine())
			look_ahead(scan, outlook, ScanDirectionIsBackward(direction) ? -1 : 1);
	}
	return true;
}

/* Each index has its own copy of its access method's functions, in this process (relcache.c). */
static bool
watch_scans(PlanState *node, void *nothing)
{
	if (IsA(node, IndexScanState)) {
		Relation	index = ((IndexScanState *) node)->iss_RelationDesc;

		if (index && index->rd_indam->amgettuple == btgettuple)
			index->rd_indam->amgettuple = next_tuple;
	}
	return planstate_tree_walker(node, watch_scans, nothing);
}

static void
start(QueryDesc *query, int flags)
{
	(next_start ? next_start : standard_ExecutorStart) (query, flags);
	watch_scans(query->planstate, NULL);
}

void
foresee_index_scans(void)
{
	fetches = dlsym(RTLD_DEFAULT, "boreal_fetches");
	if (!fetches)
		return;					/* no shim, no page to wait for */
	next_start = ExecutorStart_hook;
	ExecutorStart_hook = start;
}
