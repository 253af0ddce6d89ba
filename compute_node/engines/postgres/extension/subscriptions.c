/*
 * After a promotion, subscriptions start only when the agent allows it.
 *
 * PostgreSQL starts the logical replication launcher as soon as recovery ends, before any SQL could
 * disable a clone's inherited subscriptions (server/subscriptions.py). The launcher starts every
 * apply worker, and these start the tablesync workers. It has no hook, but it commits a transaction
 * in InitPostgres before it first reads pg_subscription, so it waits there.
 */
#include "extension.h"

#include <unistd.h>

#include "access/xact.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "storage/latch.h"
#include "utils/wait_event.h"

#define HOLD_FILE "boreal/hold_subscriptions" /* in the data directory */

enum { WORKER_POLL_MS = 20 };

static void
subscriptions_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	if (event != XACT_EVENT_PRE_COMMIT || !MyBgworkerEntry ||
		strcmp(MyBgworkerEntry->bgw_function_name, "ApplyLauncherMain") != 0)
		return;
	while (access(HOLD_FILE, F_OK) == 0)
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, WORKER_POLL_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

void
init_subscriptions(void)
{
	RegisterXactCallback(subscriptions_on_transaction, NULL);
}
