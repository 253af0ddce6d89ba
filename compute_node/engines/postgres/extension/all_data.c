/*
 * The limits of pg_read_all_data and pg_write_all_data.
 *
 * PostgreSQL lets the first read password hashes and connection strings in the catalogs. It lets
 * the second update pg_authid through the view pg_group, and write to the tables that extensions
 * read as a superuser. So on a superuser's relations both count only for reading large objects and
 * the relations of extensions. All else needs a privilege that was granted on the relation.
 *
 * Statistics hold samples of the values. pg_stats and the planner protect them by PostgreSQL's own
 * privilege check, which has no hook. So the statistics of the secrets are hidden from everybody.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_statistic.h"
#include "catalog/pg_subscription.h"
#include "catalog/pg_subscription_rel.h"
#include "catalog/pg_type.h"
#include "catalog/pg_user_mapping.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "optimizer/plancat.h"
#include "optimizer/restrictinfo.h"
#include "replication/worker_internal.h"
#include "storage/lock.h"
#include "utils/acl.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/selfuncs.h"
#include "utils/syscache.h"

#define WRITES (ACL_INSERT | ACL_UPDATE | ACL_DELETE)

static const struct
{
	Oid catalog;
	AttrNumber column;
} secrets[] = {{AuthIdRelationId, Anum_pg_authid_rolpassword},
			   {UserMappingRelationId, Anum_pg_user_mapping_umoptions},
			   {SubscriptionRelationId, Anum_pg_subscription_subconninfo}};

static ExecutorCheckPerms_hook_type all_data_next_check_permissions;
static get_relation_info_hook_type all_data_next_relation_info;
static get_relation_stats_hook_type next_column_statistics;

/* Those of `wanted` that were granted on the whole relation. */
static AclMode
granted_on_relation(Oid relation, Oid role, AclMode wanted)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(relation));
	bool is_null;
	Datum acl;
	AclMode granted;

	if (!HeapTupleIsValid(row))
		return ACL_NO_RIGHTS;
	acl = SysCacheGetAttr(RELOID, row, Anum_pg_class_relacl, &is_null);
	granted = is_null ? ACL_NO_RIGHTS
					  : aclmask(DatumGetAclP(acl), role, ((Form_pg_class) GETSTRUCT(row))->relowner,
								wanted, ACLMASK_ALL);
	ReleaseSysCache(row);
	return granted;
}

/* As in ExecCheckOneRelPerms (execMain.c). The two roles give no privileges on columns. */
static bool
is_granted_on_columns(Oid relation, Oid role, const Bitmapset *columns, AclMode wanted)
{
	int member = -1;

	if (bms_is_empty(columns))
		return pg_attribute_aclcheck_all(relation, role, wanted, ACLMASK_ANY) == ACLCHECK_OK;
	while ((member = bms_next_member(columns, member)) >= 0)
	{
		const AttrNumber column = member + FirstLowInvalidHeapAttributeNumber;

		if ((column == InvalidAttrNumber
				 ? pg_attribute_aclcheck_all(relation, role, wanted, ACLMASK_ALL)
				 : pg_attribute_aclcheck(relation, column, role, wanted)) != ACLCHECK_OK)
			return false;
	}
	return true;
}

static bool
is_open_to_readers(Oid relation, Oid role)
{
	if (relation < FirstNormalObjectId || get_rel_relkind(relation) == RELKIND_TOASTVALUE)
		return relation == LargeObjectRelationId;
	/* Blue/green and zero-ETL read every table. */
	return OidIsValid(getExtensionOfObject(RelationRelationId, relation)) ||
		   role == integration_role() || (role == GetSessionUserId() && is_comparing());
}

static bool
is_limited(Oid relation, Oid role)
{
	return superuser_arg(relation_owner(relation)) && !superuser_arg(role);
}

static bool
is_permitted(const RTEPermissionInfo *needed)
{
	const Oid relation = needed->relid;
	const Oid role = OidIsValid(needed->checkAsUser) ? needed->checkAsUser : GetUserId();
	AclMode missing = needed->requiredPerms & (ACL_SELECT | WRITES);

	if (!missing || !is_limited(relation, role))
		return true;
	missing &= ~granted_on_relation(relation, role, missing);
	return !(missing & ACL_DELETE) &&
		   (!(missing & ACL_INSERT) ||
			is_granted_on_columns(relation, role, needed->insertedCols, ACL_INSERT)) &&
		   (!(missing & ACL_UPDATE) ||
			is_granted_on_columns(relation, role, needed->updatedCols, ACL_UPDATE)) &&
		   (!(missing & ACL_SELECT) || is_open_to_readers(relation, role) ||
			is_granted_on_columns(relation, role, needed->selectedCols, ACL_SELECT));
}

