/*
 * rds.restrict_password_commands: only members of rds_password set passwords and their expiry.
 */
#include "extension.h"

#include "catalog/pg_authid.h"
#include "libpq/crypt.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/syscache.h"

static bool is_restricted;

static ProcessUtility_hook_type password_commands_next_utility;

static bool
has_password_option(const List *options)
{
	ListCell *cell;

	foreach(cell, options)
	{
		const char *name = ((DefElem *) lfirst(cell))->defname;

		if (strcmp(name, "password") == 0 || strcmp(name, "validUntil") == 0)
			return true;
	}
	return false;
}

static bool
has_md5_password(const char *role)
{
	HeapTuple row = SearchSysCacheCopy1(AUTHNAME, CStringGetDatum(role));
	bool is_null = true;
	Datum hash = row ? SysCacheGetAttr(AUTHNAME, row, Anum_pg_authid_rolpassword, &is_null) : 0;

	return !is_null && get_password_type(TextDatumGetCString(hash)) == PASSWORD_TYPE_MD5;
}

static bool
changes_password(const Node *statement)
{
	const RenameStmt *rename = (const RenameStmt *) statement;

	if (IsA(statement, CreateRoleStmt))
		return has_password_option(((const CreateRoleStmt *) statement)->options);
	if (IsA(statement, AlterRoleStmt))
		return has_password_option(((const AlterRoleStmt *) statement)->options);
	/* The name is an MD5 hash's salt, so renaming the role clears its password. */
	return IsA(statement, RenameStmt) && rename->renameType == OBJECT_ROLE &&
		   has_md5_password(rename->subname);
}

static void
password_commands_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
							 ProcessUtilityContext source, ParamListInfo parameters,
							 QueryEnvironment *environment, DestReceiver *receiver,
							 QueryCompletion *completion)
{
	if (is_restricted && changes_password(planned->utilityStmt) &&
		!has_privs_of_role(GetUserId(), ROLE_RDS_PASSWORD))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("must be a member of rds_password to alter passwords")));
	password_commands_next_utility(planned, text, is_read_only, source, parameters, environment,
								   receiver, completion);
}

void
init_password_commands(void)
{
	DefineCustomBoolVariable("rds.restrict_password_commands",
							 "Restricts password-related commands to members of rds_password.",
							 NULL, &is_restricted, false, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	password_commands_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = password_commands_on_utility;
}
