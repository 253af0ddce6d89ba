/*
 * Users' code never runs with the rights of a superuser, or of a session that Boreal has opened.
 *
 * Boreal is a superuser in the agent's sessions, in the apply workers of blue/green, in the scripts
 * of trusted extensions, in its SECURITY DEFINER functions and in pg_upgrade. Users' code gets
 * there in many ways: the planner alone evaluates the constant calls in a table's indexes. So the
 * rule is enforced here, for every statement. A lesser owner is any role but a superuser.
 *
 * - A function of a lesser owner runs as that owner, in a security-restricted operation, as in
 *   VACUUM. It cannot change roles, and its changes of settings are undone. In an extension's
 * script it is refused, because the script might execute its result.
 * - An extension's immutable function that takes a string runs likewise, as a role without
 *   privileges. Users choose its arguments in their indexes, and some execute them as SQL, as
 *   PostGIS's map algebra does.
 * - A view or a foreign table of a lesser owner is refused, and so is a write to such an owner's
 *   table. Their expressions can call built-in functions directly, and those have no hook.
 * - An event trigger of a lesser owner is skipped. Even as its owner it could change objects
 *   between two commands of an extension's script.
 * - For the role of a blue/green comparison, users' functions return NULL. It needs none of them.
 *
 * A session of a lesser role asks for the first three with boreal.run_as_owner. That gives it no
 * right: a function is refused unless the role could also become its owner by SET ROLE.
 */
#include "extension.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "executor/executor.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/plancat.h"
#include "optimizer/planner.h"
#include "parser/parse_coerce.h"
#include "tcop/pquery.h"
#include "utils/acl.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef enum CallMode {
	CALL_AS_USUAL,
	CALL_AS_OWNER,
	CALL_UNPRIVILEGED,
	CALL_SKIPPED,
	CALL_RETURNS_NULL
} CallMode;

static bool run_as_owner;

/* Passed from the hook to the call, which follows it at once. */
static PGFunction pending_function;
static Oid pending_owner;

static needs_fmgr_hook_type next_needs_hook;
static fmgr_hook_type next_call_hook;
static object_access_hook_type next_access;
static planner_hook_type next_planner;
static get_relation_info_hook_type next_relation_info;
static ExecutorCheckPerms_hook_type next_check_permissions;

/*
 * The current user is not enough to go by. A function's SET clause can choose a lesser role or
 * session user, which its body would then reset. A security-restricted operation forbids that.
 */
static bool
has_boreals_rights(void)
{
	return superuser() ||
		   (!InSecurityRestrictedOperation() &&
			(run_as_owner || superuser_arg(GetAuthenticatedUserId()) || is_comparing()));
}

/* --- functions ------------------------------------------------------------------------------- */

/*
 * A generated column may call a volatile SQL function whose inlined body is immutable, so
 * pg_upgrade's CREATE TABLE must be able to inline it. Only a domain's check could execute it
 * there. major_upgrade/obstacles.py refuses a check that calls one without depending on it.
 */