static void
refuse_access(Oid relation)
{
	aclcheck_error(ACLCHECK_NO_PRIV, get_relkind_objtype(get_rel_relkind(relation)),
				   get_rel_name(relation));
}

/* It follows PostgreSQL's own check, for every plan and for COPY. */
static bool
all_data_on_check_permissions(List *entries, List *permissions, bool reports)
{
	ListCell *cell;

	foreach(cell, permissions)
	{
		const RTEPermissionInfo *needed = lfirst(cell);

		if (is_permitted(needed))
			continue;
		if (reports)
			refuse_access(needed->relid);
		return false;
	}
	return !all_data_next_check_permissions ||
		   all_data_next_check_permissions(entries, permissions, reports);
}

/* --- statistics ------------------------------------------------------------------------------ */

/* Adds "starelid <> catalog" to every scan of pg_statistic, also in a function that is inlined. */
static void
all_data_on_relation_info(PlannerInfo *root, Oid relation, bool is_parent, RelOptInfo *info)
{
	if (all_data_next_relation_info)
		all_data_next_relation_info(root, relation, is_parent, info);
	if (relation != StatisticRelationId)
		return;
	for (size_t i = 0; i < lengthof(secrets); i++)
	{
		Var *described =
			makeVar(info->relid, Anum_pg_statistic_starelid, OIDOID, -1, InvalidOid, 0);
		Const *catalog = makeConst(OIDOID, -1, InvalidOid, sizeof(Oid),
								   ObjectIdGetDatum(secrets[i].catalog), false, true);
		Expr *differs = (Expr *) makeFuncExpr(F_OIDNE, BOOLOID, list_make2(described, catalog),
											  InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);

		info->baserestrictinfo =
			lappend(info->baserestrictinfo, make_simple_restrictinfo(root, differs));
	}
	info->baserestrict_min_security = 0;
}

/* The planner would pass the samples to a user's operator before the executor refuses the query. */
static bool
on_column_statistics(PlannerInfo *root, RangeTblEntry *entry, AttrNumber column,
					 VariableStatData *found)
{
	for (size_t i = 0; i < lengthof(secrets); i++)
		if (entry->relid == secrets[i].catalog && column == secrets[i].column)
			return true;
	return next_column_statistics && next_column_statistics(root, entry, column, found);
}

/* --- subscriptions --------------------------------------------------------------------------- */

/* The superusers' tables of this worker's subscription, unless `are_tables_known` is false. */
static List *limited_tables;
static bool are_tables_known;

static void
forget_tables(Datum unused, int cache, uint32 hash)
{
	(void) unused, (void) cache, (void) hash;
	are_tables_known = false;
}

static void
list_limited_tables(void)
{
	ListCell *cell;

	are_tables_known = true;
	list_free(limited_tables);
	limited_tables = NIL;
	foreach(cell, GetSubscriptionRelations(MySubscription->oid, false))
	{
		const Oid table = ((SubscriptionRelState *) lfirst(cell))->relid;

		if (superuser_arg(relation_owner(table)))
		{
			MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

			limited_tables = lappend_oid(limited_tables, table);
			MemoryContextSwitchTo(outer);
		}
	}
}

/*
 * With run_as_owner, a subscription writes with its owner's privileges, and calls no hook. Its lock
 * on a table shows that it has written there.
 */
static void
all_data_on_transaction(XactEvent event, void *unused)
{
	ListCell *cell;

	(void) unused;
	if ((event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE) || !MySubscription ||
		!MySubscription->runasowner || !TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return;
	if (!are_tables_known)
		list_limited_tables();
	foreach(cell, limited_tables)
	{
		const Oid table = lfirst_oid(cell);
		LOCKTAG tag;

		SET_LOCKTAG_RELATION(tag, MyDatabaseId, table);
		if (is_lock_held(&tag, RowExclusiveLock) && is_limited(table, MySubscription->owner) &&
			!granted_on_relation(table, MySubscription->owner, WRITES))
			refuse_access(table);
	}
}

void
init_all_data(void)
{
	all_data_next_check_permissions = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = all_data_on_check_permissions;
	all_data_next_relation_info = get_relation_info_hook;
	get_relation_info_hook = all_data_on_relation_info;
	next_column_statistics = get_relation_stats_hook;
	get_relation_stats_hook = on_column_statistics;
	CacheRegisterSyscacheCallback(SUBSCRIPTIONRELMAP, forget_tables, 0);
	RegisterXactCallback(all_data_on_transaction, NULL);
}
