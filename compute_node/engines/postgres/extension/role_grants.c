/*
 * As on RDS, members of rds_superuser can grant and revoke roles without having ADMIN OPTION.
 *
 * That covers roles that others have created, and rds_iam, rds_ad and rds_extension: a role with
 * ADMIN OPTION on rds_iam would be a member, and would need a token to log in. The command runs
 * without such roles, so PostgreSQL checks all else. They are then granted by the superuser.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "commands/user.h"
#include "miscadmin.h"
#include "parser/parse_node.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/catcache.h"
#include "utils/syscache.h"

static ProcessUtility_hook_type role_grants_next_utility;

static bool
is_boreals(Oid role)
{
	const char *name = GetUserNameFromId(role, false);

	return superuser_arg(role) || role == ROLE_RDSADMIN || strcmp(name, MASTER_USER) == 0 ||
		   (strncmp(name, RESERVED_PREFIX, strlen(RESERVED_PREFIX)) == 0 &&
			role != ROLE_RDS_EXTENSION && role != ROLE_RDS_PASSWORD && role != ROLE_RDS_AD);
}

/* Whether its members would reach a superuser, the server's files or a role of Boreal's. */
static bool
is_closed(Oid role)
{
	List *roles = list_make1_oid(role);
	ListCell *cell;

	if (is_boreals(role))
		return true;
	foreach(cell, roles)
	{ /* grows, as in roles_is_member_of (acl.c) */
		const Oid reached = lfirst_oid(cell);
		CatCList *grants;

		if (superuser_arg(reached) || reached == ROLE_PG_EXECUTE_SERVER_PROGRAM ||
			reached == ROLE_PG_READ_SERVER_FILES || reached == ROLE_PG_WRITE_SERVER_FILES)
			return true;
		grants = SearchSysCacheList1(AUTHMEMMEMROLE, ObjectIdGetDatum(reached));
		for (int i = 0; i < grants->n_members; i++)
			roles = list_append_unique_oid(
				roles, ((Form_pg_auth_members) GETSTRUCT(&grants->members[i]->tuple))->roleid);
		ReleaseSysCacheList(grants);
	}
	return false;
}

/* The row of pg_auth_members, or NULL. */
static Form_pg_auth_members
find_grant(Oid role, Oid member, Oid grantor)
{
	HeapTuple row = SearchSysCacheCopy(AUTHMEMROLEMEM, ObjectIdGetDatum(role),
									   ObjectIdGetDatum(member), ObjectIdGetDatum(grantor), 0);

	return row ? (Form_pg_auth_members) GETSTRUCT(row) : NULL;
}

/*
 * `admin` is the role whose ADMIN OPTION the user has, if any. PostgreSQL would revoke only the
 * grant of that role, and leave one that another member of rds_superuser has made here.
 */
static bool
superuser_revokes(Oid role, Oid member, Oid admin)
{
	const char *name = GetUserNameFromId(member, false);
	Form_pg_auth_members grant;

	if (role == get_role_oid(RDS_IAM, true))
		return true;
	/* Boreal relies on the memberships that it has set up. */
	if (IsReservedName(name) || strcmp(name, RDS_SUPERUSER) == 0 ||
		(is_boreals(member) && member != GetUserId()))
		return false;
	if (!OidIsValid(admin))
		return true;
	grant = find_grant(role, member, BOOTSTRAP_SUPERUSERID);
	return grant && !grant->admin_option && !find_grant(role, member, admin);
}

static bool
role_grants_needs_superuser(Oid role, const GrantRoleStmt *grant)
{
	Oid admin;
	ListCell *cell;

	if (!OidIsValid(role))
		return false;
	admin = select_best_admin(GetUserId(), role);
	if (is_closed(role))
	{
		/* With an ADMIN OPTION that is not inherited, PostgreSQL's own error is an internal one. */
		if (!OidIsValid(admin))
			ereport(ERROR,
					(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					 errmsg("permission denied to %s role \"%s\"",
							grant->is_grant ? "grant" : "revoke", GetUserNameFromId(role, false)),
					 errdetail("It is one of Boreal's own, or gives access to the server.")));
		return false;
	}
	if (grant->is_grant)
		return !OidIsValid(admin);
	foreach(cell, grant->grantee_roles)
		if (!superuser_revokes(role, get_rolespec_oid(lfirst(cell), false), admin))
			return false;
	return true;
}

/* Whether the superuser must grant the role of that name. If so, it is added to `grant`. */
static bool
take_role(GrantRoleStmt *grant, char *name)
{
	const Oid role = get_role_oid(name, true);
	AccessPriv *granted;

	if (!role_grants_needs_superuser(role, grant))
		return false;
	/* The grant looks the name up again, so until then no other role may get it. */
	LockSharedObject(AuthIdRelationId, role, 0, AccessShareLock);
	if (get_role_oid(name, true) != role)
		return false;
	granted = makeNode(AccessPriv);
	granted->priv_name = name;
	grant->granted_roles = lappend(grant->granted_roles, granted);
	return true;
}

