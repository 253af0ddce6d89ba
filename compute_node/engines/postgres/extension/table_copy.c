/*
 * What zero-ETL needs to copy a table. The interface is settings, because a function would have to
 * exist in every database. Only the integration's role can use them.
 *
 *	SET boreal.table_oid = OID	0: all tables
 *	SHOW boreal.descriptions	a JSON array with the table's description, if it is one
 *	SHOW boreal.copy_start		an LSN up to which all commits are visible to a later snapshot
 *
 * The latter is used after LOCK TABLE. For the rest of the transaction the session then ends
 * itself if another one waits for the table, it can query no other table, and COPY sends many rows
 * in each message.
 */
#include "table_description.h"

#include <signal.h>

#include "access/relation.h"
#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_inherits.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "optimizer/planner.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

enum { WATCH_INTERVAL_MS = 20, POLL_US = 500, COPY_BATCH_BYTES = 256 << 10 };

static char *table_setting;

static Oid copied_table; /* until the transaction ends */
static Oid copied_owner;

static planner_hook_type table_copy_next_planner;

static TimeoutId watch_timer;
static Oid *locked; /* sorted; in TopTransactionContext */
static int locked_count;

static const PQcommMethods *table_copy_next_methods;
static PQcommMethods batching;
static StringInfoData rows;

static const char *
show_descriptions(void)
{
	static const DescriptionHooks hooks = {0};
	const Oid table = atooid(table_setting);
	StringInfoData out;
	List *tables;
	ListCell *cell;

	require_integration_role();
	if (OidIsValid(table))
		tables = replicated_as(table) == table ? list_make1_oid(table) : NIL;
	else
		tables = list_tables();
	initStringInfo(&out);
	appendStringInfoChar(&out, '[');
	foreach(cell, tables)
	{
		if (foreach_current_index(cell) > 0)
			appendStringInfoChar(&out, ',');
		describe_table(&out, lfirst_oid(cell), &hooks);
	}
	appendStringInfoChar(&out, ']');
	return out.data;
}

/* --- yielding to DDL ------------------------------------------------------------------------- */

/*
 * DDL that waits for a copy would block all later statements on that table. This runs in a signal
 * handler, so that it works while the client reads nothing. It only reads shared memory that is
 * never unmapped; a torn read costs one interval, or one attempt to copy.
 */
static void
end_if_awaited(void)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const volatile PGPROC *other = &ProcGlobal->allProcs[i];
		const LOCK *lock = other->waitLock;
		Oid relation;

		if (!lock || other->waitLockMode != AccessExclusiveLock ||
			lock->tag.locktag_type != LOCKTAG_RELATION || lock->tag.locktag_field1 != MyDatabaseId)
			continue;
		relation = lock->tag.locktag_field2;
		if (bsearch(&relation, locked, locked_count, sizeof(Oid), oid_cmp))
			kill(MyProcPid, SIGTERM);
	}
}

/* COPY locks the table, its partitions and their indexes. This also notes their common owner. */
static void
watch_locks(Oid table)
{
	List *oids = NIL;
	ListCell *cell;

	copied_table = table;
	copied_owner = UNPRIVILEGED_ROLE;
	foreach(cell, find_all_inheritors(table, NoLock, NULL))
	{
		Relation relation;
		Oid owner;

		if (replicated_as(lfirst_oid(cell)) != table) /* it merely inherits */
			continue;
		relation = relation_open(lfirst_oid(cell), AccessShareLock);
		owner = relation->rd_rel->relowner;
		copied_owner = oids == NIL || owner == copied_owner ? owner : UNPRIVILEGED_ROLE;
		oids = list_concat(lappend_oid(oids, lfirst_oid(cell)), RelationGetIndexList(relation));
		relation_close(relation, NoLock);
	}
	list_sort(oids, list_oid_cmp);
	disable_timeout(watch_timer, false);
	locked = MemoryContextAlloc(TopTransactionContext, list_length(oids) * sizeof(Oid));
	locked_count = list_length(oids);
	foreach(cell, oids)
		locked[foreach_current_index(cell)] = lfirst_oid(cell);
	enable_timeout_every(watch_timer, GetCurrentTimestamp(), WATCH_INTERVAL_MS);
}

static void
on_transaction_end(XactEvent event pg_attribute_unused(), void *unused pg_attribute_unused())
{
	disable_timeout(watch_timer, false);
	copied_table = InvalidOid;
}

