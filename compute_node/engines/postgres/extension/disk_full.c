/*
 * Refuses clients' writes while the storage nodes' disks are full, except those that make room.
 * The agent decides that (compute_node/shipping/disk_full.py).
 *
 * One statement can write more than a disk holds, so a timer also watches those that run.
 */
#include "extension.h"

#include <dlfcn.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "commands/defrem.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "storage/latch.h"
#include "tcop/utility.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

enum { CHECK_MS = 50, MAX_PAUSES = 20 };

typedef enum { OTHER, WRITE, DROP } StatementKind;

static ExecutorRun_hook_type next_run;
static ProcessUtility_hook_type disk_full_next_utility;
static bool (*is_disk_full)(void);
static const char *(*disk_full_remedy)(void);
static bool (*wal_outruns_disk)(uint64 end);

static StatementKind running; /* the outermost write or drop; it decides for those within it */
static TimeoutId timer = MAX_TIMEOUTS;
static volatile sig_atomic_t canceled;

static void
refuse_write(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_DISK_FULL), errmsg("cannot write: the storage nodes' disks are full"),
			 errhint("%s.", disk_full_remedy())));
}

/*
 * In a signal handler, which holds off interrupts once. So does a commit, and an LWLock.
 *
 * The timer is due again after a pause. Pauses in a row are bounded: a spinlock may be held.
 */
static void
check_running_write(void)
{
	static unsigned pauses;

	if (InterruptHoldoffCount > 1 || CritSectionCount > 0)
		return;
	if (is_disk_full())
		canceled = QueryCancelPending = InterruptPending = true;
	else if (!InterruptPending && wal_outruns_disk(XactLastRecEnd) && ++pauses % MAX_PAUSES != 0)
		pg_usleep(CHECK_MS * 1000L);
}

/* Whether the statement is watched, and so needs `end_statement`. */
static bool
begin_statement(StatementKind kind)
{
	if (kind == OTHER || running != OTHER || !MyProcPort || is_agent_session())
		return false;
	if (kind == WRITE && is_disk_full())
		refuse_write();
	canceled = false;
	if (kind == WRITE)
	{
		if (timer == MAX_TIMEOUTS)
			timer = RegisterTimeout(USER_TIMEOUT, check_running_write);
		enable_timeout_every(timer, TimestampTzPlusMilliseconds(GetCurrentTimestamp(), CHECK_MS),
							 CHECK_MS);
	}
	running = kind;
	return true;
}

static void
end_statement(void)
{
	if (running == WRITE)
		disable_timeout(timer, false);
	running = OTHER;
	if (canceled)
		QueryCancelPending = false; /* it must not reach the commit's wait for the quorum */
}

/* In PG_CATCH. */
static void
fail_statement(void)
{
	end_statement();
	if (!canceled || geterrcode() != ERRCODE_QUERY_CANCELED)
		PG_RE_THROW();
	MemoryContextSwitchTo(TopMemoryContext);
	FlushErrorState();
	refuse_write();
}

static void
on_run(RUN_PARAMETERS)
{
	const bool writes = query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE;

	if (!begin_statement(writes ? WRITE : OTHER))
	{
		next_run(RUN_ARGUMENTS);
		return;
	}
	PG_TRY();
	{
		next_run(RUN_ARGUMENTS);
	}
	PG_CATCH();
	{
		fail_statement();
	}
	PG_END_TRY();
	end_statement();
}

static bool
is_vacuum_full(const VacuumStmt *vacuum)
{
	ListCell *cell;

	foreach(cell, vacuum->options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "full") == 0)
			return defGetBoolean(lfirst_node(DefElem, cell));
	return false;
}

static StatementKind
kind_of(Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_DropStmt:
		case T_DropdbStmt:
		case T_DropOwnedStmt:
		case T_TruncateStmt:
			return DROP;
		case T_ReindexStmt:
			return WRITE;
		case T_VacuumStmt:
			return is_vacuum_full((VacuumStmt *) statement) ? WRITE : OTHER;
		case T_PrepareStmt:
		case T_AlterSubscriptionStmt:
		case T_DropSubscriptionStmt:
			return OTHER;
		default:
			return GetCommandLogLevel(statement) <= LOGSTMT_MOD ? WRITE : OTHER;
	}
}

static void
disk_full_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
					 ProcessUtilityContext source, ParamListInfo parameters,
					 QueryEnvironment *environment, DestReceiver *receiver,
					 QueryCompletion *completion)
{

	if (source == PROCESS_UTILITY_SUBCOMMAND || !begin_statement(kind_of(planned->utilityStmt)))
	{
		disk_full_next_utility(planned, text, is_read_only, source, parameters, environment,
							   receiver, completion);
		return;
	}
	PG_TRY();
	{
		disk_full_next_utility(planned, text, is_read_only, source, parameters, environment,
							   receiver, completion);
	}
	PG_CATCH();
	{
		fail_statement();
	}
	PG_END_TRY();
	end_statement();
}

/* A subscription runs no statements. It waits, because an error may disable it. */
static void
disk_full_on_transaction(XactEvent event, void *unused)
{
	(void) unused;
	while (event == XACT_EVENT_PRE_COMMIT && IsLogicalWorker() && is_disk_full() &&
		   XactLastRecEnd != 0 && INTERRUPTS_CAN_BE_PROCESSED())
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, CHECK_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

void
init_disk_full(void)
{
	is_disk_full = (bool (*)(void)) dlsym(RTLD_DEFAULT, "boreal_disk_full");
	disk_full_remedy = (const char *(*)(void) ) dlsym(RTLD_DEFAULT, "boreal_disk_full_remedy");
	wal_outruns_disk = (bool (*)(uint64)) dlsym(RTLD_DEFAULT, "boreal_wal_outruns_disk");
	if (!is_disk_full)
		return;
	next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
	ExecutorRun_hook = on_run;
	disk_full_next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = disk_full_on_utility;
	RegisterXactCallback(disk_full_on_transaction, NULL);
}
