/*
 * aws_s3: COPY from and to S3, streamed through COPY's callbacks.
 *
 * The arguments are parsed as parts of one COPY statement, which runs with the caller's privileges.
 * The callbacks bypass DoCopy (commands/copy.c), so its checks are repeated here.
 */
#include "call.h"

#include <dlfcn.h>

#include "access/sysattr.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "commands/copy.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "parser/parse_relation.h"
#include "parser/parser.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/rls.h"
#include "utils/snapmgr.h"

enum { BATCH_BYTES = 128 * 1024, PAUSE_MS = 10, MAX_PAUSES = 100 };

typedef struct Copy
{
	ParseState *parse_state;
	CopyStmt *statement;
	Relation table;
} Copy;

static Copy
parse_copy(const char *text, bool is_from)
{
	List *parsed = raw_parser(text, RAW_PARSE_DEFAULT);
	Copy copy = {.parse_state = make_parsestate(NULL)};
	CopyStmt *statement = castNode(CopyStmt, linitial_node(RawStmt, parsed)->stmt);

	if (list_length(parsed) != 1 || statement->is_from != is_from || statement->filename ||
		statement->is_program || statement->whereClause || (statement->relation != NULL) != is_from)
		ereport(ERROR, (errcode(ERRCODE_SYNTAX_ERROR),
						errmsg("the arguments do not make one plain COPY statement")));
	copy.parse_state->p_sourcetext = text;
	copy.statement = statement;
	return copy;
}

/* --- import ---------------------------------------------------------------------------------- */

static void
check_may_import(const Copy *copy)
{
	ParseNamespaceItem *item = addRangeTableEntryForRelation(copy->parse_state, copy->table,
															 RowExclusiveLock, NULL, false, false);
	RTEPermissionInfo *wanted = item->p_perminfo;
	List *columns =
		CopyGetAttnums(RelationGetDescr(copy->table), copy->table, copy->statement->attlist);
	ListCell *cell;

	wanted->requiredPerms = ACL_INSERT;
	foreach(cell, columns)
		wanted->insertedCols = bms_add_member(
			wanted->insertedCols, lfirst_int(cell) - FirstLowInvalidHeapAttributeNumber);
	ExecCheckPermissions(copy->parse_state->p_rtable, list_make1(wanted), true);
	if (check_enable_rls(RelationGetRelid(copy->table), InvalidOid, false) == RLS_ENABLED)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("COPY FROM not supported with row-level security"),
						errhint("Use INSERT statements instead.")));
	if (!copy->table->rd_islocaltemp)
		PreventCommandIfReadOnly("COPY FROM");
	PreventCommandIfParallelMode("COPY FROM");
}

/* The hooks of Boreal's disk_full.c see only a SELECT. */
static void
check_disk_space(void)
{
	bool (*is_full)(void) = (bool (*)(void)) dlsym(RTLD_DEFAULT, "boreal_disk_full");
	bool (*outruns)(uint64) = (bool (*)(uint64)) dlsym(RTLD_DEFAULT, "boreal_wal_outruns_disk");

	if (!is_full)
		return;
	for (int pauses = 0; pauses < MAX_PAUSES && !is_full() && outruns(XactLastRecEnd); pauses++)
	{
		pg_usleep(PAUSE_MS * 1000L);
		CHECK_FOR_INTERRUPTS();
	}
	if (is_full())
		ereport(ERROR, (errcode(ERRCODE_DISK_FULL),
						errmsg("cannot write: the storage nodes' disks are full")));
}

/* Only the result frame ends the data, so a broken connection never looks like a short file. */
static int
read_object(void *into, int least, int most)
{
	StringInfo frame = &current_call->frame;
	int count = 0;

	while (count < least && current_call->type != FRAME_RESULT)
	{
		int size = Min(most - count, frame->len - frame->cursor);

		memcpy((char *) into + count, frame->data + frame->cursor, (size_t) size);
		frame->cursor += size;
		count += size;
		if (size == 0)
		{
			check_disk_space();
			receive_frame();
		}
	}
	current_call->data_bytes += (uint64) count;
	return count;
}

