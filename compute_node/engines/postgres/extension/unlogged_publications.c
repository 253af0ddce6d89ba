/* No publication can name a marked relation (unlogged.c) or lists one, as for an unlogged one. */
#include "extension.h"

#include "access/xact.h"
#include "catalog/partition.h"
#include "catalog/pg_publication.h"
#include "executor/executor.h"
#include "tcop/utility.h"
#include "utils/lsyscache.h"

enum { PUBLICATION_COLUMN = 1, TABLE_COLUMN }; /* of pg_get_publication_tables() */

static ProcessUtility_hook_type unlogged_publications_next_utility;

static Datum
is_publishable(PG_FUNCTION_ARGS)
{
	if (is_unlogged_relation(PG_GETARG_OID(0)))
		PG_RETURN_BOOL(false);
	return called_builtin(fcinfo)->original(fcinfo);
}

static Oid
oid_in_row(Datum row, AttrNumber column)
{
	bool is_null;

	return DatumGetObjectId(GetAttributeByNum(DatumGetHeapTupleHeader(row), column, &is_null));
}

/* PostgreSQL lists all partitions of a table that is published by its name or by its schema. */
static bool
is_listed_table(Oid publication, Oid table)
{
	Oid ancestor;

	if (!is_unlogged_relation(table))
		return true;
	ancestor = GetTopMostAncestorInPublication(publication, get_partition_ancestors(table), NULL);
	return get_rel_relispartition(table) && OidIsValid(ancestor) && !is_unlogged_relation(ancestor);
}

static Datum
next_published_table(PG_FUNCTION_ARGS)
{
	for (;;)
	{
		const Datum row = called_builtin(fcinfo)->original(fcinfo);

		if (((ReturnSetInfo *) fcinfo->resultinfo)->isDone == ExprEndResult ||
			is_listed_table(oid_in_row(row, PUBLICATION_COLUMN), oid_in_row(row, TABLE_COLUMN)))
			return row;
	}
}

static List *
named_tables(const char *publication)
{
	return GetPublicationRelations(get_publication_oid(publication, true), PUBLICATION_PART_ROOT);
}

static void
check_added_tables(const List *tables)
{
	ListCell *cell;

	foreach(cell, tables)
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
	List *before;

	if (IsA(statement, CreatePublicationStmt))
		publication = ((const CreatePublicationStmt *) statement)->pubname;
	else if (IsA(statement, AlterPublicationStmt))
		publication = ((const AlterPublicationStmt *) statement)->pubname;
	/* It may name one from the time of rds.logically_replicate_unlogged_tables. */
	before = publication ? named_tables(publication) : NIL;
	unlogged_publications_next_utility(planned, text, is_read_only, source, parameters, environment,
									   receiver, completion);
	if (!publication)
		return;
	CommandCounterIncrement();
	check_added_tables(list_difference_oid(named_tables(publication), before));
}

void
init_unlogged_publications(void)
{
	wrap_builtin("pg_relation_is_publishable", is_publishable);
	wrap_builtin("pg_get_publication_tables", next_published_table);
	unlogged_publications_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = unlogged_publications_on_utility;
}
