/*
 * Unlogged tables keep their rows, as on Aurora. A volume has only what the WAL has, so their
 * changes are logged after all.
 *
 * PostgreSQL decides that by pg_class.relpersistence, in macros that have no hook. So an unlogged
 * relation is stored as a permanent one, with a mark: its relrewrite is its own OID. PostgreSQL
 * otherwise sets that column only for the transient table of a rewrite, and logical decoding skips
 * the rows of a relation that has it.
 *
 * PostgreSQL creates an unlogged relation as usual. At the end of the statement, it gets a logged
 * file and the mark. So no transaction commits a relation with an init fork, and to the access
 * methods a marked relation is like any other. What remains is what users can observe: here the
 * rules for DDL and for readers, and the rest in unlogged_catalog.c and unlogged_publications.c.
 *
 * Invariant, between statements: a table's indexes and TOAST table have the mark if it has.
 */
#include "extension.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_publication.h"
#include "commands/tablecmds.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/relfilenumbermap.h"
#include "utils/syscache.h"

/* The agent sets it to the file number of an unlogged relation from an import or an old release. */
#define CONVERT_SETTING "boreal.log_relation"

/* What the transaction has created or altered, and has not been examined yet. */
static List *changed_relations, *new_constraints;

static object_access_hook_type unlogged_next_access;
static ProcessUtility_hook_type unlogged_next_utility;
static ExecutorCheckPerms_hook_type next_check;

/* --- the mark -------------------------------------------------------------------------------- */

bool
is_unlogged(const FormData_pg_class *class)
{
	return class->relrewrite == class->oid || class->relpersistence == RELPERSISTENCE_UNLOGGED;
}

bool
is_unlogged_relation(Oid relation)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(relation));
	const bool result = row && is_unlogged((Form_pg_class) GETSTRUCT(row));

	if (row)
		ReleaseSysCache(row);
	return result;
}

/* `file` is the relation's new file, or invalid to keep the present one. */
static void
store_mark(Oid relation, bool unlogged, RelFileNumber file)
{
	Relation catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheLockedCopy1(RELOID, ObjectIdGetDatum(relation));
	Form_pg_class class;
	ItemPointerData locked;

	if (!row)
		elog(ERROR, "cache lookup failed for relation %u", relation);
	class = (Form_pg_class) GETSTRUCT(row);
	locked = row->t_self;
	class->relpersistence = RELPERSISTENCE_PERMANENT;
	class->relrewrite = unlogged ? relation : InvalidOid;
	if (RelFileNumberIsValid(file))
	{
		class->relfilenode = file;
		class->relallvisible = 0;
	}
	CatalogTupleUpdate(catalog, &locked, row);
	UnlockTuple(catalog, &locked, InplaceUpdateTupleLock);
	table_close(catalog, RowExclusiveLock);
}

/* Sets or clears the mark of a relation, of its indexes and of its TOAST table. */
static void
mark(Oid id, bool unlogged)
{
	const bool lacks_wal = get_rel_persistence(id) == RELPERSISTENCE_UNLOGGED;
	Relation relation = relation_open(id, lacks_wal ? AccessExclusiveLock : AccessShareLock);
	List *parts = RelationGetIndexList(relation);
	ListCell *cell;

	if (OidIsValid(relation->rd_rel->reltoastrelid))
		parts = lappend_oid(parts, relation->rd_rel->reltoastrelid);
	/* pg_upgrade fixes the file numbers. The agent leaves the init forks out of the new volume. */
	if (lacks_wal && !IsBinaryUpgrade)
	{
		store_mark(id, unlogged, copy_to_logged_file(relation));
		RelationAssumeNewRelfilelocator(relation);
	}
	else if (lacks_wal || is_unlogged(relation->rd_rel) != unlogged)
		store_mark(id, unlogged, InvalidRelFileNumber);
	relation_close(relation, NoLock);
	CommandCounterIncrement();
	foreach(cell, parts)
		mark(lfirst_oid(cell), unlogged);
}

/* --- the end of a statement ------------------------------------------------------------------ */

static void
remember(List **list, Oid object)
{
	MemoryContext outer = MemoryContextSwitchTo(TopTransactionContext);

	if (*list == NIL || llast_oid(*list) != object)
		*list = lappend_oid(*list, object);
	MemoryContextSwitchTo(outer);
}

static void
unlogged_on_access(ObjectAccessType access, Oid catalog, Oid object, int column, void *argument)
{
	if (unlogged_next_access)
		unlogged_next_access(access, catalog, object, column, argument);
	if (catalog == RelationRelationId && (access == OAT_POST_CREATE || access == OAT_POST_ALTER))
		remember(&changed_relations, object);
	else if (catalog == ConstraintRelationId && access == OAT_POST_CREATE)
		remember(&new_constraints, object);
}

