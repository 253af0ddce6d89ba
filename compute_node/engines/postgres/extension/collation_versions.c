/*
 * Indexes are not used under another version of their collation than the recorded one.
 *
 * A volume moves between machines and images, whose C library or ICU may sort text differently.
 * PostgreSQL only warns, and few drivers show that. Here queries ignore such an index, so they stay
 * right. Writes to its table are refused, as they could break a unique constraint. So is a table
 * whose range partitions depend on the collation. REINDEX and REFRESH VERSION end this.
 */
#include "extension.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "catalog/pg_index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_subscription_rel.h"
#include "commands/dbcommands.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "optimizer/plancat.h"
#include "replication/worker_internal.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/plancache.h"
#include "utils/ruleutils.h"
#include "utils/syscache.h"

typedef struct CheckedObject
{
	Oid catalog, object;
} CheckedObject;

/*
 * What this session has found to be current. A table stays so when it gets another index, which is
 * built under the present version.
 */
static HTAB *checked;
static get_relation_info_hook_type next_relation_hook;
static ExecutorCheckPerms_hook_type next_permissions_hook;

static bool
was_checked(Oid catalog, Oid object)
{
	return checked && hash_search(checked, &(CheckedObject){catalog, object}, HASH_FIND, NULL);
}

static void
mark_checked(Oid catalog, Oid object)
{
	const HASHCTL sizes = {.keysize = sizeof(CheckedObject), .entrysize = sizeof(CheckedObject)};

	if (!checked)
		checked = hash_create("checked collations", 32, &sizes, HASH_ELEM | HASH_BLOBS);
	hash_search(checked, &(CheckedObject){catalog, object}, HASH_ENTER, NULL);
}

static void
on_version_change(Datum unused, int cache, uint32 hash)
{
	(void) unused, (void) cache, (void) hash;
	hash_destroy(checked);
	checked = NULL;
	ResetPlanCache();
}

static char *
recorded_version(int cache, Oid object, AttrNumber column)
{
	HeapTuple row = SearchSysCacheCopy1(cache, ObjectIdGetDatum(object));
	bool is_null = true;
	const Datum version = row ? SysCacheGetAttr(cache, row, column, &is_null) : 0;

	return is_null ? NULL : TextDatumGetCString(version);
}

static bool
is_outdated(Oid collation)
{
	LOCAL_FCINFO(call, 1);
	const char *recorded;

	if (!OidIsValid(collation) || collation == C_COLLATION_OID ||
		was_checked(CollationRelationId, collation))
		return false;
	recorded = collation == DEFAULT_COLLATION_OID
				   ? recorded_version(DATABASEOID, MyDatabaseId, Anum_pg_database_datcollversion)
				   : recorded_version(COLLOID, collation, Anum_pg_collation_collversion);
	if (recorded)
	{
		Datum actual;

		InitFunctionCallInfoData(*call, NULL, 1, InvalidOid, NULL, NULL);
		call->args[0] = (NullableDatum){.value = ObjectIdGetDatum(collation)};
		actual = pg_collation_actual_version(call);
		if (call->isnull || strcmp(recorded, TextDatumGetCString(actual)) != 0)
			return true;
	}
	mark_checked(CollationRelationId, collation);
	return false;
}

static Oid
first_outdated(const Oid *collations, int count)
{
	for (int at = 0; at < count; at++)
		if (is_outdated(collations[at]))
			return collations[at];
	return InvalidOid;
}

static void
require_current(Oid relation, Datum collations, const char *repair)
{
	const oidvector *list = (const oidvector *) DatumGetPointer(collations);
	const Oid collation = first_outdated(list->values, list->dim1);

	if (!OidIsValid(collation))
		return;
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("\"%s\" was built under another version of collation \"%s\"",
						   get_rel_name(relation), get_collation_name(collation)),
					errdetail("This instance's C library or ICU may sort text differently."),
					collation == DEFAULT_COLLATION_OID
						? errhint("%s, and then run ALTER DATABASE %s REFRESH COLLATION VERSION.",
								  repair, quote_identifier(get_database_name(MyDatabaseId)))
						: errhint("%s, and then run ALTER COLLATION %s REFRESH VERSION.", repair,
								  generate_collation_name(collation))));
}

