/* rds.allowed_extensions: "*", or the only extensions that CREATE EXTENSION may install. */
#include "extension.h"

#include "catalog/objectaccess.h"
#include "catalog/pg_extension.h"
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"

#define SEPARATORS ", \t\""

static char *configured;

static object_access_hook_type allowed_extensions_next_access;

static bool
is_allowed(const char *name)
{
	char *rest = pstrdup(configured);

	for (const char *entry; (entry = strsep(&rest, SEPARATORS));)
		if (strcmp(entry, "*") == 0 || pg_strcasecmp(entry, name) == 0)
			return true;
	return false;
}

/* The row is the current command's own, which the catalog snapshot does not show yet. */
static char *
new_extension_name(Oid extension)
{
	Relation catalog = table_open(ExtensionRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;
	char *name;

	ScanKeyInit(&key, Anum_pg_extension_oid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(extension));
	scan = systable_beginscan(catalog, ExtensionOidIndexId, true, SnapshotSelf, 1, &key);
	if (!(row = systable_getnext(scan)))
		elog(ERROR, "could not find extension %u", extension);
	name = pstrdup(NameStr(((Form_pg_extension) GETSTRUCT(row))->extname));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return name;
}

/* It runs before the extension's script, also for each extension that CASCADE adds. */
static void
allowed_extensions_on_access(ObjectAccessType access, Oid class, Oid object, int column,
							 void *argument)
{
	if (access == OAT_POST_CREATE && class == ExtensionRelationId && !GetSessionUserIsSuperuser())
	{
		const char *name = new_extension_name(object);

		if (!is_allowed(name))
			ereport(ERROR,
					(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					 errmsg("permission denied to create extension \"%s\"", name),
					 errhint("This extension is not specified in \"rds.allowed_extensions\".")));
	}
	if (allowed_extensions_next_access)
		allowed_extensions_next_access(access, class, object, column, argument);
}

void
init_allowed_extensions(void)
{
	DefineCustomStringVariable("rds.allowed_extensions",
							   "Lists the extensions that users may create.", NULL, &configured,
							   "*", PGC_SIGHUP, 0, NULL, NULL, NULL);
	allowed_extensions_next_access = object_access_hook;
	object_access_hook = allowed_extensions_on_access;
}
