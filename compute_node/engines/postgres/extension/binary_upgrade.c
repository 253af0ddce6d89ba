/*
 * Lets pg_upgrade restore a schema without running users' code.
 *
 * It restores as a superuser, and grants and revokes privileges last. Users' code would therefore
 * have too many rights as the superuser, and the wrong ones as its owner. It needs none of that
 * code: the tables are still empty, and expressions are stored as they were written.
 *
 * - Users' functions return NULL (owner_rights.c), so the planner folds their calls to NULL.
 * - A domain's checks would run for each constant and statistic of the domain, and can call
 *   built-in functions, which have no hook. They are disabled here once they are created, and
 *   major_upgrade/preserved.py enables them afterwards.
 * - A partition key that folds to NULL would be refused as a constant. It is created inside a CASE
 *   that cannot be folded, and then stored without it.
 */
#include "extension.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_partitioned_table.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_type.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define DISABLED_CHECK '-' /* a contype that PostgreSQL ignores */

static ProcessUtility_hook_type binary_upgrade_next_utility;

/* --- domains --------------------------------------------------------------------------------- */

/*
 * Inserts a copy of `check` that is always true. The parser stores another conversion for
 * JSON_VALUE if a domain has no check at all.
 */
static void
add_placeholder(Relation catalog, HeapTuple check)
{
	const Oid id = GetNewOidWithIndex(catalog, ConstraintOidIndexId, Anum_pg_constraint_oid);
	int column = Anum_pg_constraint_conbin;
	Datum always = CStringGetTextDatum(nodeToString(makeBoolConst(true, false)));
	bool is_null = false;
	HeapTuple tuple =
		heap_modify_tuple_by_cols(check, RelationGetDescr(catalog), 1, &column, &always, &is_null);
	Form_pg_constraint row = (Form_pg_constraint) GETSTRUCT(tuple);

	row->oid = id;
	namestrcpy(&row->conname, psprintf("boreal_placeholder_%u", id));
	CatalogTupleInsert(catalog, tuple);
}

static void
disable_checks(List *domain_name)
{
	const Oid domain = typenameTypeId(NULL, makeTypeNameFromNameList(domain_name));
	Relation catalog = table_open(ConstraintRelationId, RowExclusiveLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple, check = NULL;

	ScanKeyInit(&key, Anum_pg_constraint_contypid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(domain));
	scan = systable_beginscan(catalog, ConstraintTypidIndexId, true, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (((Form_pg_constraint) GETSTRUCT(tuple))->contype == CONSTRAINT_CHECK)
		{
			HeapTuple disabled = heap_copytuple(tuple);

			check = heap_copytuple(tuple);
			((Form_pg_constraint) GETSTRUCT(disabled))->contype = DISABLED_CHECK;
			CatalogTupleUpdate(catalog, &disabled->t_self, disabled);
		}
	systable_endscan(scan);
	if (check)
		add_placeholder(catalog, check);
	table_close(catalog, RowExclusiveLock);
}

/* --- partition keys -------------------------------------------------------------------------- */

static bool
find_column(Node *node, void *found)
{
	if (node && IsA(node, ColumnRef))
	{
		*(Node **) found = node;
		return true;
	}
	return raw_expression_tree_walker(node, find_column, found);
}

/* CASE WHEN column IS NULL THEN key ELSE key END has the key's type, collation and dependencies. */
static Node *
wrapped_key(Node *key)
{
	Node *column = key; /* a key without a column is tested itself */
	NullTest *test = makeNode(NullTest);
	CaseWhen *branch = makeNode(CaseWhen);
	CaseExpr *whole = makeNode(CaseExpr);

	find_column(key, &column);
	test->arg = copyObject((Expr *) column);
	test->nulltesttype = IS_NULL;
	branch->expr = (Expr *) test;
	branch->result = copyObject((Expr *) key);
	whole->args = list_make1(branch);
	whole->defresult = (Expr *) key;
	return (Node *) whole;
}

/* Wraps the key's expressions, and returns whether it has any. */
static bool
wrap_key(PartitionSpec *key)
{
	bool has_expression = false;
	ListCell *cell;

	foreach(cell, key->partParams)
	{
		PartitionElem *part = lfirst(cell);

		if (part->expr)
		{
			part->expr = wrapped_key(part->expr);
			has_expression = true;
		}
	}
	return has_expression;
}

static void
unwrap_key(const RangeVar *table)
{
	int column = Anum_pg_partitioned_table_partexprs;
	Relation catalog = table_open(PartitionedRelationId, RowExclusiveLock);
	HeapTuple tuple =
		SearchSysCacheCopy1(PARTRELID, ObjectIdGetDatum(RangeVarGetRelid(table, NoLock, false)));
	Datum stored = SysCacheGetAttrNotNull(PARTRELID, tuple, column);
	List *expressions = stringToNode(TextDatumGetCString(stored));
	bool is_null = false;
	ListCell *cell;

	foreach(cell, expressions)
		lfirst(cell) = lfirst_node(CaseExpr, cell)->defresult;
	stored = CStringGetTextDatum(nodeToString(expressions));
	tuple =
		heap_modify_tuple_by_cols(tuple, RelationGetDescr(catalog), 1, &column, &stored, &is_null);
	CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
	table_close(catalog, RowExclusiveLock);
}

/* --- the hook -------------------------------------------------------------------------------- */

static void
binary_upgrade_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
						  ProcessUtilityContext source, ParamListInfo parameters,
						  QueryEnvironment *environment, DestReceiver *receiver,
						  QueryCompletion *completion)
{
	const Node *statement = planned->utilityStmt;
	List *domain = NIL;
	RangeVar *wrapped_table = NULL;

	if (IsA(statement, CreateDomainStmt))
		domain = ((const CreateDomainStmt *) statement)->domainname;
	else if (IsA(statement, AlterDomainStmt))
		domain = ((const AlterDomainStmt *) statement)->typeName;
	else if (IsA(statement, CreateStmt) && ((const CreateStmt *) statement)->partspec)
	{
		planned = copyObject(planned);
		if (wrap_key(((CreateStmt *) planned->utilityStmt)->partspec))
			wrapped_table = ((const CreateStmt *) statement)->relation;
	}
	binary_upgrade_next_utility(planned, text, is_read_only, source, parameters, environment,
								receiver, completion);
	if (domain || wrapped_table)
		CommandCounterIncrement();
	if (domain)
		disable_checks(domain);
	if (wrapped_table)
		unwrap_key(wrapped_table);
}

void
init_binary_upgrade(void)
{
	binary_upgrade_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = binary_upgrade_on_utility;
}
