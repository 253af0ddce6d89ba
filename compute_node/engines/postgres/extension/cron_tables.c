/*
 * On Aurora, rds_superuser owns pg_cron's tables. Here the superuser does, because pg_cron's
 * launcher would run an owner's triggers and constraints. Members of rds_superuser can still run
 * the commands that need ownership and contain no expression. These run as the superuser:
 *
 * - COPY from or to the client. Row security would refuse it in pg_dump and in a restore.
 * - CREATE POLICY, if it is permissive and its conditions are constants, and DROP POLICY.
 */
#include "extension.h"

#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "tcop/utility.h"

static ProcessUtility_hook_type cron_tables_next_utility;

static bool
is_constant_or_absent(const Node *condition)
{
	return !condition || IsA(condition, A_Const);
}

static bool
is_constant_policy(const CreatePolicyStmt *policy)
{
	ListCell *cell;

	/* These would name the superuser. */
	foreach(cell, policy->roles)
		if (lfirst_node(RoleSpec, cell)->roletype == ROLESPEC_CURRENT_USER ||
			lfirst_node(RoleSpec, cell)->roletype == ROLESPEC_CURRENT_ROLE)
			return false;
	return policy->permissive && is_constant_or_absent(policy->qual) &&
		   is_constant_or_absent(policy->with_check);
}

/* The table of one of the commands above; NULL for any other command. */
static const RangeVar *
table_of_owner_command(const Node *statement)
{
	const CopyStmt *copy = (const CopyStmt *) statement;
	const CreatePolicyStmt *policy = (const CreatePolicyStmt *) statement;
	const DropStmt *drop = (const DropStmt *) statement;

	if (IsA(statement, CopyStmt) && !copy->filename && !copy->whereClause)
		return copy->relation;
	if (IsA(statement, CreatePolicyStmt) && is_constant_policy(policy))
		return policy->table;
	if (IsA(statement, DropStmt) && drop->removeType == OBJECT_POLICY &&
		list_length(drop->objects) == 1)
	{
		const List *name = linitial(drop->objects); /* the table's, followed by the policy's */

		return makeRangeVarFromNameList(list_copy_head(name, list_length(name) - 1));
	}
	return NULL;
}

/*
 * The explicit schema and the lock ensure that the command finds the same table. The extension's
 * owner can add a table of their own to it, so membership is not enough.
 */
static bool
is_cron_table(const RangeVar *name)
{
	Oid table, extension;

	if (!name->schemaname || strcmp(name->schemaname, "cron") != 0)
		return false;
	extension = get_extension_oid("pg_cron", true);
	if (!OidIsValid(extension))
		return false;
	table = RangeVarGetRelid(name, AccessShareLock, true);
	return OidIsValid(table) && getExtensionOfObject(RelationRelationId, table) == extension &&
		   superuser_arg(relation_owner(table));
}

static void
cron_tables_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
					   ProcessUtilityContext source, ParamListInfo parameters,
					   QueryEnvironment *environment, DestReceiver *receiver,
					   QueryCompletion *completion)
{
	const RangeVar *table = table_of_owner_command(planned->utilityStmt);
	const bool acts_as_owner = table && is_rds_superuser(GetUserId()) && is_cron_table(table);
	const SavedUser saved = acts_as_owner ? become_superuser() : (SavedUser){0};

	cron_tables_next_utility(planned, text, is_read_only, source, parameters, environment, receiver,
							 completion);
	if (acts_as_owner)
		restore_user(saved);
}

void
init_cron_tables(void)
{
	cron_tables_next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = cron_tables_on_utility;
}
