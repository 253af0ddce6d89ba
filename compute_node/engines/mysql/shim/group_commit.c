#include "group_commit.h"

#include "binlog_sync.h"
#include "lease.h"
#include "mysqld_symbols.h"
#include "wal.h"

enum {
	MIN_ARRIVALS = 3,
	/* Fewer sessions would soon all be waiting, and leave the CPU idle. */
	MIN_SESSIONS = 10,
	RECENT_ARRIVALS = 32,
	MAX_DELAY_US = 10000,
	SMOOTHING = 8, /* the number of groups over which the latency is averaged */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_t recent[RECENT_ARRIVALS]; /* the newest first */
static unsigned arrivals;				  /* since the last sync */
static int64_t latency_us;

void
group_commit_arrive(void)
{
	pthread_mutex_lock(&lock);
	/* The writes of one large transaction are one arrival. */
	if (!pthread_equal(recent[0], pthread_self()))
	{
		memmove(recent + 1, recent, sizeof recent - sizeof *recent);
		recent[0] = pthread_self();
		arrivals++;
	}
	pthread_mutex_unlock(&lock);
}

static bool
is_worth_waiting(void)
{
	int sessions = 0;

	if (arrivals < MIN_ARRIVALS)
		return false;
	for (int at = 0; at < RECENT_ARRIVALS && recent[at]; at++)
	{
		int first = 0;

		while (!pthread_equal(recent[first], recent[at]))
			first++;
		sessions += first == at;
	}
	return sessions >= MIN_SESSIONS;
}

void
group_commit_sync(const struct file *binlog)
{
	const int64_t began_ns = clock_ns(CLOCK_MONOTONIC);
	const int64_t interval_us = wal_attached() ? group_interval_us() : 0;
	int64_t took_us;

	binlog_sync(binlog, interval_us > 0);
	took_us = interval_us ? interval_us : (clock_ns(CLOCK_MONOTONIC) - began_ns) / 1000;
	pthread_mutex_lock(&lock);
	latency_us += (MIN(took_us, MAX_DELAY_US) - latency_us) / SMOOTHING;
	set_binlog_sync_delay(is_worth_waiting() ? latency_us : 0);
	arrivals = 0;
	pthread_mutex_unlock(&lock);
}
