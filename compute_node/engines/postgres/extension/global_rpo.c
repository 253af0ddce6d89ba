/*
 * rds.global_db_rpo: a commit waits while no secondary region is recent enough.
 *
 * The agent decides that (compute_node/shipping/commit_gate.py), and the setting is here only to be
 * shown. The wait comes before the commit record, so a cancel or a disconnect rolls back.
 */
#include "extension.h"

#include <dlfcn.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "utils/guc.h"
#include "utils/wait_event.h"

enum { POLL_MS = 10, WARN_AFTER_POLLS = 100 };

static int rpo_s;
static bool (*commits_wait)(void);

/* An exiting backend drops its temporary tables. */
static bool
is_exempt(void)
{
	return is_agent_session() || MyBackendType == B_AUTOVAC_WORKER || proc_exit_inprogress ||
		   !INTERRUPTS_CAN_BE_PROCESSED();
}

void
wait_for_rpo(void)
{
	if (!commits_wait || !commits_wait() || is_exempt())
		return;
	for (int64 polls = 0; commits_wait(); polls++)
	{
		if (polls == WARN_AFTER_POLLS)
			ereport(
				WARNING,
				(errmsg("the commit waits for a secondary region"),
				 errdetail("No secondary is known to be within rds.global_db_rpo (%d s).", rpo_s),
				 errhint("It goes on when one catches up, or if the setting is -1.")));
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

/* These are the commits that wait for a synchronous standby (RecordTransactionCommit, xact.c). */
static void
global_rpo_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	if (event == XACT_EVENT_PRE_PREPARE || (event == XACT_EVENT_PRE_COMMIT && XactLastRecEnd != 0 &&
											TransactionIdIsValid(GetTopTransactionIdIfAny())))
		wait_for_rpo();
}

void
init_global_rpo(void)
{
	DefineCustomIntVariable(
		"rds.global_db_rpo", "Blocks commits while every secondary region lags by more seconds.",
		"-1 turns this off.", &rpo_s, -1, -1, PG_INT32_MAX, PGC_SIGHUP, 0, NULL, NULL, NULL);
	commits_wait = (bool (*)(void)) dlsym(RTLD_DEFAULT, "boreal_commits_wait");
	RegisterXactCallback(global_rpo_on_transaction, NULL);
}
