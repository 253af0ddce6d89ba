/*
 * Keeps the writer's purge from passing its readers' snapshots, as on Aurora.
 *
 * The writer hears of a snapshot only after it has begun. So it opens read views of its own as the
 * WAL grows, and closes one once a later one is no newer than any reader's snapshot. The agent
 * drives that (replication/purge_hold.py). The views belong to no session and their transactions
 * never start, so INNODB_TRX does not list them.
 */
#include "plugin.h"

#include <pthread.h>
#include <string.h>

enum { MAX_VIEWS = 16 };

typedef struct ReadView
{
	uint64_t lsn; /* it sees the commits up to here */
	void *transaction;
} ReadView;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static ReadView views[MAX_VIEWS]; /* the oldest first */
static size_t count;

static void
close_view(size_t at)
{
	free_transaction(views[at].transaction);
	memmove(&views[at], &views[at + 1], (--count - at) * sizeof *views);
}

/* The view whose neighbors are nearest to each other, so that the rest stay evenly spread. */
static size_t
least_useful_view(void)
{
	size_t found = 1;

	for (size_t at = 2; at + 1 < count; at++)
		if (views[at + 1].lsn - views[at - 1].lsn < views[found + 1].lsn - views[found - 1].lsn)
			found = at;
	return found;
}

static void
open_view(uint64_t lsn)
{
	if (count == MAX_VIEWS)
		close_view(least_useful_view());
	views[count] = (ReadView){lsn, allocate_transaction()};
	assign_read_view(views[count++].transaction);
}

void
keep_read_views(uint64_t durable_lsn, uint64_t snapshot_lsn)
{
	pthread_mutex_lock(&lock);
	if (snapshot_lsn != 0 && (count == 0 || views[count - 1].lsn < durable_lsn))
		open_view(durable_lsn);
	while (snapshot_lsn == 0 ? count > 0 : count > 1 && views[1].lsn <= snapshot_lsn)
		close_view(0);
	pthread_mutex_unlock(&lock);
}
