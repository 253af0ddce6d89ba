/*
 * Logical decoding skips marked relations (unlogged.c), unless Aurora's parameter
 * rds.logically_replicate_unlogged_tables includes them.
 *
 * PostgreSQL itself leaves their rows out, because the mark makes them look like the transient
 * tables of a rewrite. So without the parameter only their truncations must be removed. With it,
 * decoding includes the rows of rewrites, and those of real rewrites are removed here.
 */
#include "extension.h"

#include "access/relation.h"
#include "access/xact.h"
#include "access/xlog_internal.h"
#include "catalog/namespace.h"
#include "replication/decode.h"
#include "replication/logical.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

bool replicates_unlogged;

static ProcessUtility_hook_type unlogged_decoding_next_utility;
static void (*next_decode_heap)(LogicalDecodingContext *, XLogRecordBuffer *);
static void (*next_decode_heap2)(LogicalDecodingContext *, XLogRecordBuffer *);
static ReorderBufferApplyChangeCB next_apply_change, next_stream_change;
static ReorderBufferApplyTruncateCB next_apply_truncate, next_stream_truncate;

/* --- the callbacks of a reorder buffer ------------------------------------------------------- */

static bool
is_decoded(const ReorderBuffer *buffer, Relation table)
{
	const LogicalDecodingContext *context = buffer->private_data;

	if (is_unlogged(table->rd_rel))
		return replicates_unlogged;
	return !OidIsValid(table->rd_rel->relrewrite) || context->options.receive_rewrites;
}

static void
apply_change(ReorderBuffer *buffer, ReorderBufferTXN *transaction, Relation table,
			 ReorderBufferChange *change)
{
	if (is_decoded(buffer, table))
		next_apply_change(buffer, transaction, table, change);
}

static void
stream_change(ReorderBuffer *buffer, ReorderBufferTXN *transaction, Relation table,
			  ReorderBufferChange *change)
{
	if (is_decoded(buffer, table))
		next_stream_change(buffer, transaction, table, change);
}

static void
pass_truncate(ReorderBufferApplyTruncateCB next, ReorderBuffer *buffer,
			  ReorderBufferTXN *transaction, int count, Relation tables[],
			  ReorderBufferChange *change)
{
	Relation *decoded = palloc(count * sizeof *decoded);
	int kept = 0;

	for (int i = 0; i < count; i++)
		if (is_decoded(buffer, tables[i]))
			decoded[kept++] = tables[i];
	if (kept > 0)
		next(buffer, transaction, kept, decoded, change);
	pfree(decoded);
}

static void
apply_truncate(ReorderBuffer *buffer, ReorderBufferTXN *transaction, int count, Relation tables[],
			   ReorderBufferChange *change)
{
	pass_truncate(next_apply_truncate, buffer, transaction, count, tables, change);
}

static void
stream_truncate(ReorderBuffer *buffer, ReorderBufferTXN *transaction, int count, Relation tables[],
				ReorderBufferChange *change)
{
	pass_truncate(next_stream_truncate, buffer, transaction, count, tables, change);
}

static void
wrap_callbacks(ReorderBuffer *buffer)
{
	if (buffer->apply_change == apply_change)
		return;
	next_apply_change = buffer->apply_change;
	next_stream_change = buffer->stream_change;
	next_apply_truncate = buffer->apply_truncate;
	next_stream_truncate = buffer->stream_truncate;
	buffer->apply_change = apply_change;
	buffer->stream_change = stream_change;
	buffer->apply_truncate = apply_truncate;
	buffer->stream_truncate = stream_truncate;
	buffer->output_rewrites |= replicates_unlogged;
}

/* No hook sees a decoding context, but one of these two does before any change is queued. */
static void
decode_heap(LogicalDecodingContext *context, XLogRecordBuffer *record)
{
	wrap_callbacks(context->reorder);
	next_decode_heap(context, record);
}

static void
decode_heap2(LogicalDecodingContext *context, XLogRecordBuffer *record)
{
	wrap_callbacks(context->reorder);
	next_decode_heap2(context, record);
}

/* --- CREATE UNLOGGED TABLE AS ---------------------------------------------------------------- */

/* The name of the unlogged table that the statement creates and fills; NULL if there is none. */
static RangeVar *
filled_table(Node *statement)
{
	const CreateTableAsStmt *create;

	if (IsA(statement, ExplainStmt))
		statement = castNode(Query, ((ExplainStmt *) statement)->query)->utilityStmt;
	if (!statement || !IsA(statement, CreateTableAsStmt))
		return NULL;
	create = (const CreateTableAsStmt *) statement;
	return create->into->rel->relpersistence == RELPERSISTENCE_UNLOGGED ? create->into->rel : NULL;
}

/* With IF NOT EXISTS, the name may be that of a table that another session has just created. */
static void
mark_if_new(Oid id)
{
	Relation table = try_relation_open(id, AccessShareLock);
	const bool is_new = table && table->rd_createSubid != InvalidSubTransactionId;

	if (table)
		relation_close(table, AccessShareLock);
	if (is_new)
		mark_unlogged(id, true);
}

/* Its rows would not be in the WAL as rows, so the table is logged until the statement ends. */
static void
unlogged_decoding_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
							 ProcessUtilityContext source, ParamListInfo parameters,
							 QueryEnvironment *environment, DestReceiver *receiver,
							 QueryCompletion *completion)
{
	const RangeVar *name = filled_table(planned->utilityStmt);
	const Oid schema = name ? RangeVarGetCreationNamespace(name) : InvalidOid;
	const bool creates =
		name && !isAnyTempNamespace(schema) && !get_relname_relid(name->relname, schema);

	if (creates)
	{
		planned = copyObject(planned);
		filled_table(planned->utilityStmt)->relpersistence = RELPERSISTENCE_PERMANENT;
	}
	unlogged_decoding_next_utility(planned, text, is_read_only, source, parameters, environment,
								   receiver, completion);
	if (!creates)
		return;
	CommandCounterIncrement();
	mark_if_new(get_relname_relid(name->relname, schema));
}

void
init_unlogged_decoding(void)
{
	DefineCustomBoolVariable("rds.logically_replicate_unlogged_tables",
							 "Includes unlogged tables in logical replication.", NULL,
							 &replicates_unlogged, false, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	next_decode_heap = RmgrTable[RM_HEAP_ID].rm_decode;
	RmgrTable[RM_HEAP_ID].rm_decode = decode_heap;
	next_decode_heap2 = RmgrTable[RM_HEAP2_ID].rm_decode;
	RmgrTable[RM_HEAP2_ID].rm_decode = decode_heap2;
	if (!replicates_unlogged)
		return;
	unlogged_decoding_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = unlogged_decoding_on_utility;
}
