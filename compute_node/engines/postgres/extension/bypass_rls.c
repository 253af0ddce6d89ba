/*
 * As on RDS, members of rds_superuser can give BYPASSRLS to the roles that they may alter.
 *
 * The command runs without that option, so PostgreSQL checks all else. No such role may have a name
 * of Boreal's own, which the attribute tells apart from users' (integration.c, cutover.c).
 *
 * `boreal verify` must read all rows without changing a role, so it connects with
 * boreal.bypass_rls. That works only for a user who could give itself the attribute.
 */
#include "extension.h"

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "commands/user.h"
#include "miscadmin.h"
#include "parser/analyze.h"
#include "parser/parse_relation.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/rls.h"

static bool bypass_rls;

static ProcessUtility_hook_type bypass_rls_next_utility;
static post_parse_analyze_hook_type bypass_rls_next_analyzed;

static List **
options_of(Node *statement)
{
	if (IsA(statement, CreateRoleStmt))
		return &((CreateRoleStmt *) statement)->options;
	return IsA(statement, AlterRoleStmt) ? &((AlterRoleStmt *) statement)->options : NULL;
}

static DefElem *
take_option(List **options)
{
	ListCell *cell;

	foreach(cell, *options)
	{
		DefElem *option = lfirst(cell);

		if (strcmp(option->defname, "bypassrls") == 0)
		{
			*options = foreach_delete_current(*options, cell);
			return option;
		}
	}
	return NULL;
}

/* Called after the role's row was changed, so that a concurrent change cannot slip in between. */
static void
check_name(const char *role)
{
	CommandCounterIncrement();
	if (strncmp(role, RESERVED_PREFIX, strlen(RESERVED_PREFIX)) == 0 &&
		has_bypassrls_privilege(get_role_oid(role, false)))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("the name of a role with BYPASSRLS cannot begin with \"%s\"",
							   RESERVED_PREFIX)));
}

static void
apply_option(const Node *statement, DefElem *option)
{
	char *role = IsA(statement, CreateRoleStmt)
					 ? ((const CreateRoleStmt *) statement)->role
					 : get_rolespec_name(((const AlterRoleStmt *) statement)->role);
	Oid id;

	CommandCounterIncrement();
	id = get_role_oid(role, false);
	/* PostgreSQL lets anyone run an ALTER ROLE without options. */
	if (id != GetUserId() && !is_admin_of_role(GetUserId(), id))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied to alter role"),
				 errdetail("Only roles with the ADMIN option on role \"%s\" may.", role)));
	set_role_attribute(role, option);
	check_name(role);
}

static void
bypass_rls_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
					  ProcessUtilityContext source, ParamListInfo parameters,
					  QueryEnvironment *environment, DestReceiver *receiver,
					  QueryCompletion *completion)
{
	const RenameStmt *rename = (const RenameStmt *) planned->utilityStmt;
	const bool renames_role = IsA(rename, RenameStmt) && rename->renameType == OBJECT_ROLE;
	DefElem *option = NULL;

	/* PostgreSQL itself lets a role that has both attributes pass BYPASSRLS on. */
	if (options_of(planned->utilityStmt) && !superuser() && has_createrole_privilege(GetUserId()) &&
		(is_rds_superuser(GetUserId()) || has_bypassrls_privilege(GetUserId())))
	{
		planned = copyObject(planned);
		option = take_option(options_of(planned->utilityStmt));
	}
	bypass_rls_next_utility(planned, text, is_read_only, source, parameters, environment, receiver,
							completion);
	if (option)
		apply_option(planned->utilityStmt, option);
	if (renames_role && !superuser())
		check_name(rename->newname);
}

/* The rewriter adds no policies to a table whose privileges are checked as a superuser's. */
static void
exempt_tables(const Query *query)
{
	ListCell *cell;

	foreach(cell, query->rtable)
	{
		RangeTblEntry *entry = lfirst(cell);
		RTEPermissionInfo *permissions;

		if (entry->rtekind == RTE_SUBQUERY)
			exempt_tables(entry->subquery);
		if (entry->rtekind != RTE_RELATION || entry->relkind != RELKIND_RELATION || entry->inh)
			continue;
		permissions = getRTEPermissionInfo(query->rteperminfos, entry);
		if (permissions->requiredPerms == ACL_SELECT &&
			check_enable_rls(entry->relid, InvalidOid, true) == RLS_ENABLED &&
			pg_class_aclcheck(entry->relid, GetUserId(), ACL_SELECT) == ACLCHECK_OK)
			permissions->checkAsUser = BOOTSTRAP_SUPERUSERID;
	}
}

static void
bypass_rls_on_analyzed(ParseState *state, Query *query, JumbleState *jumble)
{
	if (bypass_rls_next_analyzed)
		bypass_rls_next_analyzed(state, query, jumble);
	/* A function that runs as its owner keeps the policies. */
	if (bypass_rls && query->commandType == CMD_SELECT && GetUserId() == GetSessionUserId() &&
		is_rds_superuser(GetUserId()) && has_createrole_privilege(GetUserId()))
		exempt_tables(query);
}

void
init_bypass_rls(void)
{
	DefineCustomBoolVariable(
		"boreal.bypass_rls", "Lets the master user's SELECT ... FROM ONLY ignore row security.",
		NULL, &bypass_rls, false, PGC_BACKEND, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
	bypass_rls_next_analyzed = post_parse_analyze_hook;
	post_parse_analyze_hook = bypass_rls_on_analyzed;
	bypass_rls_next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = bypass_rls_on_utility;
}
