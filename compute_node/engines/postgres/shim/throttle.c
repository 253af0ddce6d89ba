/*
 * A bound on the processor time of all of PostgreSQL's processes together, which needs no privileges
 * as a control group would.
 *
 * Each process is interrupted after every TICK_NS that it has run. It then books that time on a
 * shared clock, which runs ahead of the real one while more is used than allowed (the generic cell
 * rate algorithm). Sessions of users sleep until it does not. All others only book: commits, replay
 * and failovers wait for them.
 */
#include <errno.h>
#include <pthread.h>
#include <signal.h>

#include "shim.h"

#define MS INT64_C(1000000)
#define TICK_NS (10 * MS)
#define BURST_NS (100 * MS)		/* of the shared clock: short queries are not held up */
#define MOST_AHEAD_NS (5000 * MS)	/* a sleeper may hold a spinlock, which has a limit of time */

/* The agent's end is compute_node/engines/postgres/server/capacity.py. */
static struct {
	int64_t millicores;			/* 0: no bound */
	int64_t booked_until;
} *budget;

static int64_t counted_ns;		/* of this process's time */

/* When it may go on. */
static int64_t
book(int64_t cost_ns)
{
	const int64_t now = monotonic_ns();
	int64_t known = __atomic_load_n(&budget->booked_until, __ATOMIC_RELAXED), until;

	do {
		until = (known > now - BURST_NS ? known : now - BURST_NS) + cost_ns;
		if (until > now + MOST_AHEAD_NS)
			until = now + MOST_AHEAD_NS;
	} while (!__atomic_compare_exchange_n(&budget->booked_until, &known, until, true,
										  __ATOMIC_RELAXED, __ATOMIC_RELAXED));
	return until;
}

static void
on_tick(int signal)
{
	const int error = errno;
	const int64_t millicores = __atomic_load_n(&budget->millicores, __ATOMIC_RELAXED);
	const int64_t before = counted_ns;
	struct timespec at;

	(void) signal;
	clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &at);
	counted_ns = at.tv_sec * 1000 * MS + at.tv_nsec;
	if (millicores > 0) {
		const int64_t until = book((counted_ns - before) * 1000 / millicores);

		at = (struct timespec) {.tv_sec = until / (1000 * MS), .tv_nsec = until % (1000 * MS)};
		while (may_be_held_up()
			   && clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, NULL) == EINTR)
			continue;
	}
	errno = error;
}

/* In each new process. Unlike setitimer()'s, such a timer is not passed on to another program. */
static void
start_ticking(void)
{
	struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGVTALRM};
	const struct itimerspec every = {.it_interval.tv_nsec = TICK_NS, .it_value.tv_nsec = MS};
	timer_t timer;

	counted_ns = 0;
	if (timer_create(CLOCK_PROCESS_CPUTIME_ID, &event, &timer) == 0)
		timer_settime(timer, 0, &every, NULL);
}

void
start_throttle(const char *socket_path)
{
	const struct sigaction action = {.sa_handler = on_tick, .sa_flags = SA_RESTART};

	budget = map_beside(socket_path, "budget", sizeof *budget);
	if (budget && (sigaction(SIGVTALRM, &action, NULL) || pthread_atfork(NULL, NULL, start_ticking)))
		die("the processor time cannot be bounded");
}
