/*
 * boreal.database_latency: the time that clients' statements and commits took in each database, for
 * aurora_stat_dml_activity() and aurora_stat_get_db_commit_latency().
 *
 * A statement counts if pg_stat_statements has timed it, so no clock is read for it here. The value
 * is a JSON object: an array of the counters for each database's OID, and "is_full".
 */
#include "extension.h"

#include <sys/mman.h>

#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "utils/guc.h"

enum { MAX_DATABASES = 1024 };

/* For a statement, the number of executions; the next counter has their nanoseconds. */
typedef enum {
	SELECTS = 0,
	INSERTS = 2,
	UPDATES = 4,
	DELETES = 6,
	COMMIT_NS = 8,
	COUNTERS
} Counter;

typedef struct Entry
{
	pg_atomic_uint32 database; /* InvalidOid until a backend claims the entry, for good */
	pg_atomic_uint64 counters[COUNTERS];
} Entry;

static Entry *entries; /* shared; they last as long as the postmaster */
static ExecutorEnd_hook_type next_end;

/* NULL if all entries belong to other databases. */
static Entry *
claim_entry(void)
{
	for (int i = 0; i < MAX_DATABASES; i++)
	{
		Oid owner = InvalidOid;

		if (pg_atomic_compare_exchange_u32(&entries[i].database, &owner, MyDatabaseId) ||
			owner == MyDatabaseId)
			return &entries[i];
	}
	return NULL;
}

static void
add(int counter, uint64 amount)
{
	static Entry *own;
	static bool has_searched;

	if (!has_searched)
		own = claim_entry();
	has_searched = true;
	if (own)
		pg_atomic_fetch_add_u64(&own->counters[counter], amount);
}

static bool
is_client(void)
{
	return MyProcPort && OidIsValid(MyDatabaseId) && !GetSessionUserIsSuperuser();
}

static void
count_statement(Counter counter, Instrumentation *time)
{
	InstrEndLoop(time);
	add(counter, 1);
	add(counter + 1, (uint64) (time->total * NS_PER_S));
}

/* A statement that fails does not get here. */
static void
on_executor_end(QueryDesc *query)
{
	if (query->totaltime && !(query->estate->es_top_eflags & EXEC_FLAG_EXPLAIN_ONLY) && is_client())
	{
		if (query->operation == CMD_SELECT)
			count_statement(SELECTS, query->totaltime);
		else if (query->operation == CMD_INSERT)
			count_statement(INSERTS, query->totaltime);
		else if (query->operation == CMD_UPDATE)
			count_statement(UPDATES, query->totaltime);
		else if (query->operation == CMD_DELETE)
			count_statement(DELETES, query->totaltime);
	}
	next_end(query);
}

/* The wait for the write quorum lies between the two events. */
static void
database_latency_on_transaction(XactEvent event, pg_attribute_unused() void *unused)
{
	static instr_time began;
	instr_time took;

	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()) || !is_client())
		return;
	if (event == XACT_EVENT_PRE_COMMIT)
		INSTR_TIME_SET_CURRENT(began);
	else if (event == XACT_EVENT_COMMIT && !INSTR_TIME_IS_ZERO(began))
	{
		INSTR_TIME_SET_CURRENT(took);
		INSTR_TIME_SUBTRACT(took, began);
		INSTR_TIME_SET_ZERO(began);
		add(COMMIT_NS, INSTR_TIME_GET_NANOSEC(took));
	}
}

static const char *
show_entries(void)
{
	StringInfoData json;
	int i = 0;

	initStringInfo(&json);
	appendStringInfoChar(&json, '{');
	for (; i < MAX_DATABASES && OidIsValid(pg_atomic_read_u32(&entries[i].database)); i++)
	{
		appendStringInfo(&json, "\"%u\": ", pg_atomic_read_u32(&entries[i].database));
		for (int counter = 0; counter < COUNTERS; counter++)
			appendStringInfo(&json, "%c" UINT64_FORMAT, counter ? ',' : '[',
							 pg_atomic_read_u64(&entries[i].counters[counter]));
		appendStringInfoString(&json, "], ");
	}
	appendStringInfo(&json, "\"is_full\": %s}", i == MAX_DATABASES ? "true" : "false");
	return json.data;
}

void
init_database_latency(void)
{
	static char *unused;

	entries = mmap(NULL, MAX_DATABASES * sizeof *entries, PROT_READ | PROT_WRITE,
				   MAP_SHARED | MAP_ANONYMOUS, -1, 0); /* zeroed */
	if (entries == MAP_FAILED)
		elog(FATAL, "could not map the databases' latencies: %m");
	DefineCustomStringVariable("boreal.database_latency", "Shows the databases' latencies.", NULL,
							   &unused, "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL,
							   show_entries);
	next_end = ExecutorEnd_hook ? ExecutorEnd_hook : standard_ExecutorEnd;
	ExecutorEnd_hook = on_executor_end;
	RegisterXactCallback(database_latency_on_transaction, NULL);
}