static bool
can_be_marked(Oid relation)
{
	const char kind = get_rel_relkind(relation);

	return kind == RELKIND_RELATION || kind == RELKIND_SEQUENCE;
}

/* An enclosing statement, such as CREATE TABLE AS, may still be writing to the file. */
static bool
is_in_use(Oid id)
{
	Relation relation = relation_open(id, AccessShareLock);
	const bool result = relation->rd_refcnt > 1;

	relation_close(relation, NoLock);
	return result;
}

static void
check_new_constraint(Oid constraint)
{
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));
	const Form_pg_constraint key = row ? (Form_pg_constraint) GETSTRUCT(row) : NULL;

	if (key && key->contype == CONSTRAINT_FOREIGN && !OidIsValid(key->conparentid) &&
		is_unlogged_relation(key->confrelid) && !is_unlogged_relation(key->conrelid))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_TABLE_DEFINITION),
				 errmsg("constraints on permanent tables may reference only permanent tables")));
}

/* Restores the invariant for what has changed. An aborted subtransaction leaves OIDs of nothing. */
static void
examine_changes(void)
{
	List *relations = changed_relations, *constraints = new_constraints;
	ListCell *cell;

	if (relations == NIL && constraints == NIL)
		return;
	changed_relations = new_constraints = NIL;
	CommandCounterIncrement();
	foreach(cell, constraints)
		check_new_constraint(lfirst_oid(cell));
	foreach(cell, relations)
	{
		Oid id = lfirst_oid(cell);

		if (get_rel_relkind(id) == RELKIND_INDEX)
			id = IndexGetRelation(id, true);
		if (!is_unlogged_relation(id) || !can_be_marked(id))
			continue;
		if (get_rel_persistence(id) == RELPERSISTENCE_UNLOGGED && is_in_use(id))
			remember(&changed_relations, id);
		else
			mark(id, true);
	}
	list_free(relations);
	list_free(constraints);
}

/* VACUUM FULL and the CONCURRENTLY commands commit before their statement ends. */
static void
unlogged_on_transaction(XactEvent event, void *unused pg_attribute_unused())
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
	{
		examine_changes();
		if (changed_relations != NIL)
			elog(ERROR, "unlogged relation %u is still in use at the commit",
				 linitial_oid(changed_relations));
	}
	changed_relations = new_constraints = NIL;
}

/* --- SET LOGGED and SET UNLOGGED ------------------------------------------------------------- */

/* No logged table may reference an unlogged one. The errors are PostgreSQL's. */
static void
check_references(Oid table, bool unlogged)
{
	Relation catalog = table_open(ConstraintRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;

	ScanKeyInit(&key, unlogged ? Anum_pg_constraint_confrelid : Anum_pg_constraint_conrelid,
				BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(table));
	scan = systable_beginscan(catalog, ConstraintRelidTypidNameIndexId, !unlogged, NULL, 1, &key);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		const Form_pg_constraint constraint = (Form_pg_constraint) GETSTRUCT(row);
		const Oid other = unlogged ? constraint->conrelid : constraint->confrelid;

		if (constraint->contype != CONSTRAINT_FOREIGN || other == table)
			continue;
		LockRelationOid(other, AccessShareLock);
		if (is_unlogged_relation(other) != unlogged)
			ereport(ERROR, (errcode(ERRCODE_INVALID_TABLE_DEFINITION),
							errmsg("could not change table \"%s\" to %s because it references %s "
								   "table \"%s\"",
								   get_rel_name(table), unlogged ? "unlogged" : "logged",
								   unlogged ? "logged" : "unlogged", get_rel_name(other))));
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

static void
mark_sequence(Oid sequence, bool unlogged)
{
	LockRelationOid(sequence, AccessExclusiveLock);
	mark(sequence, unlogged);
}

static void
set_persistence(AlterTableStmt *alter, bool unlogged)
{
	const Oid table = AlterTableLookupRelation(alter, AccessExclusiveLock);
	ListCell *cell;

	if (!can_be_marked(table) || get_rel_persistence(table) == RELPERSISTENCE_TEMP ||
		is_unlogged_relation(table) == unlogged)
		return;
	if (unlogged && GetRelationPublications(table) != NIL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot change table \"%s\" to unlogged because it is part of a "
							   "publication",
							   get_rel_name(table)),
						errdetail("Unlogged relations cannot be replicated.")));
	check_references(table, unlogged);
	mark(table, unlogged);
	foreach(cell, getOwnedSequences(table))
		mark_sequence(lfirst_oid(cell), unlogged);
}

