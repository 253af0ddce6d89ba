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
 * rules for DDL and for readers, and the rest in the other unlogged_*.c.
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
#include "utils/acl.h"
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

/* What was marked in a subtransaction, whose abort would undo the mark but not an earlier change.
 */
static List *provisionally_marked;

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

void
mark_unlogged(Oid id, bool unlogged)
{
	const bool lacks_wal = get_rel_persistence(id) == RELPERSISTENCE_UNLOGGED;
	/* pg_upgrade fixes the file numbers. The agent leaves the init forks out of the new volume. */
	const bool needs_file =
		lacks_wal && RELKIND_HAS_STORAGE(get_rel_relkind(id)) && !IsBinaryUpgrade;
	Relation relation = relation_open(id, needs_file ? AccessExclusiveLock : AccessShareLock);
	const bool changes = lacks_wal || is_unlogged(relation->rd_rel) != unlogged;
	List *parts = RelationGetIndexList(relation);
	ListCell *cell;

	if (OidIsValid(relation->rd_rel->reltoastrelid))
		parts = lappend_oid(parts, relation->rd_rel->reltoastrelid);
	if (needs_file)
	{
		store_mark(id, unlogged, copy_to_logged_file(relation));
		RelationAssumeNewRelfilelocator(relation);
	}
	else if (changes)
		store_mark(id, unlogged, InvalidRelFileNumber);
	relation_close(relation, NoLock);
	CommandCounterIncrement();
	foreach(cell, parts)
		mark_unlogged(lfirst_oid(cell), unlogged);
	if (!changes) /* a statement such as ALTER INDEX ... RENAME keeps no lock on the table */
		UnlockRelationOid(id, AccessShareLock);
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

	return kind == RELKIND_RELATION || kind == RELKIND_PARTITIONED_TABLE ||
		   kind == RELKIND_SEQUENCE;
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
	if (IsSubTransaction())
		foreach(cell, relations)
			remember(&provisionally_marked, lfirst_oid(cell));
	foreach(cell, constraints)
		check_new_constraint(lfirst_oid(cell));
	foreach(cell, relations)
	{
		Oid id = lfirst_oid(cell);

		if (get_rel_relkind(id) == RELKIND_INDEX ||
			get_rel_relkind(id) == RELKIND_PARTITIONED_INDEX)
			id = IndexGetRelation(id, true);
		if (!is_unlogged_relation(id) || !can_be_marked(id))
			continue;
		if (get_rel_persistence(id) == RELPERSISTENCE_UNLOGGED && is_in_use(id))
			remember(&changed_relations, id);
		else
			mark_unlogged(id, true);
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
		ListCell *cell;

		foreach(cell, provisionally_marked)
			remember(&changed_relations, lfirst_oid(cell));
		examine_changes();
		if (changed_relations != NIL)
			elog(ERROR, "unlogged relation %u is still in use at the commit",
				 linitial_oid(changed_relations));
	}
	changed_relations = new_constraints = provisionally_marked = NIL;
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
	mark_unlogged(sequence, unlogged);
}

static void
set_persistence(AlterTableStmt *alter, bool unlogged)
{
	const Oid table = AlterTableLookupRelation(alter, AccessExclusiveLock);
	ListCell *cell;

	if (!can_be_marked(table) || get_rel_persistence(table) == RELPERSISTENCE_TEMP ||
		is_unlogged_relation(table) == unlogged)
		return;
	if (unlogged && !replicates_unlogged && GetRelationPublications(table) != NIL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot change table \"%s\" to unlogged because it is part of a "
							   "publication",
							   get_rel_name(table)),
						errdetail("Unlogged relations cannot be replicated.")));
	check_references(table, unlogged);
	if (get_rel_relkind(table) == RELKIND_PARTITIONED_TABLE)
		return;
	mark_unlogged(table, unlogged);
	foreach(cell, getOwnedSequences(table))
		mark_sequence(lfirst_oid(cell), unlogged);
}

static bool
accepts_persistence_command(Oid relation)
{
	return can_be_marked(relation) && !(REFUSES_PARTITIONED_PERSISTENCE &&
										get_rel_relkind(relation) == RELKIND_PARTITIONED_TABLE);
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

/* --- partitioned tables without the mark ----------------------------------------------------- */

/*
 * An import or an old release can leave those. They have no init fork by which the agent could find
 * them, and only a foreign key from a marked table needs the mark. So ALTER TABLE sets it first.
 */
static void
mark_partitioned(Oid table)
{
	if (get_rel_relkind(table) != RELKIND_PARTITIONED_TABLE ||
		get_rel_persistence(table) != RELPERSISTENCE_UNLOGGED)
		return;
	LockRelationOid(table, ShareRowExclusiveLock); /* as for a foreign key */
	if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(table)))
		mark_unlogged(table, true);
}

static void
mark_named_tables(const List *constraints)
{
	ListCell *cell;

	foreach(cell, constraints)
		if (lfirst_node(Constraint, cell)->contype == CONSTR_FOREIGN)
			mark_partitioned(
				RangeVarGetRelid(lfirst_node(Constraint, cell)->pktable, NoLock, true));
}

/* A column's new type creates its foreign keys again. */
static void
mark_tables_of_keys(AlterTableStmt *alter)
{
	const Oid id = AlterTableLookupRelation(alter, AccessExclusiveLock);
	Relation table = try_relation_open(id, NoLock);
	ListCell *cell;

	if (!table)
		return;
	foreach(cell, copyObject(RelationGetFKeyList(table)))
		mark_partitioned(lfirst_node(ForeignKeyCacheInfo, cell)->confrelid);
	relation_close(table, NoLock);
}

static void
mark_involved_tables(AlterTableStmt *alter, Oid table)
{
	ListCell *cell;

	mark_partitioned(table);
	foreach(cell, alter->cmds)
	{
		const AlterTableCmd *command = lfirst(cell);

		if (command->subtype == AT_AddConstraint)
			mark_named_tables(list_make1(command->def));
		else if (command->subtype == AT_AddColumn)
			mark_named_tables(castNode(ColumnDef, command->def)->constraints);
		else if (command->subtype == AT_AlterColumnType)
			mark_tables_of_keys(alter);
	}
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
	if (source != PROCESS_UTILITY_SUBCOMMAND && is_unlogged_relation(altered) && !XactReadOnly &&
		object_ownercheck(RelationRelationId, altered, GetUserId()))
		mark_involved_tables((AlterTableStmt *) planned->utilityStmt, altered);
	/* PostgreSQL checks SET LOGGED like SET UNLOGGED, and then has nothing to do for it. */
	if (IsA(planned->utilityStmt, AlterTableStmt) && accepts_persistence_command(altered) &&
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
