/*
 * boreal.reader_only: a session that stays read-only when its instance is promoted.
 *
 * RDS Proxy gives it in the startup packets of its READ_ONLY endpoints. A standby's sessions
 * survive its promotion, and could write before the proxy has heard of that.
 */
#include "extension.h"

#include "access/xact.h"
#include "executor/executor.h"
#include "tcop/utility.h"
#include "utils/guc.h"

static bool reader_only;

static ExecutorStart_hook_type reader_only_next_start;
static ProcessUtility_hook_type reader_only_next_utility;

/* Set before each statement, because SET TRANSACTION READ WRITE works after the promotion. */
static void
reader_only_on_start(QueryDesc *query, int flags)
{
	XactReadOnly |= reader_only;
	reader_only_next_start(query, flags);
}

static void
reader_only_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
					   ProcessUtilityContext source, ParamListInfo parameters,
					   QueryEnvironment *environment, DestReceiver *receiver,
					   QueryCompletion *completion)
{
	XactReadOnly |= reader_only;
	reader_only_next_utility(planned, text, is_read_only, source, parameters, environment, receiver,
							 completion);
}

/* For writes without a statement, such as the fast-path calls of large objects. */
static void
reader_only_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	if (reader_only && (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE) &&
		TransactionIdIsValid(GetTopTransactionIdIfAny()))
		ereport(ERROR, (errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
						errmsg("cannot write through a read-only endpoint")));
}

void
init_reader_only(void)
{
	DefineCustomBoolVariable("boreal.reader_only", "Keeps the session read-only after a promotion.",
							 NULL, &reader_only, false, PGC_BACKEND,
							 GUC_NO_SHOW_ALL | GUC_DISALLOW_IN_FILE, NULL, NULL, NULL);
	reader_only_next_start = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = reader_only_on_start;
	reader_only_next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = reader_only_on_utility;
	RegisterXactCallback(reader_only_on_transaction, NULL);
}
