/*
 * Publications and logical decoding skip marked relations (unlogged.c), as they do unlogged ones.
 *
 * PostgreSQL itself leaves their rows out of decoding, because of the mark. This file does the
 * rest: their truncations are not decoded, no publication can name or lists them, and a publication
 * of all tables or of a schema does not demand a replica identity of them.
 */
#include "extension.h"

#include "access/table.h"
#include "access/xact.h"
#include "access/xlog_internal.h"
#include "catalog/pg_publication.h"
#include "executor/executor.h"
#include "parser/parsetree.h"
#include "replication/decode.h"
#include "replication/logical.h"
#include "tcop/utility.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"

enum { PUBLISHED_TABLE_COLUMN = 2 }; /* of pg_get_publication_tables() */

/* The marked tables that a statement is about to change. They are open while its executor starts.
 */
static List *targets;

static ProcessUtility_hook_type unlogged_publications_next_utility;
static ExecutorStart_hook_type unlogged_publications_next_start;
static void (*next_decode)(LogicalDecodingContext *, XLogRecordBuffer *);
static ReorderBufferApplyTruncateCB next_apply, next_stream;

/* --- decoding -------------------------------------------------------------------------------- */

static void
pass_logged(ReorderBufferApplyTruncateCB next, ReorderBuffer *buffer, ReorderBufferTXN *transaction,
			int count, Relation tables[], ReorderBufferChange *change)
{
	Relation *logged = palloc(count * sizeof *logged);
	int kept = 0;

	for (int i = 0; i < count; i++)
		if (!is_unlogged(tables[i]->rd_rel))
			logged[kept++] = tables[i];
	if (kept > 0)
		next(buffer, transaction, kept, logged, change);
	pfree(logged);
}

static void
apply_truncate(ReorderBuffer *buffer, ReorderBufferTXN *transaction, int count, Relation tables[],
			   ReorderBufferChange *change)
{
	pass_logged(next_apply, buffer, transaction, count, tables, change);
}

static void
stream_truncate(ReorderBuffer *buffer, ReorderBufferTXN *transaction, int count, Relation tables[],
				ReorderBufferChange *change)
{
	pass_logged(next_stream, buffer, transaction, count, tables, change);
}

/* No hook sees a decoding context, but this function does before any truncation is queued. */
static void
decode_heap(LogicalDecodingContext *context, XLogRecordBuffer *record)
{
	ReorderBuffer *buffer = context->reorder;

	if (buffer->apply_truncate != apply_truncate)
	{
		next_apply = buffer->apply_truncate;
		next_stream = buffer->stream_truncate;
		buffer->apply_truncate = apply_truncate;
		buffer->stream_truncate = stream_truncate;
	}
	next_decode(context, record);
}

/* --- the tables of a publication ------------------------------------------------------------- */

static Datum
is_publishable(PG_FUNCTION_ARGS)
{
	if (is_unlogged_relation(PG_GETARG_OID(0)))
		PG_RETURN_BOOL(false);
	return called_builtin(fcinfo)->original(fcinfo);
}

static Datum
next_published_table(PG_FUNCTION_ARGS)
{
	for (;;)
	{
		const Datum row = called_builtin(fcinfo)->original(fcinfo);
		bool is_null;

		if (((ReturnSetInfo *) fcinfo->resultinfo)->isDone == ExprEndResult ||
			!is_unlogged_relation(DatumGetObjectId(
				GetAttributeByNum(DatumGetHeapTupleHeader(row), PUBLISHED_TABLE_COLUMN, &is_null))))
			return row;
	}
}

static void
check_named_tables(const char *publication)
{
	const Oid id = get_publication_oid(publication, true);
	ListCell *cell;

	foreach(cell, GetPublicationRelations(id, PUBLICATION_PART_ROOT))
		if (is_unlogged_relation(lfirst_oid(cell)))
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("cannot add relation \"%s\" to publication",
								   get_rel_name(lfirst_oid(cell))),
							errdetail("This operation is not supported for unlogged tables.")));
}

static void
unlogged_publications_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
								 ProcessUtilityContext source, ParamListInfo parameters,
								 QueryEnvironment *environment, DestReceiver *receiver,
								 QueryCompletion *completion)
{
	const Node *statement = planned->utilityStmt;
	const char *publication = NULL;

	if (IsA(statement, CreatePublicationStmt))
		publication = ((const CreatePublicationStmt *) statement)->pubname;
	else if (IsA(statement, AlterPublicationStmt))
		publication = ((const AlterPublicationStmt *) statement)->pubname;
	unlogged_publications_next_utility(planned, text, is_read_only, source, parameters, environment,
									   receiver, completion);
	if (!publication)
		return;
	CommandCounterIncrement();
	check_named_tables(publication);
}

/* --- replica identity ------------------------------------------------------------------------ */

/*
 * Caches "no publication has it" for the targets, which CheckCmdReplicaIdentity then reads. An
 * invalidation can drop that at any lock, so this is the relation cache's callback too.
 */
static void
unpublish_targets(Datum argument pg_attribute_unused(), Oid relation pg_attribute_unused())
{
	ListCell *cell;

	foreach(cell, targets)
	{
		Relation table = lfirst(cell);

		if (!table->rd_pubdesc)
			table->rd_pubdesc = MemoryContextAlloc(CacheMemoryContext, sizeof(PublicationDesc));
		memset(table->rd_pubdesc, true, sizeof(PublicationDesc)); /* every column list is valid */
		table->rd_pubdesc->pubactions = (PublicationActions){0};
	}
}

static pg_noinline void
start_with_targets(QueryDesc *query, int flags, List *tables)
{
	List *const outer = targets;

	targets = list_concat_copy(outer, tables);
	PG_TRY();
	{
		unpublish_targets(0, InvalidOid);
		unlogged_publications_next_start(query, flags);
	}
	PG_FINALLY();
	{
		targets = outer;
	}
	PG_END_TRY();
}

static void
unlogged_publications_on_start(QueryDesc *query, int flags)
{
	List *opened = NIL;
	ListCell *cell;

	foreach(cell, query->plannedstmt->resultRelations)
	{
		const Oid table = rt_fetch(lfirst_int(cell), query->plannedstmt->rtable)->relid;

		if (is_unlogged_relation(table))
			opened = lappend(opened, table_open(table, NoLock));
	}
	if (opened == NIL)
		unlogged_publications_next_start(query, flags);
	else
		start_with_targets(query, flags, opened);
	foreach(cell, opened)
		table_close(lfirst(cell), NoLock);
}

void
init_unlogged_publications(void)
{
	next_decode = RmgrTable[RM_HEAP_ID].rm_decode;
	RmgrTable[RM_HEAP_ID].rm_decode = decode_heap;
	wrap_builtin("pg_relation_is_publishable", is_publishable);
	wrap_builtin("pg_get_publication_tables", next_published_table);
	unlogged_publications_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = unlogged_publications_on_utility;
	unlogged_publications_next_start =
		ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = unlogged_publications_on_start;
	CacheRegisterRelcacheCallback(unpublish_targets, 0);
}
