/*
 * Enforces an instance's CPU limit, and counts the time that it denies.
 *
 * All CPU time of the server counts, but only clients wait, before a statement begins. A thread
 * cannot be paused within a statement, where it may hold a latch that others need.
 */
#include "plugin.h"

#include <fcntl.h>
#include <pthread.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define MS INT64_C(1000000)
#define TICK_NS (10 * MS)
#define BURST_NS (100 * MS)		 /* short queries are not delayed */
#define MAX_AHEAD_NS (5000 * MS) /* the longest wait after a long statement */

static Budget *budget;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int64_t measured_at, used_ns; /* the last reading of the server's CPU time */
static int64_t charged_until;
static int charged_millicores; /* the limit under which those were charged */

Budget *
map_budget(void)
{
	const int fd = open(options.budget_file, O_RDWR | O_CLOEXEC);

	if (fd < 0)
		return NULL;

	void *mapped = mmap(NULL, sizeof *budget, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

	close(fd);
	return budget = mapped == MAP_FAILED ? NULL : mapped;
}

static int
current_millicores(void)
{
	return __atomic_load_n(&budget->millicores, __ATOMIC_RELAXED);
}

static int64_t
read_clock(clockid_t clock)
{
	struct timespec now;

	clock_gettime(clock, &now);
	return now.tv_sec * 1000 * MS + now.tv_nsec;
}

/* Returns the time at which statements may begin. */
static int64_t
charge(int64_t now, int millicores)
{
	pthread_mutex_lock(&lock);
	if (millicores != charged_millicores) /* a new limit cancels the debt */
	{
		__atomic_store_n(&charged_millicores, millicores, __ATOMIC_RELAXED);
		measured_at = charged_until = 0;
	}
	if (millicores != 0 &&
		now - measured_at >= TICK_NS) /* reading that clock visits every thread */
	{
		const int64_t used = read_clock(CLOCK_PROCESS_CPUTIME_ID);
		const int64_t unused_since = measured_at - BURST_NS;

		if (charged_until < unused_since)
			charged_until = unused_since;
		if (measured_at != 0)
			charged_until += (used - used_ns) / millicores * 1000;
		if (charged_until > now + MAX_AHEAD_NS)
			charged_until = now + MAX_AHEAD_NS;
		measured_at = now;
		used_ns = used;
	}

	const int64_t until = charged_until;

	pthread_mutex_unlock(&lock);
	return until;
}

void
throttle(Session *session)
{
	const int millicores = current_millicores();
	const struct timespec tick = {.tv_nsec = TICK_NS};

	if (millicores == 0 && __atomic_load_n(&charged_millicores, __ATOMIC_RELAXED) == 0)
		return;

	int64_t now = read_clock(CLOCK_MONOTONIC);
	const int64_t until = charge(now, millicores);

	if (until <= now || !is_client(session))
		return;
	while (now < until && current_millicores() == millicores && !thd_killed(session))
	{
		const int64_t before = now;

		nanosleep(&tick, NULL);
		now = read_clock(CLOCK_MONOTONIC);
		__atomic_fetch_add(&budget->throttled_ns, now - before, __ATOMIC_RELAXED);
	}
}
