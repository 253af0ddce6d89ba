#include "throttle.h"

#include <pthread.h>

#include "pg_symbols.h"

#define MS INT64_C(1000000)
#define TICK_NS (10 * MS)
#define BURST_NS (100 * MS)		 /* short queries are not delayed */
#define MAX_AHEAD_NS (5000 * MS) /* a sleeper may hold a spinlock, which times out */

/* Shared with the agent (server/capacity.py). */
static struct
{
	int64_t millicores; /* 0: no limit */
	int64_t charged_until;
} *budget;

static int64_t charged_ns; /* this process's CPU time that has been charged */

/* Returns the time at which the process may continue. */
static int64_t
charge(int64_t cost_ns)
{
	const int64_t now = monotonic_ns();
	int64_t known = __atomic_load_n(&budget->charged_until, __ATOMIC_RELAXED), until;

	do
	{
		until = (known > now - BURST_NS ? known : now - BURST_NS) + cost_ns;
		if (until > now + MAX_AHEAD_NS)
			until = now + MAX_AHEAD_NS;
	} while (!__atomic_compare_exchange_n(&budget->charged_until, &known, until, true,
										  __ATOMIC_RELAXED, __ATOMIC_RELAXED));
	return until;
}

/* Only user sessions sleep, and only if they hold no LWLock and are not about to end. */
static bool
may_sleep(void)
{
	enum { NormalProcessing = 2 }; /* ProcessingMode: the session's user is known by then */

	return (*pg.MyBackendType == B_BACKEND || *pg.MyBackendType == B_BG_WORKER) &&
		   *pg.Mode == NormalProcessing && !*pg.session_auth_is_superuser &&
		   !*pg.InterruptHoldoffCount && !*pg.CritSectionCount && !*pg.ProcDiePending &&
		   !*pg.QueryCancelPending;
}

static void
on_tick(int signal)
{
	const int error = errno;
	const int64_t millicores = __atomic_load_n(&budget->millicores, __ATOMIC_RELAXED);
	const int64_t before = charged_ns;
	struct timespec at;

	(void) signal;
	clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &at);
	charged_ns = at.tv_sec * 1000 * MS + at.tv_nsec;
	if (millicores > 0)
	{
		const int64_t until = charge((charged_ns - before) * 1000 / millicores);
		const uint32_t wait_event = **pg.my_wait_event_info;

		at = (struct timespec){.tv_sec = until / (1000 * MS), .tv_nsec = until % (1000 * MS)};
		if (may_sleep()) /* it waits for CPU, not for the I/O that the tick interrupted */
			**pg.my_wait_event_info = 0;
		while (may_sleep() && clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, NULL) == EINTR)
			continue;
		**pg.my_wait_event_info = wait_event;
	}
	errno = error;
}

/* Runs in each forked process. Unlike setitimer(), this timer does not survive exec(). */
static void
start_timer(void)
{
	struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGVTALRM};
	const struct itimerspec every = {.it_interval.tv_nsec = TICK_NS, .it_value.tv_nsec = MS};
	timer_t timer;

	charged_ns = 0;
	if (timer_create(CLOCK_PROCESS_CPUTIME_ID, &event, &timer) == 0)
		timer_settime(timer, 0, &every, NULL);
}

void
throttle_init(void)
{
	const struct sigaction action = {.sa_handler = on_tick, .sa_flags = SA_RESTART};

	budget = map_shared_file("budget", sizeof *budget, true);
	if (budget && (sigaction(SIGVTALRM, &action, NULL) || pthread_atfork(NULL, NULL, start_timer)))
		die("cannot set up the CPU limit");
}
