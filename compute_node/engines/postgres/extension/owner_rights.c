/*
 * Users' code never runs with the rights of a superuser, or of a session that Boreal has opened.
 *
 * Boreal is a superuser in the agent's sessions, in the apply workers of blue/green, in the scripts
 * of trusted extensions, in its SECURITY DEFINER functions and in pg_upgrade. Users' code gets
 * there in many ways: the planner alone evaluates the constant calls in a table's indexes. So the
 * rule is enforced here, for every statement. A lesser owner is any role but a superuser.
 *
 * To lower the rights is to change to another role in a security-restricted operation, as VACUUM
 * does. Code cannot change roles there, and its changes of settings are undone.
 *
 * - A query on one lesser owner's tables is planned as that owner.
 * - An apply worker evaluates the calls in a table's indexes as the table's owner.
 * - Elsewhere a function of a lesser owner runs as that owner. In an extension's script it is
 *   refused, because the script might execute its result.
 * - Elsewhere an extension's immutable function runs as a role without privileges. The planner
 *   calls it with a user's arguments, which it may execute as SQL or convert to a user's domain.
 * - A view or a foreign table of a lesser owner is refused, and so is a write to such an owner's
 *   table. Their expressions can call built-in functions directly, and those have no hook.
 * - An event trigger of a lesser owner is skipped. Even as its owner it could change objects
 *   between two commands of an extension's script.
 * - In a blue/green comparison and in pg_upgrade (binary_upgrade.c), users' functions return NULL.
 *   Neither needs their results.
 *
 * A session of a lesser role asks for the same with boreal.run_as_owner. That gives it no right:
 * it becomes an owner only if it could also do so by SET ROLE.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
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
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef enum CallMode { CALL_AS_USUAL, CALL_AS_ROLE, CALL_SKIPPED, CALL_RETURNS_NULL } CallMode;

typedef struct SavedRights
{
	SavedUser user;
	int settings_level;
} SavedRights;

static bool run_as_owner;
static bool is_planning; /* in plan_as */

/* The function that an expression is about to look up, in order to execute it. */
static Oid prepared_function;

/* Passed from the hook to the call, which follows it at once. */
static PGFunction pending_function;
static Oid pending_role;

static needs_fmgr_hook_type next_needs_hook;
static fmgr_hook_type next_call_hook;
static object_access_hook_type owner_rights_next_access;
static planner_hook_type owner_rights_next_planner;
static get_relation_info_hook_type owner_rights_next_relation_info;
static ExecutorCheckPerms_hook_type owner_rights_next_check_permissions;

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

/* A role that administers another can grant itself the right to become it. */
static bool
may_become(Oid role)
{
	const Oid login = GetAuthenticatedUserId();

	return superuser() || is_comparing() || role == UNPRIVILEGED_ROLE || role == GetUserId() ||
		   member_can_set_role(login, role) || OidIsValid(select_best_admin(login, role));
}

static SavedRights
lower_rights(Oid role)
{
	SavedRights saved;

	GetUserIdAndSecContext(&saved.user.user, &saved.user.context);
	SetUserIdAndSecContext(role, saved.user.context | SECURITY_RESTRICTED_OPERATION);
	saved.settings_level = NewGUCNestLevel();
	return saved;
}

/* After an error, the abort does this. */
static void
restore_rights(SavedRights saved)
{
	AtEOXact_GUC(false, saved.settings_level);
	restore_user(saved.user);
}

/* --- functions ------------------------------------------------------------------------------- */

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

/* Whether the planner calls it for constant arguments, with the rights of whoever plans. */
static bool
is_foldable(Form_pg_proc function)
{
	return function->provolatile == PROVOLATILE_IMMUTABLE && !function->prosecdef;
}

static bool
skips_event_triggers(void)
{
	return superuser() || superuser_arg(command_user) || superuser_arg(GetAuthenticatedUserId()) ||
		   is_comparing() || GetSessionUserId() == integration_role();
}

/*
 * pg_upgrade restores the privileges last, so until then anyone could call a closed function. It
 * needs the compiled functions that read constants, or fit a partition's bound to its column.
 */
