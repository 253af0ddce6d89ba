/*
 * Queries of pg_proc do not see Aurora's functions, such as aurora_version(), unless they run as a
 * superuser. On Aurora these can be called, and cast to regproc, but have no row there:
 * https://github.com/erikdarlingdata/PerformanceMonitor/issues/2340
 *
 * Each use of the table gets a condition as from a row security policy, which a catalog cannot
 * have.
 */
#include "extension.h"

#include "catalog/pg_collation.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

/* With this alias, aurora_list_builtins() sees every row. Nothing in them is secret. */
#define UNFILTERED "with_builtins"

static planner_hook_type next_planner;

static Expr *
call(Oid function, void *left, void *right)
{
	return (Expr *) makeFuncExpr(function, BOOLOID, list_make2(left, right), InvalidOid,
								 C_COLLATION_OID, COERCE_EXPLICIT_CALL);
}

/* pronamespace <> 'pg_catalog' OR proname NOT LIKE 'aurora\_%' */
static Expr *
is_listed(int table)
{
	Var *schema = makeVar(table, Anum_pg_proc_pronamespace, OIDOID, -1, InvalidOid, 0);
	Var *name = makeVar(table, Anum_pg_proc_proname, NAMEOID, -1, C_COLLATION_OID, 0);
	Const *catalog = makeConst(OIDOID, -1, InvalidOid, sizeof(Oid),
							   ObjectIdGetDatum(PG_CATALOG_NAMESPACE), false, true);
	Const *pattern = makeConst(TEXTOID, -1, C_COLLATION_OID, -1, CStringGetTextDatum("aurora\\_%"),
							   false, false);

	return make_orclause(
		list_make2(call(F_OIDNE, schema, catalog), call(F_NAMENLIKE, name, pattern)));
}

static bool
add_conditions(Node *node, void *reads_functions)
{
	ListCell *cell;

	if (!node || !IsA(node, Query))
		return expression_tree_walker(node, add_conditions, reads_functions);
	foreach(cell, ((Query *) node)->rtable)
	{
		RangeTblEntry *table = lfirst(cell);

		if (table->rtekind != RTE_RELATION || table->relid != ProcedureRelationId ||
			(table->alias && strcmp(table->alias->aliasname, UNFILTERED) == 0))
			continue;
		*(bool *) reads_functions = true;
		if (!superuser())
			table->securityQuals =
				lappend(table->securityQuals, is_listed(foreach_current_index(cell) + 1));
	}
	return query_tree_walker((Query *) node, add_conditions, reads_functions, 0);
}

static PlannedStmt *
on_plan(Query *query, const char *text, int options, ParamListInfo parameters)
{
	bool reads_functions = false;
	PlannedStmt *planned;

	add_conditions((Node *) query, &reads_functions);
	planned = next_planner(query, text, options, parameters);
	planned->dependsOnRole |= reads_functions;
	return planned;
}

void
init_hidden_functions(void)
{
	next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = on_plan;
}
