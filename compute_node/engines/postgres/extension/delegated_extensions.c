/*
 * Members of rds_extension create the extensions that rds.allowed_delegated_extensions lists.
 *
 * Such a user has CREATE on the database for the duration of the command, which no other
 * transaction sees. So PostgreSQL's rules for trusted extensions still apply, and the user owns the
 * extension and can update and drop it. The scripts that require rds_superuser also accept
 * boreal.extension_is_delegated (boreal/engines/postgres/extension_scripts.py).
 *
 * Members of rds_superuser get that privilege for every extension, in every database.
 */
#include "extension.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/varlena.h"

static char *delegated;
static bool allows_drop_cascade;

static ProcessUtility_hook_type delegated_extensions_next_utility;

static bool
is_delegate(Oid role)
{
	return has_privs_of_role(role, ROLE_RDS_EXTENSION) && !is_rds_superuser(role);
}

static bool
is_delegated(const char *extension, Oid role)
{
	List *names;
	ListCell *cell;

	if (is_delegate(role) && SplitGUCList(pstrdup(delegated), ',', &names))
		foreach(cell, names)
			if (strcmp(lfirst(cell), "*") == 0 || strcmp(lfirst(cell), extension) == 0)
				return true;
	return false;
}

/* It is about the extension whose script runs, which may be one that CASCADE has added. */
static const char *
show_is_delegated(void)
{
	const char *extension = creating_extension ? get_extension_name(CurrentExtensionObject) : NULL;

	return extension && is_delegated(extension, GetOuterUserId()) ? "on" : "off";
}

static void
set_create_privilege(bool is_grant)
{
	const char *text = psprintf("GRANT CREATE ON DATABASE %s TO %s",
								quote_identifier(get_database_name(MyDatabaseId)),
								quote_identifier(GetUserNameFromId(GetUserId(), false)));
	GrantStmt *grant = (GrantStmt *) linitial_node(RawStmt, pg_parse_query(text))->stmt;
	const SavedUser saved = become_superuser();

	grant->is_grant = is_grant;
	CommandCounterIncrement();
	ExecuteGrantStmt(grant);
	CommandCounterIncrement();
	restore_user(saved);
}

static bool
needs_create_privilege(const Node *statement)
{
	const char *extension;

	if (IsA(statement, CreateExtensionStmt))
		extension = ((const CreateExtensionStmt *) statement)->extname;
	else if (IsA(statement, AlterExtensionStmt))
		extension = ((const AlterExtensionStmt *) statement)->extname;
	else
		return false;
	return !XactReadOnly &&
		   (is_delegated(extension, GetUserId()) || is_rds_superuser(GetUserId())) &&
		   object_aclcheck(DatabaseRelationId, MyDatabaseId, GetUserId(), ACL_CREATE) !=
			   ACLCHECK_OK;
}

static void
check_drop(const DropStmt *drop)
{
	if (drop->removeType == OBJECT_EXTENSION && drop->behavior == DROP_CASCADE &&
		!allows_drop_cascade && is_delegate(GetUserId()))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to drop an extension with CASCADE"),
						errhint("A member of rds_superuser can allow it with "
								"rds.delegated_extension_allow_drop_cascade.")));
}

static void
delegated_extensions_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
								ProcessUtilityContext source, ParamListInfo parameters,
								QueryEnvironment *environment, DestReceiver *receiver,
								QueryCompletion *completion)
{
	const bool needs_privilege = needs_create_privilege(planned->utilityStmt);

	if (IsA(planned->utilityStmt, DropStmt))
		check_drop((const DropStmt *) planned->utilityStmt);
	if (needs_privilege)
		set_create_privilege(true);
	delegated_extensions_next_utility(planned, text, is_read_only, source, parameters, environment,
									  receiver, completion);
	if (needs_privilege)
		set_create_privilege(false);
}

void
init_delegated_extensions(void)
{
	static bool unused;

	DefineCustomStringVariable("rds.allowed_delegated_extensions",
							   "Lists the extensions that members of rds_extension can create.",
							   "* stands for all.", &delegated, "", PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable("rds.delegated_extension_allow_drop_cascade",
							 "Lets members of rds_extension use DROP EXTENSION ... CASCADE.", NULL,
							 &allows_drop_cascade, false, PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable("boreal.extension_is_delegated",
							 "Shows whether the user may run this script as a delegate.", NULL,
							 &unused, false, PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL,
							 show_is_delegated);
	delegated_extensions_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = delegated_extensions_on_utility;
}
