/*
 * The attribute REPLICATION follows membership of rds_replication, direct or through other roles.
 *
 * PostgreSQL does not inherit attributes. So the members are listed before and after each command
 * that can change a membership: roles that joined get the attribute, roles that left lose it. A
 * role that got it by ALTER ROLE and never was a member keeps it.
 *
 * On Aurora the members do not have the attribute, and only superusers do. The system views
 * show that. No user can read pg_authid itself.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "commands/user.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_node.h"
#include "parser/parsetree.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/catcache.h"
#include "utils/syscache.h"

enum { MEMBERS_LOCK = 1 }; /* a sub-object of the role that PostgreSQL itself never locks */

static planner_hook_type membership_next_planner;

/* `roles` and all their members. `grants` counts the rows of pg_auth_members that lead to them. */
static List *
with_members(List *roles, int *grants)
{
	for (int i = 0; i < list_length(roles); i++)
	{
		CatCList *rows =
			SearchSysCacheList1(AUTHMEMROLEMEM, ObjectIdGetDatum(list_nth_oid(roles, i)));

		for (int n = 0; n < rows->n_members; n++)
		{
			Form_pg_auth_members row = (Form_pg_auth_members) GETSTRUCT(&rows->members[n]->tuple);

			roles = list_append_unique_oid(roles, row->member);
		}
		if (grants)
			*grants += rows->n_members;
		ReleaseSysCacheList(rows);
	}
	return roles;
}

ReplicationMembers
list_replication_members(void)
{
	ReplicationMembers found = {.group = get_role_oid(RDS_REPLICATION, true)};

	if (OidIsValid(found.group))
		found.roles = with_members(list_make1_oid(found.group), &found.grants);
	return found;
}

void
set_role_attribute(char *role, DefElem *attribute)
{
	AlterRoleStmt *alter = makeNode(AlterRoleStmt);
	SavedUser saved;

	alter->role = makeNode(RoleSpec);
	alter->role->roletype = ROLESPEC_CSTRING;
	alter->role->rolename = role;
	alter->role->location = -1;
	alter->options = list_make1(attribute);
	alter->action = +1;
	saved = become_superuser();
	AlterRole(make_parsestate(NULL), alter);
	restore_user(saved);
}

static void
set_replication(Oid role, bool wanted)
{
	char *name = GetUserNameFromId(role, true); /* NULL: it was dropped */

	if (!name || IsReservedName(name) || superuser_arg(role) || role == integration_role() ||
		has_rolreplication(role) == wanted)
		return;
	set_role_attribute(name, makeDefElem("isreplication", (Node *) makeBoolean(wanted), -1));
}

bool
changes_membership(NodeTag kind)
{
	/* AlterRoleStmt is also ALTER GROUP; DROP OWNED revokes what the role has granted. */
	return kind == T_GrantRoleStmt || kind == T_CreateRoleStmt || kind == T_AlterRoleStmt ||
		   kind == T_DropRoleStmt || kind == T_DropOwnedStmt;
}

void
sync_replication_attribute(ReplicationMembers before)
{
	ReplicationMembers after;
	List *left;
	ListCell *cell;

	CommandCounterIncrement();
	after = list_replication_members();
	if (!OidIsValid(before.group) ||
		(after.grants == before.grants && equal(after.roles, before.roles)))
		return;

	/*
	 * One such transaction at a time, until it ends: two that each revoke one of a role's two
	 * memberships would otherwise both see the other one remain.
	 */
	LockSharedObject(AuthIdRelationId, before.group, MEMBERS_LOCK, ExclusiveLock);
	after = list_replication_members();

	/* Include their current members: one may have joined while we waited for the lock. */
	left = with_members(list_difference_oid(before.roles, after.roles), NULL);
	foreach(cell, list_difference_oid(left, after.roles))
		set_replication(lfirst_oid(cell), false);
	foreach(cell, list_difference_oid(after.roles, before.roles))
		set_replication(lfirst_oid(cell), true);
}

/* --- what the system views show -------------------------------------------------------------- */

static void
show_superuser_for_replication(Query *view)
{
	ListCell *cell;

	foreach(cell, view->targetList)
	{
		Var *column = (Var *) lfirst_node(TargetEntry, cell)->expr;

		if (IsA(column, Var) && column->varlevelsup == 0 &&
			column->varattno == Anum_pg_authid_rolreplication &&
			rt_fetch(column->varno, view->rtable)->relid == AuthIdRelationId)
			column->varattno = column->varattnosyn = Anum_pg_authid_rolsuper;
	}
}

/* The rewriter leaves a view's OID in the entry of its subquery. */
static bool
hide_attribute(Node *node, void *unused)
{
	if (!node)
		return false;
	if (IsA(node, RangeTblEntry))
	{
		const RangeTblEntry *entry = (RangeTblEntry *) node;

		if (entry->rtekind == RTE_SUBQUERY && OidIsValid(entry->relid))
			show_superuser_for_replication(entry->subquery);
		return false;
	}
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, hide_attribute, unused, QTW_EXAMINE_RTES_BEFORE);
	return expression_tree_walker(node, hide_attribute, unused);
}

static PlannedStmt *
membership_on_plan(Query *query, const char *text, int options, ParamListInfo parameters)
{
	hide_attribute((Node *) query, NULL);
	return membership_next_planner(query, text, options, parameters);
}

void
init_membership(void)
{
	membership_next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = membership_on_plan;
}