static bool
returns_null(Form_pg_proc function, bool is_in_expression)
{
	if (!IsBinaryUpgrade)
		return !is_compiled(function) && is_comparing();
	return is_in_expression ? !is_compiled(function) || !is_foldable(function)
							: is_users_code(function);
}

/* The role to which a call from Boreal's rights is lowered; InvalidOid if it is not. */
static Oid
role_for_call(Form_pg_proc function, bool is_in_expression)
{
	const Oid table_owner = function->prosecdef ? InvalidOid : applied_table_owner();

	if (is_in_expression && OidIsValid(table_owner) && !superuser_arg(table_owner))
		return table_owner;
	if (is_users_code(function))
		return function->proowner;
	return is_in_expression && is_foldable(function) && !creating_extension ? UNPRIVILEGED_ROLE
																			: InvalidOid;
}

/* A call that is not in an expression is PostgreSQL's own, for a type or an index method. */
static CallMode
call_mode(Oid id, bool is_in_expression, Oid *role)
{
	HeapTuple tuple;
	Form_pg_proc function;
	CallMode mode = CALL_AS_USUAL;

	if (id < FirstNormalObjectId ||
		!HeapTupleIsValid(tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(id))))
		return CALL_AS_USUAL;
	function = (Form_pg_proc) GETSTRUCT(tuple);
	if (function->prorettype == EVENT_TRIGGEROID)
	{
		if (skips_event_triggers() && !superuser_arg(function->proowner))
			mode = CALL_SKIPPED;
	}
	else if (returns_null(function, is_in_expression))
		mode = CALL_RETURNS_NULL;
	else if (has_boreals_rights() && OidIsValid(*role = role_for_call(function, is_in_expression)))
		mode = CALL_AS_ROLE;
	ReleaseSysCache(tuple);
	return mode;
}

/*
 * An index or a generated column may call a volatile SQL function whose inlined body is immutable,
 * so pg_upgrade must be able to inline it. It does not execute it.
 */
static bool
must_be_inlined(Oid function)
{
	return IsBinaryUpgrade && function != prepared_function &&
		   GetSysCacheOid1(PROCOID, Anum_pg_proc_prolang, ObjectIdGetDatum(function)) ==
			   SQLlanguageId &&
		   func_volatile(function) != PROVOLATILE_IMMUTABLE;
}

/*
 * True also keeps the planner from inlining the function. Within plan_as, the inlined body would
 * be executed with the rights from before, and might not be found on Boreal's search path.
 */
static bool
needs_call_hook(Oid function)
{
	Oid role;
	const bool is_needed = function >= FirstNormalObjectId &&
						   (is_planning || call_mode(function, true, &role) != CALL_AS_USUAL) &&
						   !must_be_inlined(function);

	prepared_function = InvalidOid;
	return is_needed || (next_needs_hook && next_needs_hook(function));
}

static void
refuse_call(Oid function, Oid owner)
{
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied to run function %s of role \"%s\"",
						   get_func_name(function), GetUserNameFromId(owner, false))));
}

Datum
call_function_as(Oid role, PGFunction function, FunctionCallInfo call)
{
	const SavedRights saved = lower_rights(role);
	const Datum result = function(call);

	restore_rights(saved);
	return result;
}

static Datum
call_as_role(FunctionCallInfo call)
{
	const Oid role = pending_role;

	call->flinfo->fn_addr = pending_function;
	if (!may_become(role))
		refuse_call(call->flinfo->fn_oid, role);
	return call_function_as(role, call->flinfo->fn_addr, call);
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
owner_rights_on_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	static const PGFunction replacements[] = {[CALL_AS_ROLE] = call_as_role,
											  [CALL_SKIPPED] = skip_call,
											  [CALL_RETURNS_NULL] = return_null};
	/* An operator class passes its options as a constant in that field. */
	const bool is_in_expression = function->fn_expr && !IsA(function->fn_expr, Const);
	CallMode mode;

	if (next_call_hook)
		next_call_hook(event, function, private);
	if (event != FHET_START ||
		(mode = call_mode(function->fn_oid, is_in_expression, &pending_role)) == CALL_AS_USUAL)
		return;
	pending_function = function->fn_addr;
	function->fn_addr = replacements[mode];
}

