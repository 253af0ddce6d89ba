/*
 * What ends a wait for the agent, besides its answer.
 *
 * There is no limit of time. The agent answers once storage has the page, or has given it up; if it
 * is late, so is the machine, and an error would only end a query, or with the process that replays
 * the log the whole instance. So a process waits until
 *
 *  - the agent is gone: the connection ends, or cannot be made;
 *  - the postmaster is gone;
 *  - PostgreSQL wants to end the query or the session: a cancellation, a time limit of its own,
 *    pg_terminate_backend(), a shutdown.
 *
 * PostgreSQL does not interrupt a read, and its functions that look for interrupts may close the
 * very file that is being read (PROCSIGNAL_BARRIER_SMGRRELEASE). They are called only when that is
 * not due and they are to end something.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <signal.h>

#include "shim.h"

enum { LOOK_EVERY_MS = 500 };	/* a signal may come just before poll() */
enum { B_BACKEND = 4, B_BG_WORKER = 5, B_STARTUP = 10 };	/* BackendType of version 16 (miscadmin.h) */
enum { NORMAL_PROCESSING = 2 };	/* ProcessingMode: it is known by then whose session it is */

/* PostgreSQL's own (miscadmin.h, postmaster/postmaster.h, postmaster/startup.h). */
static const volatile sig_atomic_t *die_pending, *cancel_pending, *barrier_pending;
static const volatile uint32_t *holdoff, *cancel_holdoff, *critical;
static const int *backend_type, *postmaster_alive;
static const bool *is_superuser;
static const int *mode;
static void (*process_interrupts)(void);
static void (*process_startup_interrupts)(void);

bool
find_interrupts(void)
{
	die_pending = dlsym(RTLD_DEFAULT, "ProcDiePending");
	cancel_pending = dlsym(RTLD_DEFAULT, "QueryCancelPending");
	barrier_pending = dlsym(RTLD_DEFAULT, "ProcSignalBarrierPending");
	holdoff = dlsym(RTLD_DEFAULT, "InterruptHoldoffCount");
	cancel_holdoff = dlsym(RTLD_DEFAULT, "QueryCancelHoldoffCount");
	critical = dlsym(RTLD_DEFAULT, "CritSectionCount");
	backend_type = dlsym(RTLD_DEFAULT, "MyBackendType");
	is_superuser = dlsym(RTLD_DEFAULT, "session_auth_is_superuser");
	mode = dlsym(RTLD_DEFAULT, "Mode");
	postmaster_alive = dlsym(RTLD_DEFAULT, "postmaster_alive_fds");
	process_interrupts = (void (*)(void)) dlsym(RTLD_DEFAULT, "ProcessInterrupts");
	process_startup_interrupts =
		(void (*)(void)) dlsym(RTLD_DEFAULT, "HandleStartupProcInterrupts");
	return die_pending && cancel_pending && barrier_pending && holdoff && cancel_holdoff
		&& critical && backend_type && postmaster_alive && process_interrupts
		&& process_startup_interrupts;
}

bool
replays_log(void)
{
	return *backend_type == B_STARTUP;
}

bool
is_unwanted(void)
{
	if (*critical)
		return false;			/* an error here would end the whole instance */
	if (replays_log()) {
		if (!*barrier_pending)
			process_startup_interrupts();	/* a shutdown ends the process there */
		return false;
	}
	return *die_pending || (*cancel_pending && !*cancel_holdoff);
}

bool
may_be_held_up(void)
{
	return (*backend_type == B_BACKEND || *backend_type == B_BG_WORKER)
		&& mode && *mode == NORMAL_PROCESSING && is_superuser && !*is_superuser
		&& !*holdoff && !*critical && !*die_pending && !*cancel_pending;
}

bool
goes_on_after_interrupts(void)
{
	if (*holdoff || *barrier_pending)
		return false;			/* an error of the read ends it as well, if less politely */
	process_interrupts();
	return true;
}

bool
wait_for_agent(int agent, bool may_end)
{
	struct pollfd ends[] = {
		{.fd = agent, .events = POLLIN},
		{.fd = postmaster_alive[0], .events = POLLIN},	/* ends with the postmaster */
	};

	for (;;) {
		const int ready = poll(ends, 2, LOOK_EVERY_MS);

		if (ready < 0 && errno != EINTR)
			return false;
		if (ready > 0 && ends[0].revents)
			return true;
		if (ready > 0) {
			errno = EOWNERDEAD;
			return false;
		}
		if (may_end && is_unwanted()) {
			errno = ECANCELED;
			return false;
		}
	}
}