static void
check_partition_key(Oid table)
{
	HeapTuple row = SearchSysCacheCopy1(PARTRELID, ObjectIdGetDatum(table));

	if (row && ((Form_pg_partitioned_table) GETSTRUCT(row))->partstrat == PARTITION_STRATEGY_RANGE)
		require_current(
			table, SysCacheGetAttrNotNull(PARTRELID, row, Anum_pg_partitioned_table_partcollation),
			"Check the partitions' rows against their bounds, run REINDEX DATABASE");
}

/* It reads pg_index, because opening each partition would lock it. */
static void
check_indexes(Oid table)
{
	Relation indexes = table_open(IndexRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;

	ScanKeyInit(&key, Anum_pg_index_indrelid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(table));
	scan = systable_beginscan(indexes, IndexIndrelidIndexId, true, NULL, 1, &key);
	for (HeapTuple row; (row = systable_getnext(scan));)
		require_current(((Form_pg_index) GETSTRUCT(row))->indexrelid,
						SysCacheGetAttrNotNull(INDEXRELID, row, Anum_pg_index_indcollation),
						"Run REINDEX DATABASE");
	systable_endscan(scan);
	table_close(indexes, AccessShareLock);
}

static void
check_writable(Oid table)
{
	ListCell *cell;

	if (table < FirstNormalObjectId || was_checked(RelationRelationId, table))
		return;
	foreach(cell, find_all_inheritors(table, NoLock, NULL))
	{
		if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_PARTITIONED_TABLE)
			check_partition_key(lfirst_oid(cell));
		check_indexes(lfirst_oid(cell));
	}
	mark_checked(RelationRelationId, table);
}

static void
on_planned_relation(PlannerInfo *root, Oid table, bool is_parent, RelOptInfo *relation)
{
	ListCell *cell;

	if (relation->part_scheme)
		check_partition_key(table);
	foreach(cell, relation->indexlist)
	{
		const IndexOptInfo *index = lfirst(cell);

		if (OidIsValid(first_outdated(index->indexcollations, index->nkeycolumns)))
			relation->indexlist = foreach_delete_current(relation->indexlist, cell);
	}
	if (next_relation_hook)
		next_relation_hook(root, table, is_parent, relation);
}

/* COPY calls this too. DELETE stays possible, for the duplicates that make REINDEX fail. */
static bool
on_permission_check(List *tables, List *permissions, bool must_raise)
{
	ListCell *cell;

	foreach(cell, permissions)
	{
		const RTEPermissionInfo *wanted = lfirst(cell);

		if ((wanted->requiredPerms & ACL_INSERT) || wanted->updatedCols)
			check_writable(wanted->relid);
	}
	return !next_permissions_hook || next_permissions_hook(tables, permissions, must_raise);
}

/* An apply worker passes neither hook, and would skip the updates of rows that it cannot find. */
static void
collation_versions_on_transaction(XactEvent event, void *unused)
{
	ListCell *cell;

	(void) unused;
	if (event != XACT_EVENT_PRE_COMMIT || !MySubscription ||
		was_checked(SubscriptionRelationId, MySubscription->oid))
		return;
	foreach(cell, GetSubscriptionRelations(MySubscription->oid, false))
		check_writable(((SubscriptionRelState *) lfirst(cell))->relid);
	mark_checked(SubscriptionRelationId, MySubscription->oid);
}

bool
refreshes_system_collation(const Node *statement)
{
	if (IsA(statement, AlterDatabaseRefreshCollStmt))
		return strcmp(((const AlterDatabaseRefreshCollStmt *) statement)->dbname, "template1") == 0;
	return IsA(statement, AlterCollationStmt) &&
		   get_collation_oid(((const AlterCollationStmt *) statement)->collname, false) <
			   FirstNormalObjectId;
}

void
init_collation_versions(void)
{
	CacheRegisterSyscacheCallback(DATABASEOID, on_version_change, 0);
	CacheRegisterSyscacheCallback(COLLOID, on_version_change, 0);
	next_relation_hook = get_relation_info_hook;
	get_relation_info_hook = on_planned_relation;
	next_permissions_hook = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = on_permission_check;
	RegisterXactCallback(collation_versions_on_transaction, NULL);
}
