/*
 * Queries of pg_class see a marked relation (unlogged.c) as PostgreSQL would store an unlogged one:
 * relpersistence is 'u', and relrewrite is 0. psql, pg_dump and pg_upgrade go by that.
 *
 * The finished plan is changed, because only its scans read the columns, whatever views, functions
 * and joins the query had. Neither column has an index.
 */
#include "extension.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/fmgroids.h"

static planner_hook_type unlogged_catalog_next_planner;

static Expr *
oid_column(int table, AttrNumber column)
{
	return (Expr *) makeVar(table, column, OIDOID, -1, InvalidOid, 0);
}

/* CASE WHEN relrewrite = oid THEN shown ELSE stored END */
static Node *
if_marked(Var *stored, Expr *shown)
{
	CaseWhen *branch = makeNode(CaseWhen);
	CaseExpr *whole = makeNode(CaseExpr);

	branch->expr =
		(Expr *) makeFuncExpr(F_OIDEQ, BOOLOID,
							  list_make2(oid_column(stored->varno, Anum_pg_class_relrewrite),
										 oid_column(stored->varno, Anum_pg_class_oid)),
							  InvalidOid, InvalidOid, COERCE_EXPLICIT_CALL);
	branch->result = shown;
	whole->casetype = stored->vartype;
	whole->args = list_make1(branch);
	whole->defresult = (Expr *) stored;
	return (Node *) whole;
}

static Expr *
shown_persistence(void)
{
	return (Expr *) makeConst(CHAROID, -1, InvalidOid, sizeof(char),
							  CharGetDatum(RELPERSISTENCE_UNLOGGED), false, true);
}

static Expr *
shown_rewrite(void)
{
	return (Expr *) makeConst(OIDOID, -1, InvalidOid, sizeof(Oid), ObjectIdGetDatum(InvalidOid),
							  false, true);
}

static Expr *
shown_row(Var *stored)
{
	FieldStore *row = makeNode(FieldStore);

	row->arg = (Expr *) copyObject(stored);
	row->newvals = list_make2(shown_persistence(), shown_rewrite());
	row->fieldnums = list_make2_int(Anum_pg_class_relpersistence, Anum_pg_class_relrewrite);
	row->resulttype = stored->vartype;
	return (Expr *) row;
}

/* Every Var of a scan node is a column of the scanned table. */
static Node *
replace_columns(Node *node, void *unused)
{
	Var *column = (Var *) node;

	if (!node || !IsA(node, Var))
		return expression_tree_mutator(node, replace_columns, unused);
	switch (column->varattno)
	{
		case Anum_pg_class_relpersistence:
			return if_marked(column, shown_persistence());
		case Anum_pg_class_relrewrite:
			return if_marked(column, shown_rewrite());
		case InvalidAttrNumber:
			return if_marked(column, shown_row(column));
		default:
			return node;
	}
}

static void visit(Plan *plan, List *range_table);

static void
visit_all(List *plans, List *range_table)
{
	ListCell *cell;

	foreach(cell, plans)
		visit(lfirst(cell), range_table);
}

static void
visit(Plan *plan, List *range_table)
{
	if (!plan)
		return;
	check_stack_depth();
	switch (nodeTag(plan))
	{
		case T_SeqScan:
		case T_IndexScan:
		case T_BitmapHeapScan:
		case T_TidScan:
		case T_TidRangeScan:
		case T_SampleScan:
			if (rt_fetch(((Scan *) plan)->scanrelid, range_table)->relid != RelationRelationId)
				break;
			plan->targetlist = (List *) replace_columns((Node *) plan->targetlist, NULL);
			plan->qual = (List *) replace_columns((Node *) plan->qual, NULL);
			break;
		case T_Append:
			visit_all(((Append *) plan)->appendplans, range_table);
			break;
		case T_MergeAppend:
			visit_all(((MergeAppend *) plan)->mergeplans, range_table);
			break;
		case T_CustomScan:
			visit_all(((CustomScan *) plan)->custom_plans, range_table);
			break;
		case T_SubqueryScan:
			visit(((SubqueryScan *) plan)->subplan, range_table);
			break;
		default:
			break;
	}
	visit(plan->lefttree, range_table);
	visit(plan->righttree, range_table);
}

static PlannedStmt *
unlogged_catalog_on_plan(Query *query, const char *text, int options, ParamListInfo parameters)
{
	PlannedStmt *planned = unlogged_catalog_next_planner(query, text, options, parameters);

	if (list_member_oid(planned->relationOids, RelationRelationId))
	{
		visit(planned->planTree, planned->rtable);
		visit_all(planned->subplans, planned->rtable);
	}
	return planned;
}

void
init_unlogged_catalog(void)
{
	unlogged_catalog_next_planner = planner_hook ? planner_hook : standard_planner;
	planner_hook = unlogged_catalog_on_plan;
}
