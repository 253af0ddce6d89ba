/*
 * The logical decoding output plugin of zero-ETL. Only the integration's role can use it.
 *
 * Unlike pgoutput it needs no publication, so it takes no lock and makes no write fail, and it
 * reports DDL. A message is a JSON array of records, in UTF-8. The first item is a record's kind:
 *
 *	["row", TABLE, OLD_KEY, ROW]		either may be null
 *	["part", TABLE, OLD_KEY, ROW]		likewise; false stands for an unchanged TOAST value
 *	["truncate", TABLE]
 *	["stale", TABLE]					its rows changed in a way that is not sent
 *	["table", DESCRIPTION, IS_CURRENT]	before its first change, and after DDL
 *	["gone", RELATION]					it is not a table, or not any more
 *	["commit", END_LSN, UNIX_S]
 *
 * DDL is noticed by its cache invalidations, and described with the historic snapshot. A
 * transaction's changes are decoded with the catalogs of their time, which may be older than those
 * of the commit before. Such a description is not IS_CURRENT, and another follows at the commit.
 */
#include "row_encoding.h"
#include "table_description.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "common/hashfn.h"
#include "replication/logical.h"
#include "replication/message.h"
#include "replication/output_plugin.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#define SET_LOGGED "boreal.set_logged"
#define MESSAGE_BYTES (256 << 10) /* a message ends with the record that exceeds it */

/* What is known of a relation. It is valid if its generation is the current one. */
typedef struct RelationState
{
	Oid oid;
	bool is_row_type; /* of a column of some table */

	/* As a table. */
	uint64 described_generation;
	uint64 description_hash;   /* of what was sent last; 0 if that was not current */
	uint64 description_number; /* unique to what was sent last */

	/* As a relation with rows. */
	uint64 layout_generation;
	uint64 layout_number; /* of the description that it was made for */
	Oid table;			  /* of its last change; InvalidOid before the first */
	RowLayout layout;
} RelationState;

/* A walsender decodes one slot at a time, and invalidation callbacks cannot be unregistered. */
static struct
{
	MemoryContext memory, scratch;
	HTAB *relations;
	HTAB *changed; /* the OIDs to describe at the next commit */
	bool all_changed;
	uint64 generation, descriptions_sent;
	XLogRecPtr last_ddl_lsn;
	ReorderBufferTXN *transaction;
	StringInfoData message;
	bool has_records;
} state;

static RelationState *
state_of(Oid oid)
{
	bool found;
	RelationState *relation = hash_search(state.relations, &oid, HASH_ENTER, &found);

	if (!found)
		*relation = (RelationState){.oid = oid};
	return relation;
}

/* --- invalidations --------------------------------------------------------------------------- */

static void
invalidate_all(Datum unused pg_attribute_unused(), int cache pg_attribute_unused(),
			   uint32 hash pg_attribute_unused())
{
	state.generation++;
	state.all_changed = true;
}

static void
invalidate_relation(Datum unused, Oid oid)
{
	RelationState *relation;

	if (!state.memory || (OidIsValid(oid) && oid < FirstNormalObjectId))
		return;
	relation = hash_search(state.relations, &oid, HASH_FIND, NULL);
	if (!OidIsValid(oid) || (relation && relation->is_row_type))
		invalidate_all(unused, 0, 0);
	if (OidIsValid(oid))
		hash_search(state.changed, &oid, HASH_ENTER, NULL);
	if (!relation)
		return;
	relation->described_generation = relation->layout_generation = 0;
	if ((relation = hash_search(state.relations, &relation->table, HASH_FIND, NULL)))
		relation->described_generation = 0;
}

/* --- messages -------------------------------------------------------------------------------- */

static void
send_message(LogicalDecodingContext *context)
{
	OutputPluginPrepareWrite(context, true);
	appendBinaryStringInfo(context->out, state.message.data, state.message.len);
	appendStringInfoChar(context->out, ']');
	OutputPluginWrite(context, true);
	resetStringInfo(&state.message);
}

static void
add_record(LogicalDecodingContext *context, const char *record)
{
	if (state.message.len >= MESSAGE_BYTES)
		send_message(context);
	appendStringInfoChar(&state.message, state.message.len ? ',' : '[');
	appendStringInfoString(&state.message, record);
	state.has_records = true;
}

