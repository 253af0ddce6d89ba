/*
 * Checks the arguments of pg_repack's two functions that swap the files of relations.
 *
 * They trust their caller to have made a faithful copy. With another layout the server would
 * misread the rows, and crash or return its own memory. The rewritten script makes the client's
 * copies pass (boreal/engines/postgres/extension_scripts.py).
 *
 * Its trigger, which upstream runs as the superuser, runs as the role that is repacking the table.
 */
#include "extension.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "commands/tablecmds.h"
#include "commands/trigger.h"
#include "fmgr.h"
#include "nodes/makefuncs.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define SCHEMA "repack"

static fmgr_hook_type next_hook;
static PGFunction unchecked_table_swap, unchecked_index_swap, original_trigger;

static void
require(bool holds, Relation original, const char *difference)
{
	if (!holds)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot swap \"%s\" with its copy: %s",
							   RelationGetRelationName(original), difference),
						errhint("Let the pg_repack client make the copy, or use VACUUM FULL.")));
}

/* The lock keeps the name and the definition as they were checked, until the transaction ends. */
static Relation
open_owned(char *schema, char *name)
{
	const Oid id = RangeVarGetRelidExtended(makeRangeVar(schema, name, -1), AccessExclusiveLock, 0,
											RangeVarCallbackOwnsRelation, NULL);
	Relation relation = relation_open(id, NoLock);

	CheckTableNotInUse(relation, "pg_repack");
	return relation;
}

static Relation
open_original(Oid id, char kind)
{
	char *name = get_rel_name(id);
	Relation original;

	if (name == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("there is no relation %u", id)));
	original = open_owned(get_namespace_name(get_rel_namespace(id)), name);
	require(RelationGetRelid(original) == id, original, "it was renamed");
	require(original->rd_rel->relkind == kind, original, "it is another kind of relation");
	/* pg_repack finds the copies by SQL, and an older snapshot could show it other ones. */
	require(!IsolationUsesXactSnapshot(), original, "the transaction is not READ COMMITTED");
	return original;
}

static bool
is_same_column(Form_pg_attribute original, Form_pg_attribute copy)
{
	/* A dropped column has no type, but its values still take space. */
	return original->atttypid == copy->atttypid && original->attlen == copy->attlen &&
		   original->attalign == copy->attalign && !copy->atthasmissing &&
		   (copy->attnotnull || !original->attnotnull);
}

static void
require_same_layout(Relation original, Relation copy)
{
	const int count = original->rd_att->natts;

	require(original->rd_rel->relkind == copy->rd_rel->relkind &&
				original->rd_rel->relam == copy->rd_rel->relam &&
				original->rd_rel->relpersistence == copy->rd_rel->relpersistence &&
				is_unlogged(original->rd_rel) == is_unlogged(copy->rd_rel),
			original, "their kinds differ");
	require(count == copy->rd_att->natts, original, "their columns differ");
	for (int at = 0; at < count; at++)
		require(
			is_same_column(TupleDescAttr(original->rd_att, at), TupleDescAttr(copy->rd_att, at)),
			original, "their columns differ");
}

static bool
is_same_operator_class(Relation original, Relation copy, int at)
{
	const Datum options = get_attoptions(RelationGetRelid(original), at + 1);
	const Datum copied = get_attoptions(RelationGetRelid(copy), at + 1);

	return original->rd_opfamily[at] == copy->rd_opfamily[at] &&
		   original->rd_opcintype[at] == copy->rd_opcintype[at] &&
		   (options && copied ? datumIsEqual(options, copied, false, -1) : options == copied);
}

/* Without `table_copy`, the index's copy is on the same table. */
static void
check_index(Oid id, Relation table_copy)
{
	Relation original = open_original(id, RELKIND_INDEX);
	const Oid table = table_copy ? RelationGetRelid(table_copy) : original->rd_index->indrelid;
	Relation copy =
		open_owned(get_namespace_name(get_rel_namespace(table)), psprintf("index_%u", id));
	const int keys = original->rd_index->indnkeyatts;

	require_same_layout(original, copy);
	require(copy->rd_index->indrelid == table, original, "the copy is on another table");
	require(copy->rd_index->indisvalid, original, "the copy is not valid");
	require(copy->rd_index->indnkeyatts == keys, original, "their keys differ");
	for (int at = 0; at < keys; at++)
		require(is_same_operator_class(original, copy, at), original, "their keys differ");
	relation_close(copy, NoLock);
	relation_close(original, NoLock);
}