/* The statement's only SET LOGGED or SET UNLOGGED; NULL if it has none. */
static AlterTableCmd *
persistence_command(const AlterTableStmt *alter)
{
	AlterTableCmd *found = NULL;
	ListCell *cell;

	foreach(cell, alter->cmds)
	{
		AlterTableCmd *command = lfirst(cell);

		if (command->subtype != AT_SetLogged && command->subtype != AT_SetUnLogged)
			continue;
		if (found)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot change persistence setting twice")));
		found = command;
	}
	return found;
}

/* --- the hooks ------------------------------------------------------------------------------- */

/* Whether it creates the sequence of a serial or identity column that an unlogged table gets. */
static bool
adds_column_sequence(const Node *statement, ProcessUtilityContext source, Oid altered)
{
	return source == PROCESS_UTILITY_SUBCOMMAND && IsA(statement, CreateSeqStmt) &&
		   is_unlogged_relation(altered);
}

static bool
converts_relation(Node *statement)
{
	VariableSetStmt *set = (VariableSetStmt *) statement;
	Oid relation;

	if (!IsA(statement, VariableSetStmt) || set->kind != VAR_SET_VALUE ||
		strcmp(set->name, CONVERT_SETTING) != 0 || !superuser())
		return false;
	relation = RelidByRelfilenumber(InvalidOid, atooid(ExtractSetVariableArgs(set)));
	if (OidIsValid(relation))
		remember(&changed_relations, relation);
	return true;
}

static void
unlogged_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
					ProcessUtilityContext source, ParamListInfo parameters,
					QueryEnvironment *environment, DestReceiver *receiver,
					QueryCompletion *completion)
{
	static Oid altered; /* the table of the ALTER TABLE whose subcommands are running */
	const Oid outer = altered;
	const bool controls_transaction = IsA(planned->utilityStmt, TransactionStmt);
	AlterTableStmt *alter = NULL;
	bool unlogged = false;

	if (converts_relation(planned->utilityStmt))
		return; /* at the commit */
	if (adds_column_sequence(planned->utilityStmt, source, altered))
	{
		planned = copyObject(planned);
		((CreateSeqStmt *) planned->utilityStmt)->sequence->relpersistence =
			RELPERSISTENCE_UNLOGGED;
	}
	if (source != PROCESS_UTILITY_SUBCOMMAND)
		altered = IsA(planned->utilityStmt, AlterTableStmt)
					  ? RangeVarGetRelid(((AlterTableStmt *) planned->utilityStmt)->relation,
										 NoLock, true)
					  : InvalidOid;
	/* PostgreSQL checks SET LOGGED like SET UNLOGGED, and then has nothing to do for it. */
	if (IsA(planned->utilityStmt, AlterTableStmt) && can_be_marked(altered) &&
		persistence_command((AlterTableStmt *) planned->utilityStmt))
	{
		planned = copyObject(planned);
		alter = (AlterTableStmt *) planned->utilityStmt;
		unlogged = persistence_command(alter)->subtype == AT_SetUnLogged;
		persistence_command(alter)->subtype = AT_SetLogged;
	}
	unlogged_next_utility(planned, text, is_read_only, source, parameters, environment, receiver,
						  completion);
	altered = outer; /* after an error, the next statement sets it */
	if (controls_transaction || source == PROCESS_UTILITY_SUBCOMMAND)
		return;
	if (alter)
	{
		CommandCounterIncrement();
		set_persistence(alter, unlogged);
	}
	examine_changes();
}

/* A reader has the rows, but Aurora's refuses them. The range table includes scanned partitions. */
static bool
unlogged_on_check_permissions(List *range_table, List *permissions, bool raises)
{
	ListCell *cell;

	if (RecoveryInProgress())
		foreach(cell, range_table)
			if (((RangeTblEntry *) lfirst(cell))->rtekind == RTE_RELATION &&
				is_unlogged_relation(((RangeTblEntry *) lfirst(cell))->relid))
				ereport(ERROR,
						(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						 errmsg("cannot access temporary or unlogged relations during recovery")));
	return !next_check || next_check(range_table, permissions, raises);
}

void
init_unlogged(void)
{
	unlogged_next_access = object_access_hook;
	object_access_hook = unlogged_on_access;
	unlogged_next_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = unlogged_on_utility;
	next_check = ExecutorCheckPerms_hook;
	ExecutorCheckPerms_hook = unlogged_on_check_permissions;
	RegisterXactCallback(unlogged_on_transaction, NULL);
}