static void
add_event(LogicalDecodingContext *context, const char *kind, Oid table)
{
	char record[64];

	snprintf(record, sizeof record, "[\"%s\",\"%u\"]", kind, table);
	add_record(context, record);
}

/* --- descriptions ---------------------------------------------------------------------------- */

static bool
is_own_xid(TransactionId xid)
{
	dlist_iter each;

	dlist_foreach(each, &state.transaction->subtxns)
	{
		if (dlist_container(ReorderBufferTXN, node, each.cur)->xid == xid)
			return true;
	}
	return xid == state.transaction->xid;
}

/* Whether this transaction created it, and it has had no rows. DDL never updates that column. */
static bool
is_new_partition(Oid partition)
{
	HeapTuple column;

	if (!rbtxn_has_catalog_changes(state.transaction) || OidIsValid(state_of(partition)->table))
		return false;
	column = SearchSysCacheCopy2(ATTNUM, ObjectIdGetDatum(partition),
								 Int16GetDatum(TableOidAttributeNumber));
	return column && is_own_xid(HeapTupleHeaderGetXmin(column->t_data));
}

static void
uses_row_type(Oid relation)
{
	state_of(relation)->is_row_type = true;
}

static void
add_description(LogicalDecodingContext *context, Oid oid, bool at_commit)
{
	static const DescriptionHooks hooks = {is_new_partition, uses_row_type};
	const bool is_current = at_commit || rbtxn_has_catalog_changes(state.transaction);
	RelationState *table = state_of(oid);
	StringInfoData record;
	const char *converted;
	uint64 hash;

	if (table->described_generation == state.generation && (table->description_hash || !is_current))
		return;
	table->described_generation = state.generation;
	initStringInfo(&record);
	appendStringInfoString(&record, "[\"table\",");
	describe_table(&record, oid, &hooks);
	hash = hash_bytes_extended((const uint8 *) record.data, record.len, 0) | 1;
	if (hash == table->description_hash)
		return;
	table->description_hash = is_current ? hash : 0;
	table->description_number = ++state.descriptions_sent;
	if (is_current)
		state.last_ddl_lsn = state.transaction->end_lsn;
	if (!at_commit)
		hash_search(state.changed, &oid, HASH_ENTER, NULL);
	appendStringInfoString(&record, is_current ? ",true]" : ",false]");
	if (!(converted = as_utf8(record.data, record.len)))
		elog(ERROR, "the description of table %u cannot be converted to UTF-8", oid);
	add_record(context, converted);
}

static void
forget(Oid oid)
{
	RelationState *relation = hash_search(state.relations, &oid, HASH_FIND, NULL);

	if (!relation)
		return;
	relation->described_generation = relation->description_hash = 0;
	if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(oid)))
		return;
	if (relation->layout.memory)
		MemoryContextDelete(relation->layout.memory);
	hash_search(state.relations, &oid, HASH_REMOVE, NULL);
}

/* Reading the catalogs can run the callbacks, so this takes the OIDs out first. */
static List *
take_changed(void)
{
	List *oids = NIL;
	HASH_SEQ_STATUS scan;
	Oid *oid;

	if (hash_get_num_entries(state.changed) > 0)
	{
		hash_seq_init(&scan, state.changed);
		while ((oid = hash_seq_search(&scan)))
		{
			oids = lappend_oid(oids, *oid);
			hash_search(state.changed, oid, HASH_REMOVE, NULL);
		}
	}
	if (state.all_changed)
	{
		state.all_changed = false;
		oids = list_concat(oids, list_tables());
	}
	return oids;
}

static void
describe_changed(LogicalDecodingContext *context)
{
	List *oids = take_changed(), *tables = NIL;
	MemoryContext each;
	ListCell *cell;

	if (oids == NIL)
		return;
	foreach(cell, oids)
	{
		/* A partitioned table's key can become valid with an invalidation of its index alone. */
		const Oid oid = lfirst_oid(cell), indexed = IndexGetRelation(oid, true);
		const Oid table = replicated_as(OidIsValid(indexed) ? indexed : oid);

		if (table != oid)
		{
			add_event(context, "gone", oid);
			forget(oid);
		}
		if (OidIsValid(table))
		{
			state_of(table)->described_generation = 0;
			tables = lappend_oid(tables, table);
		}
	}
	each = AllocSetContextCreate(state.scratch, "description", ALLOCSET_DEFAULT_SIZES);
	MemoryContextSwitchTo(each);
	foreach(cell, tables)
	{
		add_description(context, lfirst_oid(cell), true);
		MemoryContextReset(each);
	}
	MemoryContextSwitchTo(state.scratch);
}