static bool
is_only_inlined(Form_pg_proc function)
{
	Relation catalog;
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple tuple;
	bool may_execute = false;

	if (!IsBinaryUpgrade || !ActivePortal || ActivePortal->commandTag != CMDTAG_CREATE_TABLE ||
		function->prolang != SQLlanguageId || function->provolatile == PROVOLATILE_IMMUTABLE)
		return false;
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(ProcedureRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(function->oid));
	catalog = table_open(DependRelationId, AccessShareLock);
	scan = systable_beginscan(catalog, DependReferenceIndexId, true, NULL, 2, keys);
	while (!may_execute && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		const Form_pg_depend user = (Form_pg_depend) GETSTRUCT(tuple);

		may_execute = user->classid == ConstraintRelationId &&
					  OidIsValid(GetSysCacheOid1(CONSTROID, Anum_pg_constraint_contypid,
												 ObjectIdGetDatum(user->objid)));
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return !may_execute;
}

/* Only a superuser can have written such a function, whoever owns it now. */
static bool
is_compiled(Form_pg_proc function)
{
	return function->prolang == ClanguageId || function->prolang == INTERNALlanguageId;
}

static bool
is_users_code(Form_pg_proc function)
{
	return !is_compiled(function) && !superuser_arg(function->proowner);
}

/* A function in SQL executes no text itself, and the functions that it calls come here too. */
static bool
may_execute_argument(Form_pg_proc function)
{
	if (function->provolatile != PROVOLATILE_IMMUTABLE || function->prosecdef ||
		function->prolang == SQLlanguageId)
		return false;
	for (int i = 0; i < function->pronargs; i++)
	{
		const Oid type = function->proargtypes.values[i], element = get_element_type(type);

		if (TypeCategory(OidIsValid(element) ? element : type) == TYPCATEGORY_STRING)
			return true;
	}
	return false;
}

static CallMode
choose_mode(Form_pg_proc function)
{
	if (function->prorettype == EVENT_TRIGGEROID)
		return (superuser() || superuser_arg(command_user) ||
				superuser_arg(GetAuthenticatedUserId())) &&
					   !superuser_arg(function->proowner)
				   ? CALL_SKIPPED
				   : CALL_AS_USUAL;
	if (!has_boreals_rights())
		return CALL_AS_USUAL;
	if (!is_compiled(function) && is_comparing())
		return CALL_RETURNS_NULL;
	if (is_users_code(function))
		return is_only_inlined(function) ? CALL_AS_USUAL : CALL_AS_OWNER;
	return !creating_extension && may_execute_argument(function) ? CALL_UNPRIVILEGED
																 : CALL_AS_USUAL;
}

static CallMode
call_mode(Oid function, Oid *owner)
{
	HeapTuple tuple;
	CallMode mode;

	if (function < FirstNormalObjectId ||
		!HeapTupleIsValid(tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function))))
		return CALL_AS_USUAL;
	mode = choose_mode((Form_pg_proc) GETSTRUCT(tuple));
	*owner = ((Form_pg_proc) GETSTRUCT(tuple))->proowner;
	ReleaseSysCache(tuple);
	return mode;
}

/* True also keeps the planner from inlining the function. */
static bool
needs_call_hook(Oid function)
{
	Oid owner;

	return call_mode(function, &owner) != CALL_AS_USUAL ||
		   (next_needs_hook && next_needs_hook(function));
}

/* After an error, the abort restores the user and the settings. */
static Datum
call_as(Oid role, FunctionCallInfo call)
{
	SavedUser saved;
	Datum result;
	int level;

	call->flinfo->fn_addr = pending_function;
	GetUserIdAndSecContext(&saved.user, &saved.context);
	SetUserIdAndSecContext(role, saved.context | SECURITY_RESTRICTED_OPERATION);
	level = NewGUCNestLevel();
	result = FunctionCallInvoke(call);
	AtEOXact_GUC(false, level);
	restore_user(saved);
	return result;
}

static void
refuse_call(Oid function, Oid owner)
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied to run function %s of role \"%s\"",
						   get_func_name(function), GetUserNameFromId(owner, false))));
}

/* A role that administers another can grant itself the right to become it. */
static Datum
call_as_owner(FunctionCallInfo call)
{
	const Oid login = GetAuthenticatedUserId(), owner = pending_owner;

	call->flinfo->fn_addr = pending_function;
	if (!superuser() && GetUserId() != owner && !member_can_set_role(login, owner) &&
		!OidIsValid(select_best_admin(login, owner)))
		refuse_call(call->flinfo->fn_oid, owner);
	return call_as(owner, call);
}

static Datum
call_unprivileged(FunctionCallInfo call)
{
	return call_as(UNPRIVILEGED_ROLE, call);
}

static Datum
skip_call(FunctionCallInfo call)
{
	call->flinfo->fn_addr = pending_function;
	return (Datum) 0;
}

static Datum
return_null(FunctionCallInfo call)
{
	call->isnull = true;
	return skip_call(call);
}

