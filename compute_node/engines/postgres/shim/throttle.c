#include "throttle.h"

#include <pthread.h>

#include "pg_symbols.h"

#define MS INT64_C(1000000)
#define TICK_NS (10 * MS)
#define POLL_NS (20 * MS)		 /* how soon a sleeper notices a new limit */
#define BURST_NS (100 * MS)		 /* short queries are not delayed */
#define MAX_AHEAD_NS (5000 * MS) /* a sleeper may hold a spinlock, which times out */

/* Shared with the agent (server/capacity.py). */
static struct
{
	int64_t millicores;	   /* 0: no limit */
	int64_t charged_until; /* the agent clears it when it changes the limit */
	int64_t slept_ns;	   /* by all sessions together */
} *budget;

static int64_t charged_ns; /* this process's CPU time that has been charged */

/* Returns the time at which the process may continue. */
static int64_t
charge(int64_t cpu_ns, int64_t millicores)
{
	const int64_t now = monotonic_ns();
	/* Also below one CPU, the burst is that much CPU time. */
	const int64_t earliest = now - (millicores < 1000 ? BURST_NS * 1000 / millicores : BURST_NS);
	int64_t known = __atomic_load_n(&budget->charged_until, __ATOMIC_RELAXED), until;

	do
	{
		until = (known > earliest ? known : earliest) + cpu_ns * 1000 / millicores;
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
	/* In normal processing the session's user is known. */
	return (*pg.MyBackendType == pg_abi.backend || *pg.MyBackendType == pg_abi.background_worker) &&
		   *pg.Mode == pg_abi.normal_processing && !*pg.session_auth_is_superuser &&
		   !*pg.InterruptHoldoffCount && !*pg.CritSectionCount && !*pg.ProcDiePending &&
		   !*pg.QueryCancelPending;
}

static int64_t
current_limit(void)
{
	return __atomic_load_n(&budget->millicores, __ATOMIC_RELAXED);
}

/* Returns early if the limit is no longer `millicores`. */
static void
sleep_until(int64_t until, int64_t millicores)
{
	const uint32_t wait_event = **pg.my_wait_event_info;
	int64_t now = monotonic_ns();

	while (now < until && may_sleep() && current_limit() == millicores)
	{
		const int64_t before = now;
		const struct timespec slice = {.tv_nsec = until - now < POLL_NS ? until - now : POLL_NS};

		**pg.my_wait_event_info = 0; /* it waits for CPU, not for the I/O that was interrupted */
		nanosleep(&slice, NULL);
		now = monotonic_ns();
		__atomic_fetch_add(&budget->slept_ns, (now < until ? now : until) - before,
						   __ATOMIC_RELAXED);
	}
	**pg.my_wait_event_info = wait_event;
}

static void
on_tick(int signal)
{
	const int error = errno;
	const int64_t millicores = current_limit();
	const int64_t before = charged_ns;
	struct timespec at;

	(void) signal;
	clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &at);
	charged_ns = at.tv_sec * 1000 * MS + at.tv_nsec;
	if (millicores > 0)
		sleep_until(charge(charged_ns - before, millicores), millicores);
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

/*
 * Each child of the postmaster calls this, to get a process group that can be signaled. But Linux
 * shares the CPU equally between sessions (autogroup), so a writer with many clients would starve
 * the storage nodes and readers on its machine. In one session it counts once, as in a container.
 */
EXPORT pid_t
setsid(void)
{
	if (!shim_enabled())
		return NEXT(setsid)();
	return setpgid(0, 0) == 0 ? getpid() : -1;
}
