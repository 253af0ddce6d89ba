/*
 * Completes a TRUNCATE that an import or a blue/green deployment applies. PostgreSQL
 * publishes neither partitioned nor unlogged tables, so the message lacks them, and the apply
 * worker fails for good if one of them has a foreign key to a truncated table.
 */
#include "extension.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/heap.h"
#include "catalog/pg_subscription_rel.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "replication/logicalrelation.h"
#include "replication/worker_internal.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Those of the source's tables that the subscription has, locked as apply_handle_truncate does. */
static List *
lock_subscribed_tables(List *remote_ids)
{
	List *ids = NIL;
	ListCell *cell;

	foreach(cell, remote_ids)
	{
		LogicalRepRelMapEntry *entry = open_applied_table(lfirst_oid(cell), AccessExclusiveLock);

		if (entry->state == SUBREL_STATE_READY)
			ids = lappend_oid(ids, entry->localreloid);
		logicalrep_rel_close(entry, NoLock);
	}
	return ids;
}

/*
 * Appends the partitioned and unlogged tables that reference those of `ids`, and that the source
 * has therefore truncated too. Any other table that the message lacks is the replica's own, and
 * stays.
 */
static List *
add_unpublished_tables(List *ids)
{
	int before;

	do
	{
		List *referencing = heap_truncate_find_FKs(ids);
		ListCell *cell;

		before = list_length(ids);
		foreach(cell, referencing)
		{
			Oid id = lfirst_oid(cell);

			if (get_rel_relkind(id) == RELKIND_PARTITIONED_TABLE || is_unlogged_relation(id))
				ids = list_append_unique_oid(ids, id);
		}
	} while (list_length(ids) > before);
	return ids;
}

/* A partitioned table is listed without its partitions, so it loses no row through this. */
static void
truncate_tables(List *ids, bool restarts_sequences)
{
	List *tables = NIL;
	List *logged_ids = NIL;
	ListCell *cell;

	foreach(cell, ids)
	{
		Oid id = lfirst_oid(cell);
		Relation table = table_open(id, AccessExclusiveLock);

		if (table->rd_rel->relkind != RELKIND_PARTITIONED_TABLE &&
			pg_class_aclcheck(id, GetUserId(), ACL_TRUNCATE) != ACLCHECK_OK)
			aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_TABLE, RelationGetRelationName(table));
		tables = lappend(tables, table);
		if (RelationIsLogicallyLogged(table))
			logged_ids = lappend_oid(logged_ids, id);
	}
	ExecuteTruncateGuts(tables, ids, logged_ids, DROP_RESTRICT, restarts_sequences,
						!MySubscription->runasowner);
	foreach(cell, tables)
		table_close(lfirst(cell), NoLock);
}

bool
apply_incomplete_truncate(StringInfo message)
{
	MemoryContext context = CurrentMemoryContext;
	bool cascades, restarts_sequences;
	List *sent, *all;

	/* As begin_replication_step (worker.c). The source's COMMIT ends the transaction. */
	SetCurrentStatementStartTimestamp();
	if (!IsTransactionState())
	{
		StartTransactionCommand();
		maybe_reread_subscription();
		MemoryContextSwitchTo(context);
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	sent =
		lock_subscribed_tables(logicalrep_read_truncate(message, &cascades, &restarts_sequences));
	all = add_unpublished_tables(list_copy(sent));
	if (list_length(all) > list_length(sent))
		truncate_tables(all, restarts_sequences);
	PopActiveSnapshot();
	CommandCounterIncrement();
	return list_length(all) > list_length(sent);
}