/* --- rows ------------------------------------------------------------------------------------ */

/* Its state, with a valid layout, once its table has been described. NULL: it has no table. */
static RelationState *
prepare_relation(LogicalDecodingContext *context, Relation changed)
{
	RelationState *relation = state_of(RelationGetRelid(changed));
	Oid table = relation->table;
	uint64 number;

	if (relation->layout_generation != state.generation)
	{
		if (!OidIsValid(table = replicated_as(relation->oid)))
			return NULL;
		relation->layout_generation = state.generation;
		relation->layout_number = 0;
		if (table != relation->table && table != relation->oid)
			state_of(table)->described_generation = 0; /* it may lack this partition */
		if (OidIsValid(relation->table) && table != relation->table)
			add_event(context, "stale", relation->table);
	}
	add_description(context, table, false);
	relation->table = table;
	number = state_of(table)->description_number;
	if (relation->layout_number != number) /* a table's key can change without its partitions' */
		make_row_layout(&relation->layout, changed, table, state.memory);
	relation->layout_number = number;
	return relation;
}

/* --- callbacks ------------------------------------------------------------------------------- */

static void
on_begin(LogicalDecodingContext *context pg_attribute_unused(), ReorderBufferTXN *transaction)
{
	state.transaction = transaction;
	state.has_records = false;
	if (transaction->first_lsn < state.last_ddl_lsn)
		state.generation++; /* it may print a former label of an enum */
}

static void
leave_scratch(MemoryContext outer)
{
	MemoryContextSwitchTo(outer);
	MemoryContextReset(state.scratch);
}

/*
 * ALTER TABLE fills a new relation, which replaces the table's files; one record says it all.
 * VACUUM FULL and CLUSTER, which keep the values, log no rows.
 */
static void
note_rewrite(LogicalDecodingContext *context, Relation new_heap)
{
	RelationState *relation = state_of(RelationGetRelid(new_heap));

	if (OidIsValid(relation->table))
		return;
	relation->table = replicated_as(new_heap->rd_rel->relrewrite);
	if (OidIsValid(relation->table))
		add_event(context, "stale", relation->table);
}

static void
on_change(LogicalDecodingContext *context, ReorderBufferTXN *transaction pg_attribute_unused(),
		  Relation changed, ReorderBufferChange *change)
{
	MemoryContext outer;
	RelationState *relation;

	if (is_unlogged(changed->rd_rel))
		return;
	outer = MemoryContextSwitchTo(state.scratch);
	if (OidIsValid(changed->rd_rel->relrewrite))
		note_rewrite(context, changed);
	else if ((relation = prepare_relation(context, changed)) && relation->layout.key != NIL)
	{
		const char *record =
			encode_row_change(&relation->layout, RelationGetDescr(changed), change);

		if (record)
			add_record(context, record);
		else
			add_event(context, "stale", relation->table);
	}
	leave_scratch(outer);
}

/*
 * If a table is empty when it becomes logged again, the WAL looks like that of a VACUUM FULL,
 * although its rows may have been deleted meanwhile. So the command leaves a message.
 */
bool
sets_logged(const Node *statement)
{
	ListCell *cell;

	if (IsA(statement, AlterTableStmt))
		foreach(cell, ((const AlterTableStmt *) statement)->cmds)
			if (((AlterTableCmd *) lfirst(cell))->subtype == AT_SetLogged)
				return true;
	return false;
}

void
announce_set_logged(const AlterTableStmt *alter)
{
	const Oid relation = RangeVarGetRelid(alter->relation, NoLock, true);

	if (OidIsValid(relation) && OidIsValid(integration_role()))
		log_transactional_message(SET_LOGGED, (const char *) &relation, sizeof relation);
}

