/*
 * Aurora's predefined roles: they cannot be dropped or renamed, but some give way to users' roles.
 *
 * A stored volume or an imported server may have users' roles that are named rdsadmin,
 * rds_password, rds_extension or rds_ad. Boreal therefore knows these four by fixed OIDs. While a
 * user's role has such a name, the predefined role has "boreal_" before it, and keeps its members
 * and its effect. The user's role has no special effect.
 */
#include "extension.h"

#include "access/xact.h"
#include "commands/user.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/guc.h"

static const struct
{
	Oid id;
	const char *name;
} replaceable[] = {{ROLE_RDSADMIN, "rdsadmin"},
				   {ROLE_RDS_PASSWORD, "rds_password"},
				   {ROLE_RDS_EXTENSION, "rds_extension"},
				   {ROLE_RDS_AD, "rds_ad"}};

static bool imports_roles;

static ProcessUtility_hook_type predefined_roles_next_utility;

/* Whether it is the usual name of a replaceable role, and that role has it now. */
static bool
is_replaceable(const char *name)
{
	for (size_t i = 0; i < lengthof(replaceable); i++)
		if (strcmp(name, replaceable[i].name) == 0)
			return get_role_oid(name, true) == replaceable[i].id;
	return false;
}

static void
protect_role(const char *name)
{
	bool is_predefined = strcmp(name, RDS_SUPERUSER) == 0 || strcmp(name, RDS_REPLICATION) == 0 ||
						 strcmp(name, RDS_IAM) == 0;

	for (size_t i = 0; i < lengthof(replaceable); i++)
		is_predefined |= get_role_oid(name, true) == replaceable[i].id;
	if (is_predefined && !superuser())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("role \"%s\" can be neither dropped nor renamed", name),
						errhint("Use REVOKE to remove its members.")));
}

static void
rename_role(const char *name, const char *new_name)
{
	const SavedUser saved = become_superuser();

	RenameRole(name, new_name);
	restore_user(saved);
	CommandCounterIncrement();
}

/* PostgreSQL checks the user's privileges afterwards, and its error undoes this. */
static void
vacate_name(const char *name)
{
	const char *other = name;

	if (!is_replaceable(name) || XactReadOnly)
		return;
	if (!imports_roles)
		refuse_like_aurora("create-predefined-role", name);
	while (OidIsValid(get_role_oid(other, true)))
		other = psprintf(RESERVED_PREFIX "%s", other);
	rename_role(name, other);
	ereport(NOTICE,
			(errmsg("the predefined role \"%s\" is called \"%s\" while your role has that name",
					name, other)));
}

static void
restore_names(void)
{
	CommandCounterIncrement();
	for (size_t i = 0; i < lengthof(replaceable); i++)
	{
		const char *name = GetUserNameFromId(replaceable[i].id, true);

		if (name && !OidIsValid(get_role_oid(replaceable[i].name, true)))
			rename_role(name, replaceable[i].name);
	}
}

/* A script that creates a role only if it is missing may still drop it at its end. */
static void
keep_predefined_roles(DropRoleStmt *drop)
{
	ListCell *cell;

	foreach(cell, drop->roles)
	{
		const RoleSpec *role = lfirst(cell);

		if (role->roletype != ROLESPEC_CSTRING)
			continue;
		if (!is_replaceable(role->rolename))
		{
			protect_role(role->rolename);
			continue;
		}
		refuse_like_aurora("drop-predefined-role", role->rolename);
		ereport(WARNING, (errmsg("role \"%s\" is predefined, and is not dropped", role->rolename)));
		drop->roles = foreach_delete_current(drop->roles, cell);
	}
}

static void
predefined_roles_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
							ProcessUtilityContext source, ParamListInfo parameters,
							QueryEnvironment *environment, DestReceiver *receiver,
							QueryCompletion *completion)
{
	const RenameStmt *rename = (const RenameStmt *) planned->utilityStmt;
	const bool renames = IsA(rename, RenameStmt) && rename->renameType == OBJECT_ROLE;
	const bool drops = IsA(planned->utilityStmt, DropRoleStmt);

	if (IsA(planned->utilityStmt, CreateRoleStmt))
		vacate_name(((const CreateRoleStmt *) planned->utilityStmt)->role);
	else if (renames)
	{
		protect_role(rename->subname);
		vacate_name(rename->newname);
	}
	else if (drops)
	{
		planned = copyObject(planned);
		keep_predefined_roles((DropRoleStmt *) planned->utilityStmt);
	}
	predefined_roles_next_utility(planned, text, is_read_only, source, parameters, environment,
								  receiver, completion);
	if (renames || drops)
		restore_names();
}

void
init_predefined_roles(void)
{
	DefineCustomBoolVariable("boreal.imports_roles", "Lets new roles take predefined roles' names.",
							 NULL, &imports_roles, false, PGC_USERSET, GUC_NO_SHOW_ALL, NULL, NULL,
							 NULL);
	predefined_roles_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = predefined_roles_on_utility;
}
