/*
 * A publication of all tables or of a schema demands no replica identity of a marked table
 * (unlogged.c), as it does not of an unlogged one.
 *
 * CheckCmdReplicaIdentity (execReplication.c) has no hook, but it reads a table's publications from
 * the relation cache. So "no publication has it" is cached there while the executor may check.
 */
#include "extension.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_publication.h"
#include "executor/executor.h"
#include "parser/parsetree.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/rel.h"

/* The marked tables that the running executors may check. They are open, so their entries last. */
static List *targets;

static ExecutorStart_hook_type unlogged_identity_next_start;
static ExecutorRun_hook_type unlogged_identity_next_run;
static ExecutorFinish_hook_type unlogged_identity_next_finish;

/* An invalidation can drop what is cached at any lock, so this is the cache's callback too. */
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

/* Makes the executor's call while the open `tables` are targets, and then closes them. */
#define CALL_WITH_TARGETS(tables, call)                                                            \
	do                                                                                             \
	{                                                                                              \
		List *const outer = targets;                                                               \
		ListCell *opened;                                                                          \
                                                                                                   \
		targets = list_concat_copy(outer, tables);                                                 \
		PG_TRY();                                                                                  \
		{                                                                                          \
			unpublish_targets(0, InvalidOid);                                                      \
			call;                                                                                  \
		}                                                                                          \
		PG_FINALLY();                                                                              \
		{                                                                                          \
			targets = outer;                                                                       \
		}                                                                                          \
		PG_END_TRY();                                                                              \
		foreach(opened, tables)                                                                    \
			table_close(lfirst(opened), NoLock);                                                   \
	} while (0)

/* --- the tables of the plan, which are checked when the executor starts ---------------------- */

static List *
open_planned_targets(const PlannedStmt *planned)
{
	List *tables = NIL;
	ListCell *cell;

	foreach(cell, planned->resultRelations)
	{
		const Oid table = rt_fetch(lfirst_int(cell), planned->rtable)->relid;

		if (is_unlogged_relation(table))
			tables = lappend(tables, table_open(table, NoLock));
	}
	return tables;
}

static void
unlogged_identity_on_start(QueryDesc *query, int flags)
{
	List *volatile const tables = open_planned_targets(query->plannedstmt);

	if (tables == NIL)
		unlogged_identity_next_start(query, flags);
	else
		CALL_WITH_TARGETS(tables, unlogged_identity_next_start(query, flags));
}

/* --- the partitions of ON CONFLICT DO UPDATE, which are checked when a row reaches them ------- */

static bool
has_publications(void)
{
	Relation catalog = table_open(PublicationRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	const bool found = systable_getnext(scan) != NULL;

	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return found;
}

static List *
append_routed_targets(List *tables, const PlanState *node)
{
	Relation root;
	ListCell *cell;

	if (!IsA(node, ModifyTableState) ||
		((const ModifyTable *) node->plan)->onConflictAction != ONCONFLICT_UPDATE)
		return tables;
	root = ((const ModifyTableState *) node)->rootResultRelInfo->ri_RelationDesc;
	if (root->rd_rel->relkind != RELKIND_PARTITIONED_TABLE || !has_publications())
		return tables;
	foreach(cell, find_all_inheritors(RelationGetRelid(root), NoLock, NULL))
	{
		Relation partition = is_unlogged_relation(lfirst_oid(cell))
								 ? try_table_open(lfirst_oid(cell), RowExclusiveLock)
								 : NULL;

		if (partition)
			tables = lappend(tables, partition);
	}
	return tables;
}

/* The auxiliary nodes are those of WITH. */
static List *
open_routed_targets(const QueryDesc *query)
{
	List *tables = append_routed_targets(NIL, query->planstate);
	ListCell *cell;

	foreach(cell, query->estate->es_auxmodifytables)
		tables = append_routed_targets(tables, lfirst(cell));
	return tables;
}

static void
unlogged_identity_on_run(RUN_PARAMETERS)
{
	List *volatile const tables = open_routed_targets(query);

	if (tables == NIL)
		unlogged_identity_next_run(RUN_ARGUMENTS);
	else
		CALL_WITH_TARGETS(tables, unlogged_identity_next_run(RUN_ARGUMENTS));
}

/* It completes the statements of WITH whose results the query has not read. */
static void
unlogged_identity_on_finish(QueryDesc *query)
{
	List *volatile const tables =
		query->estate->es_auxmodifytables ? open_routed_targets(query) : NIL;

	if (tables == NIL)
		unlogged_identity_next_finish(query);
	else
		CALL_WITH_TARGETS(tables, unlogged_identity_next_finish(query));
}

void
init_unlogged_identity(void)
{
	unlogged_identity_next_start = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = unlogged_identity_on_start;
	unlogged_identity_next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
	ExecutorRun_hook = unlogged_identity_on_run;
	unlogged_identity_next_finish =
		ExecutorFinish_hook ? ExecutorFinish_hook : standard_ExecutorFinish;
	ExecutorFinish_hook = unlogged_identity_on_finish;
	CacheRegisterRelcacheCallback(unpublish_targets, 0);
}