static void
on_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	static const PGFunction replacements[] = {[CALL_AS_OWNER] = call_as_owner,
											  [CALL_UNPRIVILEGED] = call_unprivileged,
											  [CALL_SKIPPED] = skip_call,
											  [CALL_RETURNS_NULL] = return_null};
	CallMode mode;

	if (next_call_hook)
		next_call_hook(event, function, private);
	if (event != FHET_START ||
		(mode = call_mode(function->fn_oid, &pending_owner)) == CALL_AS_USUAL)
		return;
	pending_function = function->fn_addr;
	function->fn_addr = replacements[mode];
}

/* This precedes the call. In the call's hook, a SECURITY DEFINER function has changed the user. */
static void
on_access(ObjectAccessType access, Oid catalog, Oid object, int column, void *argument)
{
	if (access == OAT_FUNCTION_EXECUTE && creating_extension && superuser())
	{
		HeapTuple tuple = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(object));

		if (tuple && is_users_code((Form_pg_proc) GETSTRUCT(tuple)))
			refuse_call(object, ((Form_pg_proc) GETSTRUCT(tuple))->proowner);
	}
	if (next_access)
		next_access(access, catalog, object, column, argument);
}

/* --- relations ------------------------------------------------------------------------------- */

static void
check_relation(Oid relation, bool is_written)
{
	HeapTuple tuple;
	Form_pg_class row;

	if (relation < FirstNormalObjectId ||
		!HeapTupleIsValid(tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relation))))
		return;
	row = (Form_pg_class) GETSTRUCT(tuple);
	if ((is_written || row->relkind == RELKIND_VIEW || row->relkind == RELKIND_FOREIGN_TABLE) &&
		!superuser_arg(row->relowner))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to %s \"%s\" with Boreal's rights",
							   is_written ? "write to" : "read", NameStr(row->relname)),
						errdetail("It could run code of its owner, \"%s\".",
								  GetUserNameFromId(row->relowner, false))));
	ReleaseSysCache(tuple);
}

/* The rewriter leaves a view's OID in the entry of its subquery. */
static bool
check_query(Node *node, void *unused)
{
	if (!node)
		return false;
	if (IsA(node, RangeTblEntry))
	{
		check_relation(((RangeTblEntry *) node)->relid, false);
		return false;
	}
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, check_query, unused, QTW_EXAMINE_RTES_BEFORE);
	return expression_tree_walker(node, check_query, unused);
}

/* The planner evaluates a view's stable functions for its estimates. */
static PlannedStmt *
on_plan(Query *query, const char *text, int options, ParamListInfo parameters)
{
	if (has_boreals_rights())
		check_query((Node *) query, NULL);
	return next_planner(query, text, options, parameters);
}

/* A foreign table may be a partition, and its wrapper may connect for an estimate. */
static void
on_relation_info(PlannerInfo *root, Oid relation, bool is_parent, RelOptInfo *info)
{
	if (has_boreals_rights())
		check_relation(relation, false);
	if (next_relation_info)
		next_relation_info(root, relation, is_parent, info);
}

/* A cached plan may have been made for another user. COPY is checked here too. */
static bool
on_check_permissions(List *entries, List *permissions, bool reports)
{
	ListCell *cell;

	if (has_boreals_rights())
	{
		foreach(cell, entries)
			check_relation(lfirst_node(RangeTblEntry, cell)->relid, false);
		foreach(cell, permissions)
		{
			const RTEPermissionInfo *needed = lfirst(cell);

			if (needed->requiredPerms & (ACL_INSERT | ACL_UPDATE | ACL_DELETE))
				check_relation(needed->relid, true);
		}
	}
	return !next_check_permissions || next_check_permissions(entries, permissions, reports);
}

void
init_owner_rights(void)
{
	DefineCustomBoolVariable(
		"boreal.run_as_owner", "Runs users' functions as their owners, and refuses their views.",
		NULL, &run_as_owner, false, PGC_BACKEND, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
	next_needs_hook = needs_fmgr_hook;
	needs_fmgr_hook = needs_call_hook;
	next_call_hook = fmgr_hook;
	fmgr_hook = on_call;
	next_access = object_access_hook;
	object_access_hook = on_access;
	next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = on_plan;
	next_relation_info = get_relation_info_hook;
	get_relation_info_hook = on_relation_info;
	next_check_permissions = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = on_check_permissions;
}