/* --- users' functions ------------------------------------------------------------------------ */

/* Renaming a schema takes no lock, so the name may be that of a view by now. */
static void
require_copied_table(const Query *query)
{
	ListCell *cell;

	foreach(cell, query->rtable)
		if (lfirst_node(RangeTblEntry, cell)->relid != copied_table)
			ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("its schema was renamed")));
}

/*
 * The planner calls functions in the table's indexes, statistics and partition keys.
 * They must not get this role's privileges, so they run as the table's owner, as in ANALYZE.
 */
static PlannedStmt *
plan_as_owner(Query *query, const char *text, int options, ParamListInfo parameters)
{
	if (!OidIsValid(copied_table) || InSecurityRestrictedOperation())
		return table_copy_next_planner(query, text, options, parameters);
	require_copied_table(query);
	return plan_as(copied_owner, table_copy_next_planner, query, text, options, parameters);
}

/* --- batches of rows ------------------------------------------------------------------------- */

/* A message for each row would cost the client more than parsing them does. */
static int
table_copy_put_message(char kind, const char *content, size_t size)
{
	const bool is_batched = kind == 'd' && size < COPY_BATCH_BYTES; /* CopyData */

	if (rows.len >= COPY_BATCH_BYTES || (rows.len > 0 && !is_batched))
	{
		const int length = rows.len;

		rows.len = 0;
		if (table_copy_next_methods->putmessage('d', rows.data, length) != 0)
			return EOF;
	}
	if (!is_batched)
		return table_copy_next_methods->putmessage(kind, content, size);
	appendBinaryStringInfoNT(&rows, content, (int) size);
	return 0;
}

static void
prepare_session(void)
{
	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

	initStringInfo(&rows);
	MemoryContextSwitchTo(outer);
	watch_timer = RegisterTimeout(USER_TIMEOUT, end_if_awaited);
	RegisterXactCallback(on_transaction_end, NULL);
	table_copy_next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = plan_as_owner;
	table_copy_next_methods = PqCommMethods;
	batching = *table_copy_next_methods;
	batching.putmessage = table_copy_put_message;
	PqCommMethods = &batching;
}

/* --- the start of a copy --------------------------------------------------------------------- */

static void
pause_briefly(void)
{
	CHECK_FOR_INTERRUPTS();
	pg_usleep(POLL_US);
}

/*
 * A commit is in the WAL before it is visible. From before its record until pg_xact has it, it
 * delays checkpoints (RecordTransactionCommit). Then it counts as running while it waits for
 * storage. Transactions that are merely open are not waited for.
 */
static void
wait_for_logged_commits(void)
{
	int count;
	VirtualTransactionId *committing = GetVirtualXIDsDelayingChkpt(&count, DELAY_CHKPT_START);
	RunningTransactions running;

	while (count > 0 && HaveVirtualXIDsDelayingChkpt(committing, count, DELAY_CHKPT_START))
		pause_briefly();
	running = GetRunningTransactionData();
	LWLockRelease(ProcArrayLock);
	LWLockRelease(XidGenLock);
	for (int i = 0; i < running->xcnt; i++)
		while (TransactionIdDidCommit(running->xids[i]) &&
			   TransactionIdIsInProgress(running->xids[i]))
			pause_briefly();
}

static const char *
show_copy_start(void)
{
	XLogRecPtr start;

	require_integration_role();
	if (RecoveryInProgress())
		elog(ERROR, "tables are copied from the writer only");
	if (InSecurityRestrictedOperation())
		elog(ERROR, "a function cannot start a copy");
	if (!table_copy_next_methods)
		prepare_session();
	watch_locks(atooid(table_setting));
	start = GetXLogInsertRecPtr();
	wait_for_logged_commits();
	return psprintf("%X/%X", LSN_FORMAT_ARGS(start));
}

void
init_table_copy(void)
{
	static char *unused[2];

	DefineCustomStringVariable("boreal.table_oid", "The table that zero-ETL copies.", NULL,
							   &table_setting, "0", PGC_USERSET, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
	DefineCustomStringVariable("boreal.descriptions", "Describes tables for zero-ETL.", NULL,
							   &unused[0], "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL,
							   show_descriptions);
	DefineCustomStringVariable("boreal.copy_start", "Starts a copy for zero-ETL.", NULL, &unused[1],
							   "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, show_copy_start);
}