static Datum
copy_from_object(FunctionCallInfo fcinfo, void *argument)
{
	const Copy *copy = argument;
	CopyFromState state;
	uint64 rows;

	receive_frame(); /* a missing object is no error of the first line */
	state = BeginCopyFrom(copy->parse_state, copy->table, NULL, NULL, false, read_object,
						  copy->statement->attlist, copy->statement->options);
	rows = CopyFrom(state);
	EndCopyFrom(state);
	return CStringGetTextDatum(psprintf(
		UINT64_FORMAT " rows imported into relation \"%s\" from file %s of " UINT64_FORMAT " bytes",
		rows, text_argument(fcinfo, 0), text_argument(fcinfo, 4), current_call->data_bytes));
}

/* As a statement of a volatile function does, it sees what earlier ones wrote. */
static void
begin_command(void)
{
	CommandCounterIncrement();
	PushCopiedSnapshot(GetActiveSnapshot());
	UpdateActiveSnapshotCommandId();
}

static void
end_command(void)
{
	PopActiveSnapshot();
	CommandCounterIncrement();
}

PG_FUNCTION_INFO_V1(import_from_s3);

Datum
import_from_s3(PG_FUNCTION_ARGS)
{
	const char *columns = text_argument(fcinfo, 1);
	Copy copy =
		parse_copy(psprintf("COPY %s %s FROM STDIN %s", text_argument(fcinfo, 0),
							*columns ? psprintf("(%s)", columns) : "", text_argument(fcinfo, 2)),
				   true);
	Datum result;

	copy.table = table_openrv(copy.statement->relation, RowExclusiveLock);
	check_may_import(&copy);
	begin_command();
	result = make_call(fcinfo, "import", 3, copy_from_object, &copy);
	end_command();
	table_close(copy.table, NoLock);
	return result;
}

/* --- export ---------------------------------------------------------------------------------- */

/* Until the export ends no frame is received, so its buffer collects rows. */
static void
flush_rows(void)
{
	StringInfo rows = &current_call->frame;

	for (int at = 0; at < rows->len; at += BATCH_BYTES)
		send_frame(FRAME_DATA, rows->data + at, Min(rows->len - at, BATCH_BYTES));
	current_call->data_bytes += (uint64) rows->len;
	resetStringInfo(rows);
}

static void
write_row(void *row, int size)
{
	appendBinaryStringInfo(&current_call->frame, row, size);
	if (current_call->ends_lines) /* COPY leaves that to a callback */
		appendStringInfoChar(&current_call->frame, '\n');
	if (current_call->frame.len >= BATCH_BYTES)
		flush_rows();
}

static Datum
copy_to_object(FunctionCallInfo fcinfo, void *argument)
{
	const Copy *copy = argument;
	RawStmt *query = makeNode(RawStmt);
	CopyFormatOptions format = {0};
	CopyToState state;
	char *values[3] = {NULL, "1"};

	receive_frame(); /* the query runs only if the role may write the object */
	resetStringInfo(&current_call->frame);
	ProcessCopyOptions(copy->parse_state, &format, false, copy->statement->options);
	current_call->ends_lines = !format.binary;
	query->stmt = copy->statement->query;
	query->stmt_location = -1;
	state = BeginCopyTo(copy->parse_state, NULL, query, InvalidOid, NULL, false, write_row, NIL,
						copy->statement->options);
	values[0] = psprintf(UINT64_FORMAT, DoCopyTo(state));
	EndCopyTo(state);
	flush_rows();
	send_frame(FRAME_END, "", 0);
	receive_frame();
	values[2] = psprintf(UINT64_FORMAT, current_call->data_bytes);
	return result_row(fcinfo, values);
}

PG_FUNCTION_INFO_V1(export_to_s3);

Datum
export_to_s3(PG_FUNCTION_ARGS)
{
	char *query = pstrdup(text_argument(fcinfo, 0));
	const char *options = text_argument(fcinfo, 4);
	Copy copy;
	Datum result;

	for (size_t end = strlen(query); end > 0 && strchr("; \t\r\n", query[end - 1]); end--)
		query[end - 1] = '\0';
	copy = parse_copy(
		psprintf("COPY (%s\n) TO STDOUT %s", query, *options ? psprintf("(%s)", options) : ""),
		false);
	begin_command();
	result = make_call(fcinfo, "export", 1, copy_to_object, &copy);
	end_command();
	return result;
}
