/*
 * Tells the agent while a commit with synchronous_commit = remote_apply is in progress.
 *
 * The agent then sends WAL to the readers without batching it, and has them report at once
 * (compute_node/engines/live_wal/publisher.py). Only the commit's latency depends on this.
 */
#include "extension.h"

#include <dlfcn.h>

#include "access/xact.h"

static void (*count)(int change);
static bool is_counted;

void
announce_remote_apply(void)
{
	if (count && !is_counted && synchronous_commit >= SYNCHRONOUS_COMMIT_REMOTE_APPLY)
	{
		is_counted = true;
		count(1);
	}
}

/* The wait for the readers lies between these events (CommitTransaction, xact.c). */
static void
remote_apply_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	if (event == XACT_EVENT_PRE_COMMIT && TransactionIdIsValid(GetTopTransactionIdIfAny()))
		announce_remote_apply();
	else if (is_counted && (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT))
	{
		is_counted = false;
		count(-1);
	}
}

void
init_remote_apply(void)
{
	count = (void (*)(int)) dlsym(RTLD_DEFAULT, "boreal_count_remote_apply");
	RegisterXactCallback(remote_apply_on_transaction, NULL);
}