static RoleSpec *
named_role(char *name)
{
	RoleSpec *role = makeNode(RoleSpec);

	role->roletype = ROLESPEC_CSTRING;
	role->rolename = name;
	role->location = -1;
	return role;
}

/* CURRENT_USER would mean the superuser once the user is switched. */
static List *
by_name(const List *roles)
{
	List *named = NIL;
	ListCell *cell;

	foreach(cell, roles)
		named = lappend(
			named, named_role(GetUserNameFromId(get_rolespec_oid(lfirst(cell), false), false)));
	return named;
}

static void
take_from_grant(GrantRoleStmt *taken, GrantRoleStmt *grant)
{
	ListCell *cell;

	*taken = *grant;
	taken->granted_roles = NIL;
	taken->grantee_roles = by_name(grant->grantee_roles);
	if (grant->grantor && get_rolespec_oid(grant->grantor, false) == GetUserId())
		taken->grantor = NULL;
	else if (grant->grantor)
		taken->grantor = linitial(by_name(list_make1(grant->grantor)));
	foreach(cell, grant->granted_roles)
	{
		const AccessPriv *granted = lfirst(cell);

		if (granted->priv_name && !granted->cols && take_role(taken, granted->priv_name))
			grant->granted_roles = foreach_delete_current(grant->granted_roles, cell);
	}
}

static DefElem *
role_grants_find_option(const List *options, const char *name)
{
	ListCell *cell;

	foreach(cell, options)
		if (strcmp(((DefElem *) lfirst(cell))->defname, name) == 0)
			return lfirst(cell);
	return NULL;
}

/* CREATE ROLE ... IN ROLE */
static void
take_from_creation(GrantRoleStmt *taken, CreateRoleStmt *create)
{
	DefElem *option = role_grants_find_option(create->options, "addroleto");
	List *groups = option ? (List *) option->arg : NIL;
	ListCell *cell;

	if (!option)
		return;
	taken->is_grant = true;
	taken->grantee_roles = list_make1(named_role(create->role));
	foreach(cell, groups)
	{
		const RoleSpec *group = lfirst(cell);

		if (group->roletype == ROLESPEC_CSTRING && take_role(taken, group->rolename))
			groups = foreach_delete_current(groups, cell);
	}
	option->arg = (Node *) groups;
}

/* ALTER GROUP ... ADD USER and DROP USER */
static void
take_from_alteration(GrantRoleStmt *taken, AlterRoleStmt *alter)
{
	DefElem *option = role_grants_find_option(alter->options, "rolemembers");

	if (!option)
		return;
	taken->is_grant = alter->action > 0;
	taken->grantee_roles = by_name((List *) option->arg);
	if (take_role(taken, get_rolespec_name(alter->role)))
		alter->options = list_delete_ptr(alter->options, option);
}

/* Moves what the superuser must grant or revoke out of `statement`, into the result. */
static GrantRoleStmt *
take_grants(Node *statement)
{
	GrantRoleStmt *taken = makeNode(GrantRoleStmt);

	if (IsA(statement, GrantRoleStmt))
		take_from_grant(taken, (GrantRoleStmt *) statement);
	else if (IsA(statement, CreateRoleStmt))
		take_from_creation(taken, (CreateRoleStmt *) statement);
	else
		take_from_alteration(taken, (AlterRoleStmt *) statement);
	return taken;
}

static void
role_grants_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
					   ProcessUtilityContext source, ParamListInfo parameters,
					   QueryEnvironment *environment, DestReceiver *receiver,
					   QueryCompletion *completion)
{
	const NodeTag kind = nodeTag(planned->utilityStmt);
	GrantRoleStmt *taken = NULL;

	if ((kind == T_GrantRoleStmt || kind == T_CreateRoleStmt || kind == T_AlterRoleStmt) &&
		!XactReadOnly && !superuser() && is_rds_superuser(GetUserId()))
	{
		planned = copyObject(planned);
		taken = take_grants(planned->utilityStmt);
	}
	role_grants_next_utility(planned, text, is_read_only, source, parameters, environment, receiver,
							 completion);
	if (taken && taken->granted_roles)
	{
		const SavedUser saved = become_superuser();

		CommandCounterIncrement();
		GrantRole(make_parsestate(NULL), taken);
		restore_user(saved);
	}
}

void
init_role_grants(void)
{
	role_grants_next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = role_grants_on_utility;
}
