/*
 * As on Aurora, a member of rds_superuser updates and drops the extensions of other members.
 *
 * PostgreSQL checks for the extension's owner, and has no hook there. So the user owns it for the
 * duration of the command, which no other transaction sees.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_extension.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/acl.h"

static ProcessUtility_hook_type extension_owners_next_utility;

/* Returns the former owner; InvalidOid if the extension is gone. An invalid `owner` only reads. */
static Oid
exchange_owner(Oid extension, Oid owner)
{
	Relation catalog = table_open(ExtensionRelationId, RowExclusiveLock);
	HeapTuple row = get_catalog_object_by_oid(catalog, Anum_pg_extension_oid, extension);
	const Oid former = row ? ((Form_pg_extension) GETSTRUCT(row))->extowner : InvalidOid;

	if (row && OidIsValid(owner))
	{
		((Form_pg_extension) GETSTRUCT(row))->extowner = owner;
		CatalogTupleUpdate(catalog, &row->t_self, row);
		CommandCounterIncrement();
	}
	table_close(catalog, RowExclusiveLock);
	return former;
}

static bool
is_another_administrator(Oid owner)
{
	return OidIsValid(owner) && !has_privs_of_role(GetUserId(), owner) && !superuser_arg(owner) &&
		   is_rds_superuser(owner) && is_rds_superuser(GetUserId());
}

static List *
changed_extensions(const Node *statement)
{
	if (IsA(statement, AlterExtensionStmt))
		return list_make1(makeString(((const AlterExtensionStmt *) statement)->extname));
	if (IsA(statement, DropStmt) && ((const DropStmt *) statement)->removeType == OBJECT_EXTENSION)
		return ((const DropStmt *) statement)->objects;
	return NIL;
}

static void
extension_owners_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
							ProcessUtilityContext source, ParamListInfo parameters,
							QueryEnvironment *environment, DestReceiver *receiver,
							QueryCompletion *completion)
{
	List *extensions = NIL, *owners = NIL;
	ListCell *cell, *owner;

	foreach(cell, changed_extensions(planned->utilityStmt))
	{
		const Oid extension = get_extension_oid(strVal(lfirst(cell)), true);

		if (XactReadOnly || !is_another_administrator(exchange_owner(extension, InvalidOid)))
			continue;
		LockDatabaseObject(ExtensionRelationId, extension, 0, AccessExclusiveLock);
		extensions = lappend_oid(extensions, extension);
		owners = lappend_oid(owners, exchange_owner(extension, GetUserId()));
	}
	extension_owners_next_utility(planned, text, is_read_only, source, parameters, environment,
								  receiver, completion);
	forboth(cell, extensions, owner, owners)
	{
		CommandCounterIncrement();
		exchange_owner(lfirst_oid(cell), lfirst_oid(owner));
	}
}

void
init_extension_owners(void)
{
	extension_owners_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = extension_owners_on_utility;
}