static void
on_message(LogicalDecodingContext *context, ReorderBufferTXN *transaction pg_attribute_unused(),
		   XLogRecPtr lsn pg_attribute_unused(), bool is_transactional, const char *prefix,
		   Size size, const char *content)
{
	MemoryContext outer;
	Oid relation, table;

	if (!is_transactional || strcmp(prefix, SET_LOGGED) != 0 || size != sizeof relation)
		return;
	memcpy(&relation, content, size);
	outer = MemoryContextSwitchTo(state.scratch);
	if (OidIsValid(table = replicated_as(relation)))
	{
		add_event(context, "stale", table);
		if (!OidIsValid(state_of(relation)->table))
			state_of(relation)->table = table; /* it may have rows, should it become a partition */
	}
	leave_scratch(outer);
}

static void
on_truncate(LogicalDecodingContext *context, ReorderBufferTXN *transaction pg_attribute_unused(),
			int count, Relation truncated[], ReorderBufferChange *change pg_attribute_unused())
{
	MemoryContext outer = MemoryContextSwitchTo(state.scratch);
	List *whole = NIL, *partly = NIL;
	ListCell *cell;

	for (int i = 0; i < count; i++)
	{
		const Oid oid = RelationGetRelid(truncated[i]), table = replicated_as(oid);

		if (is_unlogged(truncated[i]->rd_rel))
			continue;
		if (table == oid)
			whole = lappend_oid(whole, table);
		else if (OidIsValid(table))
			partly = list_append_unique_oid(partly, table);
	}
	foreach(cell, whole)
	{
		add_description(context, lfirst_oid(cell), false);
		add_event(context, "truncate", lfirst_oid(cell));
	}
	foreach(cell, partly)
		if (!list_member_oid(whole, lfirst_oid(cell)))
			add_event(context, "stale", lfirst_oid(cell));
	leave_scratch(outer);
}

static void
on_commit(LogicalDecodingContext *context, ReorderBufferTXN *transaction,
		  XLogRecPtr lsn pg_attribute_unused())
{
	MemoryContext outer = MemoryContextSwitchTo(state.scratch);
	const int64 unix_us = transaction->xact_time.commit_time +
						  (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * USECS_PER_DAY;

	describe_changed(context);
	if (state.has_records)
	{
		add_record(context, psprintf("[\"commit\"," UINT64_FORMAT "," INT64_FORMAT "e-6]",
									 transaction->end_lsn, unix_us));
		send_message(context);
	}
	leave_scratch(outer);
}

static HTAB *
create_oid_table(const char *name, Size entry_bytes)
{
	HASHCTL sizes = {.keysize = sizeof(Oid), .entrysize = entry_bytes, .hcxt = state.memory};

	return hash_create(name, 256, &sizes, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

static void
on_startup(LogicalDecodingContext *context pg_attribute_unused(), OutputPluginOptions *options,
		   bool is_creation)
{
	static bool has_callbacks;
	MemoryContext outer;

	require_integration_role();
	options->output_type = OUTPUT_PLUGIN_BINARY_OUTPUT;
	options->receive_rewrites = true;
	if (is_creation)
		return;
	if (has_callbacks)
		elog(ERROR, "a connection can stream changes only once");
	has_callbacks = true;
	state.memory = AllocSetContextCreate(TopMemoryContext, "zero-ETL", ALLOCSET_DEFAULT_SIZES);
	state.scratch = AllocSetContextCreate(state.memory, "record", ALLOCSET_DEFAULT_SIZES);
	state.relations = create_oid_table("relations", sizeof(RelationState));
	state.changed = create_oid_table("changed relations", sizeof(Oid));
	outer = MemoryContextSwitchTo(state.memory);
	initStringInfo(&state.message);
	MemoryContextSwitchTo(outer);
	invalidate_all(0, 0, 0); /* the first commit describes every table */
	CacheRegisterRelcacheCallback(invalidate_relation, 0);
	CacheRegisterSyscacheCallback(NAMESPACEOID, invalidate_all, 0);
	CacheRegisterSyscacheCallback(ENUMOID, invalidate_all, 0);
}

void
_PG_output_plugin_init(OutputPluginCallbacks *callbacks)
{
	callbacks->startup_cb = on_startup;
	callbacks->begin_cb = on_begin;
	callbacks->change_cb = on_change;
	callbacks->truncate_cb = on_truncate;
	callbacks->message_cb = on_message;
	callbacks->commit_cb = on_commit;
}