/* This precedes the call. In the call's hook, a SECURITY DEFINER function has changed the user. */
static void
owner_rights_on_access(ObjectAccessType access, Oid catalog, Oid object, int column, void *argument)
{
	if (access == OAT_FUNCTION_EXECUTE)
		prepared_function = object;
	if (access == OAT_FUNCTION_EXECUTE && creating_extension && superuser())
	{
		HeapTuple tuple = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(object));

		if (tuple && is_users_code((Form_pg_proc) GETSTRUCT(tuple)))
			refuse_call(object, ((Form_pg_proc) GETSTRUCT(tuple))->proowner);
	}
	if (owner_rights_next_access)
		owner_rights_next_access(access, catalog, object, column, argument);
}

/* --- relations ------------------------------------------------------------------------------- */

Oid
relation_owner(Oid relation)
{
	return GetSysCacheOid1(RELOID, Anum_pg_class_relowner, ObjectIdGetDatum(relation));
}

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

/* Checks the relations that are read for an entry, and appends their lesser owners, each once. */
static List *
check_entry(List *owners, const RangeTblEntry *entry)
{
	ListCell *cell;

	if (entry->relid < FirstNormalObjectId)
		return owners;
	foreach(cell, entry->inh ? find_all_inheritors(entry->relid, AccessShareLock, NULL)
							 : list_make1_oid(entry->relid))
	{
		const Oid owner = relation_owner(lfirst_oid(cell));

		check_relation(lfirst_oid(cell), false);
		if (!superuser_arg(owner))
			owners = list_append_unique_oid(owners, owner);
	}
	return owners;
}

/* The rewriter leaves a view's OID in the entry of its subquery. `owners` points to a list. */
static bool
check_query(Node *node, void *owners)
{
	if (!node)
		return false;
	if (IsA(node, RangeTblEntry))
	{
		*(List **) owners = check_entry(*(List **) owners, (RangeTblEntry *) node);
		return false;
	}
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, check_query, owners, QTW_EXAMINE_RTES_BEFORE);
	return expression_tree_walker(node, check_query, owners);
}

PlannedStmt *
plan_as(Oid role, planner_hook_type planner, Query *query, const char *text, int options,
		ParamListInfo parameters)
{
	const bool was_planning = is_planning;
	const SavedRights saved = lower_rights(role);
	PlannedStmt *volatile plan;

	is_planning = true;
	PG_TRY();
	{
		plan = planner(query, text, options, parameters);
	}
	PG_FINALLY();
	{
		is_planning = was_planning;
	}
	PG_END_TRY();
	restore_rights(saved);
	return plan;
}

/*
 * The planner evaluates a view's stable functions for its estimates, and the constant calls in a
 * table's indexes, statistics and partition keys. Only the table's owner is sure to have the
 * privileges for those. With several owners, each call is lowered by itself.
 */
static PlannedStmt *
owner_rights_on_plan(Query *query, const char *text, int options, ParamListInfo parameters)
{
	List *owners = NIL;

	if (has_boreals_rights())
		check_query((Node *) query, &owners);
	if (list_length(owners) == 1 && may_become(linitial_oid(owners)))
		return plan_as(linitial_oid(owners), owner_rights_next_planner, query, text, options,
					   parameters);
	return owner_rights_next_planner(query, text, options, parameters);
}

/* A foreign table may have just become a partition, and its wrapper may connect for an estimate. */
static void
owner_rights_on_relation_info(PlannerInfo *root, Oid relation, bool is_parent, RelOptInfo *info)
{
	if (has_boreals_rights())
		check_relation(relation, false);
	if (owner_rights_next_relation_info)
		owner_rights_next_relation_info(root, relation, is_parent, info);
}

/* A cached plan may have been made for another user. COPY is checked here too. */
static bool
owner_rights_on_check_permissions(List *entries, List *permissions, bool reports)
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
	return !owner_rights_next_check_permissions ||
		   owner_rights_next_check_permissions(entries, permissions, reports);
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
	fmgr_hook = owner_rights_on_call;
	owner_rights_next_access = object_access_hook;
	object_access_hook = owner_rights_on_access;
	owner_rights_next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = owner_rights_on_plan;
	owner_rights_next_relation_info = get_relation_info_hook;
	get_relation_info_hook = owner_rights_on_relation_info;
	owner_rights_next_check_permissions = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = owner_rights_on_check_permissions;
}