/* The copy gets the old rows, which may lack columns. JIT does not test a NOT NULL one for that. */
static void
allow_nulls(Relation copy)
{
	Relation catalog = relation_open(AttributeRelationId, RowExclusiveLock);

	for (int number = 1; number <= copy->rd_att->natts; number++)
	{
		HeapTuple row = SearchSysCacheCopyAttNum(RelationGetRelid(copy), number);

		if (row == NULL)
			continue;
		((Form_pg_attribute) GETSTRUCT(row))->attnotnull = false;
		CatalogTupleUpdate(catalog, &row->t_self, row);
	}
	relation_close(catalog, RowExclusiveLock);
	CommandCounterIncrement();
}

static Datum
swap_table(PG_FUNCTION_ARGS)
{
	Relation original = open_original(PG_GETARG_OID(0), RELKIND_RELATION);
	Relation copy = open_owned(SCHEMA, psprintf("table_%u", PG_GETARG_OID(0)));
	ListCell *index;

	require_same_layout(original, copy);
	foreach(index, RelationGetIndexList(original))
		if (get_index_isvalid(lfirst_oid(index)))
			check_index(lfirst_oid(index), copy);
	allow_nulls(copy);
	relation_close(copy, NoLock);
	relation_close(original, NoLock);
	return unchecked_table_swap(fcinfo);
}

static Datum
swap_index(PG_FUNCTION_ARGS)
{
	check_index(PG_GETARG_OID(0), NULL);
	return unchecked_index_swap(fcinfo);
}

/*
 * The trigger inserts into a table that the client has made. Its owner could have put code there,
 * and is the only role that may write to it. The lock keeps the name with that table.
 */
static Datum
log_change(PG_FUNCTION_ARGS)
{
	SavedUser writer;
	Oid table, log;

	if (!CALLED_AS_TRIGGER(fcinfo))
		return original_trigger(fcinfo); /* it raises the error */
	table = RelationGetRelid(((TriggerData *) fcinfo->context)->tg_relation);
	writer = become_superuser(); /* it needs no privilege on the schema */
	log = RangeVarGetRelid(makeRangeVar(SCHEMA, psprintf("log_%u", table), -1), RowExclusiveLock,
						   false);
	restore_user(writer);
	return call_function_as(relation_owner(log), original_trigger, fcinfo);
}

/* Users can create functions of these names too, but not in C. */
static void
wrap(FmgrInfo *function, const char *name, PGFunction checked, PGFunction *unchecked)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function->fn_oid));
	Form_pg_proc definition;

	if (row == NULL)
		return; /* dropped since its first call, which wrapped it */
	definition = (Form_pg_proc) GETSTRUCT(row);
	if (definition->prolang == ClanguageId && strcmp(NameStr(definition->proname), name) == 0 &&
		function->fn_addr != checked)
	{
		*unchecked = function->fn_addr;
		function->fn_addr = checked;
	}
	ReleaseSysCache(row);
}

/* PostgreSQL calls this for every function with a SET clause, which all three have. */
static void
repack_on_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	if (event == FHET_START && function->fn_strict && function->fn_nargs == 1)
	{
		wrap(function, "repack_swap", swap_table, &unchecked_table_swap);
		wrap(function, "repack_index_swap", swap_index, &unchecked_index_swap);
	}
	else if (event == FHET_START && function->fn_strict && function->fn_nargs == 0)
		wrap(function, "repack_trigger", log_change, &original_trigger);
	if (next_hook)
		next_hook(event, function, private);
}

void
init_repack(void)
{
	next_hook = fmgr_hook;
	fmgr_hook = repack_on_call;
}
