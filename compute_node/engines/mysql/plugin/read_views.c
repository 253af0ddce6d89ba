/*
 * Keeps the writer's purge from passing its readers' snapshots, as on Aurora.
 *
 * The writer hears of a snapshot only after it has begun. So it opens read views of its own as the
 * WAL grows, and closes one once a later one is no newer than any reader's snapshot. The agent
 * drives that (replication/purge_hold.py). The views belong to no session and their transactions
 * never start, so INNODB_TRX does not list them.
 */
#include "plugin.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

enum { MAX_VIEWS = 16, LISTED_VIEW_BYTES = 44 /* two numbers of 20 digits */ };
_Static_assert(MAX_VIEWS *LISTED_VIEW_BYTES + sizeof "[]" <= VIEW_LISTING_BYTES, "too many views");

typedef struct ReadView
{
	uint64_t lsn; /* it sees the commits up to here */
	uint64_t next_transaction_id;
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

	void *transaction = allocate_transaction();

	views[count++] = (ReadView){lsn, *assign_read_view(transaction), transaction};
}

static void
list_views(char *end)
{
	*end++ = '[';
	for (size_t at = 0; at < count; at++)
		end += sprintf(end, "%s[%" PRIu64 ",%" PRIu64 "]", at ? "," : "", views[at].lsn,
					   views[at].next_transaction_id);
	strcpy(end, "]");
}

void
keep_read_views(uint64_t durable_lsn, uint64_t snapshot_lsn, char listing[VIEW_LISTING_BYTES])
{
	pthread_mutex_lock(&lock);
	if (snapshot_lsn != 0 && (count == 0 || views[count - 1].lsn < durable_lsn))
		open_view(durable_lsn);
	while (snapshot_lsn == 0 ? count > 0 : count > 1 && views[1].lsn <= snapshot_lsn)
		close_view(0);
	list_views(listing);
	pthread_mutex_unlock(&lock);
}
