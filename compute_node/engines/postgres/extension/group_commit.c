/*
 * Group commit: under concurrent commits, the agent's walsender sends one message for each group.
 *
 * A group costs six appends and syncs whatever its size, and each message wakes the walsender and
 * the agent. So no WAL is sent while a group is in flight. The next group then fills until four
 * fifths as many commits wait as did before, or until no other transaction could join it.
 *
 * Where the storage nodes are far away, the agent names an interval (shipping/group_commit.py).
 * The next group is then sent that long after the last, although that is still in flight.
 *
 * PostgreSQL's commit_delay is a fixed time and needs fsync = on. WalSndLoop (walsender.c) has no
 * hook, but it reads no WAL while its connection has output pending, and still handles replies and
 * interrupts. So the connection reports pending output, and its flush waits.
 *
 * This only delays WAL, for a bounded time. The agent's replies alone release commits.
 */
#include "extension.h"

#include <dlfcn.h>
#include <poll.h>

#include "access/xlog.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "portability/instr_time.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/wait_event.h"

enum {
	MIN_COMMITS = 2,					   /* with fewer waiting, WAL is sent at once */
	MAX_COMMITS = 64,					   /* larger groups save too little to wait for them */
	FULL_MESSAGE_BYTES = 16 * XLOG_BLCKSZ, /* MAX_SEND_SIZE, walsender.c */
	MAX_IN_FLIGHT_US = 50 * 1000,
	MAX_FILL_US = 10 * 1000,
	MAX_FILL_LATENCIES = 3,
	CHECKS_PER_LATENCY = 4, /* of a filling group; cheaper than a wakeup by each commit */
	SMOOTHING = 8,			/* the number of groups over which the latency is averaged */
};

typedef enum { SENDING, IN_FLIGHT, FILLING } CommitGroupState;

static CommitGroupState group_state = SENDING;
static int64 since_us, deadline_us; /* of the state */
static XLogRecPtr group_end;
static int concurrency;	 /* the most commits that waited while the last group was in flight */
static int64 latency_us; /* from sending a group until it is durable */

static int64_t (*group_interval_us)(void); /* of the shim */

static ClientAuthentication_hook_type group_commit_prev_auth_hook;
static const PQcommMethods *group_commit_next_methods;
static PQcommMethods grouping;

static int64
now_us(void)
{
	instr_time now;

	INSTR_TIME_SET_CURRENT(now);
	return INSTR_TIME_GET_MICROSEC(now);
}

static void
enter(CommitGroupState next, int64 limit_us)
{
	group_state = next;
	since_us = now_us();
	deadline_us = since_us + limit_us;
}

/* The number of commits that wait for WAL that is not durable, up to MAX_COMMITS. */
static int
count_waiting_commits(void)
{
	int count = 0;
	dlist_iter iter;

	LWLockAcquire(SyncRepLock, LW_SHARED);
	for (int mode = 0; mode < NUM_SYNC_REP_WAIT_MODE; mode++)
	{
		dlist_reverse_foreach(iter, &WalSndCtl->SyncRepQueue[mode]) /* ordered by LSN */
		{
			const PGPROC *backend = dlist_container(PGPROC, syncRepLinks, iter.cur);

			if (count == MAX_COMMITS || backend->waitLSN <= MyWalSnd->flush)
				break;
			count++;
		}
	}
	LWLockRelease(SyncRepLock);
	return count;
}

/* Whether a whole message is ready, as in a bulk load. That never waits. */
static bool
has_full_message(void)
{
	return GetFlushRecPtr(NULL) >= group_end + FULL_MESSAGE_BYTES;
}

static bool
is_filled(void)
{
	const int waiting = count_waiting_commits();

	if (waiting >= (4 * concurrency + 2) / 5)
		return true;
	/* As for commit_siblings: this counts transactions that have written and wait for no lock. */
	return waiting > 0 && !MinimumActiveBackends(waiting + 1);
}

/* Advances the state, and returns whether new WAL has to wait. */
static bool
holds_wal(void)
{
	if (group_state == SENDING && MyWalSnd && MyWalSnd->sentPtr != group_end)
	{
		group_end = MyWalSnd->sentPtr;
		concurrency = count_waiting_commits();
		/* Catch-up and shutdown end only while no output is pending. */
		if (concurrency >= MIN_COMMITS && MyWalSnd->state == WALSNDSTATE_STREAMING)
		{
			const int64 interval_us = group_interval_us ? group_interval_us() : 0;

			enter(IN_FLIGHT, interval_us ? Min(interval_us, MAX_IN_FLIGHT_US) : MAX_IN_FLIGHT_US);
		}
	}
	if (group_state == IN_FLIGHT && MyWalSnd->flush >= group_end)
	{
		latency_us += (Min(now_us() - since_us, MAX_FILL_US) - latency_us) / SMOOTHING;
		enter(FILLING, Min(MAX_FILL_LATENCIES * latency_us, MAX_FILL_US));
	}
	if (group_state != SENDING &&
		(now_us() >= deadline_us || has_full_message() || (group_state == FILLING && is_filled())))
		enter(SENDING, 0);
	return group_state != SENDING;
}

/* Waits for a reply of the agent or a signal, but not for the latch, which each commit sets. */
static void
wait_for_reply(int64 timeout_us)
{
	struct pollfd agent = {.fd = MyProcPort->sock, .events = POLLIN};
	const struct timespec timeout = {.tv_nsec = Max(timeout_us, 0) * 1000};

	pgstat_report_wait_start(WAIT_EVENT_WAL_SENDER_MAIN);
	(void) ppoll(&agent, 1, &timeout, NULL);
	pgstat_report_wait_end();
}

static bool
is_send_pending(void)
{
	return group_commit_next_methods->is_send_pending() || holds_wal();
}

static int
flush_if_writable(void)
{
	const int result = group_commit_next_methods->flush_if_writable();
	int64 left_us;

	if (result != 0 || group_commit_next_methods->is_send_pending() || !holds_wal())
		return result;
	left_us = deadline_us - now_us();
	wait_for_reply(group_state == FILLING ? Min(left_us, latency_us / CHECKS_PER_LATENCY)
										  : left_us);
	/* WalSndLoop has reset the latch for WAL that it did not read, and must not sleep on that. */
	SetLatch(MyLatch);
	if (group_state == IN_FLIGHT)
	{
		const int waiting = count_waiting_commits(); /* before the reply releases them */

		concurrency = Max(concurrency, waiting);
	}
	return 0;
}

static void
group_commit_on_authenticated(Port *port, int status)
{
	if (group_commit_prev_auth_hook)
		group_commit_prev_auth_hook(port, status);
	/* Only the agent may open a physical replication connection (replication.c). */
	if (!am_walsender || am_db_walsender || status != STATUS_OK)
		return;
	group_commit_next_methods = PqCommMethods;
	grouping = *group_commit_next_methods;
	grouping.is_send_pending = is_send_pending;
	grouping.flush_if_writable = flush_if_writable;
	PqCommMethods = &grouping;
}

void
init_group_commit(void)
{
	group_interval_us = (int64_t (*)(void)) dlsym(RTLD_DEFAULT, "boreal_group_interval_us");
	group_commit_prev_auth_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = group_commit_on_authenticated;
}
