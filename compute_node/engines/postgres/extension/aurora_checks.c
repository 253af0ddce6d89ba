/*
 * Detects the commands, logins and function calls that Aurora refuses (like_aurora.c).
 *
 * A function must fail when it is called, not when it is planned: monitors guard their calls by
 * CASE WHEN pg_is_in_recovery(). So the functions get wrappers (builtin_wrappers.c).
 */
#include "extension.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "commands/defrem.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "nodes/execnodes.h"
#include "replication/walsender.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "tcop/utility.h"
#include "utils/builtins.h"

#define STORAGE_SLOT "boreal"

static ProcessUtility_hook_type aurora_checks_next_utility;

/* --- built-in functions ---------------------------------------------------------------------- */

static Datum
call_checked(PG_FUNCTION_ARGS)
{
	const WrappedBuiltin *function = called_builtin(fcinfo);
	const char *name = function->entry->funcName;

	refuse_like_aurora("wal-function", name);
	refuse_like_aurora("wal-receiver", name);
	/* On a reader, PostgreSQL itself refuses the functions for WAL positions. */
	refuse_like_aurora(RecoveryInProgress() ? "decoding-on-reader" : "wal-position", name);
	refuse_like_aurora("logical-decoding", name);
	return function->original(fcinfo);
}

/* Whether Aurora lacks the row that has this value in its first column. */
static bool
is_hidden(const char *function, Datum key)
{
	if (strcmp(function, "pg_stat_get_wal_senders") == 0)
	{
		const PGPROC *sender = BackendPidGetProc(DatumGetInt32(key));

		return sender && !OidIsValid(sender->databaseId); /* physical, so the agent's */
	}
	if (strcmp(function, "pg_get_replication_slots") == 0)
		return strcmp(NameStr(*DatumGetName(key)), STORAGE_SLOT) == 0;
	return like_aurora && aurora_refuses("extension", NameStr(*DatumGetName(key)));
}

/* Calls a function that materializes its rows, and leaves out those that Aurora lacks. */
static Datum
call_filtered(PG_FUNCTION_ARGS)
{
	const WrappedBuiltin *function = called_builtin(fcinfo);
	const Datum result = function->original(fcinfo);
	ReturnSetInfo *rows = (ReturnSetInfo *) fcinfo->resultinfo;
	Tuplestorestate *shown;
	TupleTableSlot *row;
	MemoryContext outer;
	bool is_null;

	if (is_session_of_boreal())
		return result;
	outer = MemoryContextSwitchTo(rows->econtext->ecxt_per_query_memory);
	shown = tuplestore_begin_heap(rows->allowedModes & SFRM_Materialize_Random, false, work_mem);
	MemoryContextSwitchTo(outer);
	row = MakeSingleTupleTableSlot(rows->setDesc, &TTSOpsMinimalTuple);
	while (tuplestore_gettupleslot(rows->setResult, true, false, row))
		if (!is_hidden(function->entry->funcName, slot_getattr(row, 1, &is_null)))
			tuplestore_puttupleslot(shown, row);
	ExecDropSingleTupleTableSlot(row);
	tuplestore_end(rows->setResult);
	rows->setResult = shown;
	return result;
}

static void
wrap_functions(void)
{
	static const char *const rules[] = {"wal-function", "wal-receiver", "wal-position",
										"logical-decoding", "decoding-on-reader"};
	ListCell *cell;

	for (size_t i = 0; i < lengthof(rules); i++)
		foreach(cell, objects_of_rule(rules[i]))
			wrap_builtin(lfirst(cell), call_checked);
	wrap_builtin("pg_stat_get_wal_senders", call_filtered);
	wrap_builtin("pg_get_replication_slots", call_filtered);
	wrap_builtin("pg_available_extensions", call_filtered);
	wrap_builtin("pg_available_extension_versions", call_filtered);
}

/* --- commands and logins --------------------------------------------------------------------- */

static DefElem *
replication_option(const List *options)
{
	ListCell *cell;

	foreach(cell, options)
		if (strcmp(((DefElem *) lfirst(cell))->defname, "isreplication") == 0)
			return lfirst(cell);
	return NULL;
}

static void
check_command(const Node *statement)
{
	if (IsA(statement, CreateRoleStmt))
	{
		DefElem *option = replication_option(((const CreateRoleStmt *) statement)->options);

		if (option && defGetBoolean(option))
			refuse_like_aurora("replication-role", "create");
	}
	else if (IsA(statement, AlterRoleStmt))
	{
		if (replication_option(((const AlterRoleStmt *) statement)->options))
			refuse_like_aurora("replication-role", "alter");
	}
	else if (IsA(statement, CreateExtensionStmt))
		refuse_like_aurora("extension", ((const CreateExtensionStmt *) statement)->extname);
}

static void
aurora_checks_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
						 ProcessUtilityContext source, ParamListInfo parameters,
						 QueryEnvironment *environment, DestReceiver *receiver,
						 QueryCompletion *completion)
{
	check_command(planned->utilityStmt);
	aurora_checks_next_utility(planned, text, is_read_only, source, parameters, environment,
							   receiver, completion);
}

/*
 * Replication commands have no hook, so a replication connection is checked at its login: at its
 * first commit, which ends InitPostgres.
 */
static void
aurora_checks_on_transaction(XactEvent event, void *unused)
{
	static bool has_logged_in;

	(void) unused;
	if (event == XACT_EVENT_PRE_PREPARE)
		refuse_like_aurora("prepared-transaction", NULL);
	if (event != XACT_EVENT_PRE_COMMIT || !am_db_walsender || has_logged_in)
		return;
	has_logged_in = true;
	if (RecoveryInProgress())
		refuse_like_aurora("decoding-on-reader", NULL);
}

void
init_aurora_checks(void)
{
	wrap_functions();
	aurora_checks_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = aurora_checks_on_utility;
	RegisterXactCallback(aurora_checks_on_transaction, NULL);
}
