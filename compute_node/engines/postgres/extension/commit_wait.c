/*
 * A commit waits for the write quorum, whatever happens to its session meanwhile.
 *
 * PostgreSQL ends the wait for a synchronous standby at a cancel request or at SIGTERM
 * (SyncRepWaitForLSN, syncrep.c). The transaction then becomes visible, and after a cancel its
 * client is told that it succeeded. There is no hook between that wait and those effects. So both
 * signals are blocked from just before the commit record until the transaction has ended, which is
 * how a stock server behaves while it waits for its disk. SIGQUIT and the postmaster's death still
 * end the wait, and then no session answers any more (shim/socket_hooks.c).
 *
 * The instance's own disk makes nothing durable. So a commit that PostgreSQL would only flush
 * locally waits for the quorum too: any with synchronous_commit = local, and a two-phase command
 * with any level.
 */
#include "extension.h"

#include <signal.h>

#include "access/xact.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/guc_hooks.h"

static ProcessUtility_hook_type commit_wait_prev_utility_hook;

static bool is_committing;
static sigset_t outer_signals;
static int outer_level;

static void
set_level(int level)
{
	synchronous_commit = level;
	assign_synchronous_commit(level, NULL);
}

/*
 * Autovacuum acknowledges nothing, and a subscription confirms only durable changes to its
 * publisher (shim/decoding.h).
 */
static bool
may_commit_locally(void)
{
	return MyBackendType == B_AUTOVAC_WORKER || IsLogicalWorker();
}

static void
begin_commit(bool is_two_phase)
{
	const bool flushes = is_two_phase || synchronous_commit != SYNCHRONOUS_COMMIT_OFF;
	sigset_t interrupts;

	/* The agent cancels a commit to give it up, as when the quorum is lost. */
	if (!flushes || is_agent_session())
		return;
	sigemptyset(&interrupts);
	sigaddset(&interrupts, SIGINT);
	sigaddset(&interrupts, SIGTERM);
	sigprocmask(SIG_BLOCK, &interrupts, &outer_signals);
	/* Those that arrived since the last check for interrupts are delivered again afterwards. */
	if (QueryCancelPending)
		raise(SIGINT);
	if (ProcDiePending)
		raise(SIGTERM);
	QueryCancelPending = ProcDiePending = false;

	is_committing = true;
	outer_level = synchronous_commit;
	if (synchronous_commit <= SYNCHRONOUS_COMMIT_LOCAL_FLUSH && !may_commit_locally())
		set_level(SYNCHRONOUS_COMMIT_REMOTE_FLUSH);
}

/*
 * A cancel request applies to the rest of the statement, as in a procedure that commits. If the
 * commit ends the statement, the request is dropped: an error would mean a rollback to the client.
 */
static void
end_commit(bool ends_statement)
{
	if (!is_committing)
		return;
	is_committing = false;
	set_level(outer_level);
	sigprocmask(SIG_SETMASK, &outer_signals, NULL); /* the handlers run before this returns */
	if (ends_statement && MyBackendType == B_BACKEND)
		QueryCancelPending = false;
}

static void
commit_wait_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	if (event == XACT_EVENT_PRE_PREPARE ||
		(event == XACT_EVENT_PRE_COMMIT && TransactionIdIsValid(GetTopTransactionIdIfAny())))
		begin_commit(event == XACT_EVENT_PRE_PREPARE);
	else if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE || event == XACT_EVENT_ABORT)
		end_commit(ActivePortal == NULL);
}

/* These commands have no transaction callback. */
static bool
finishes_prepared_transaction(const Node *statement)
{
	const TransactionStmt *command = (const TransactionStmt *) statement;

	return IsA(statement, TransactionStmt) && (command->kind == TRANS_STMT_COMMIT_PREPARED ||
											   command->kind == TRANS_STMT_ROLLBACK_PREPARED);
}

static void
commit_wait_on_command(PlannedStmt *planned, const char *text, bool is_read_only,
					   ProcessUtilityContext context, ParamListInfo parameters,
					   QueryEnvironment *environment, DestReceiver *receiver,
					   QueryCompletion *completion)
{
	const volatile bool finishes = finishes_prepared_transaction(planned->utilityStmt);

	if (finishes)
		begin_commit(true);
	PG_TRY();
	{
		(commit_wait_prev_utility_hook ? commit_wait_prev_utility_hook : standard_ProcessUtility)(
			planned, text, is_read_only, context, parameters, environment, receiver, completion);
	}
	PG_FINALLY();
	{
		if (finishes)
			end_commit(true);
	}
	PG_END_TRY();
}

void
init_commit_wait(void)
{
	commit_wait_prev_utility_hook = ProcessUtility_hook;
	ProcessUtility_hook = commit_wait_on_command;
	RegisterXactCallback(commit_wait_on_transaction, NULL);
}
