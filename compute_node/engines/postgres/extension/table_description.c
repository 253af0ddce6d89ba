/*
 * Describes tables for zero-ETL, as JSON. warehouse/sources/postgres/description.py draws the
 * conclusions; here are only the facts.
 *
 * The output plugin calls it with a historic snapshot, where SQL cannot run. So the catalogs are
 * read directly, and without a lock on the table: a row that is missing is never an error.
 */
#include "table_description.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/json.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

typedef struct Description
{
	StringInfo out;
	const DescriptionHooks *hooks;
	bool has_bad_name;
} Description;

#define ROW(form, tuple) ((form) GETSTRUCT((HeapTuple) (tuple)))

const char *
as_utf8(const char *text, int size)
{
	static Oid conversion;
	const int encoding = GetDatabaseEncoding();
	const Size room = (Size) size * MAX_CONVERSION_GROWTH + 1;
	unsigned char *converted;

	if (encoding == PG_UTF8 || encoding == PG_SQL_ASCII)
		return pg_verify_mbstr(PG_UTF8, text, size, true) ? text : NULL;
	if (!OidIsValid(conversion))
		conversion = FindDefaultConversionProc(encoding, PG_UTF8);
	if (!OidIsValid(conversion) || !AllocSizeIsValid(room))
		return NULL;
	converted = palloc(room);
	if (pg_do_encoding_conversion_buf(conversion, encoding, PG_UTF8, (unsigned char *) text, size,
									  converted, (int) room, true) != size)
		return NULL;
	return (const char *) converted;
}

/* --- the catalogs ---------------------------------------------------------------------------- */

/* Copies of the rows whose `column`, the first of `index`, has `value`. */
static List *
find_rows(Oid catalog, Oid index, AttrNumber column, Oid value)
{
	Relation relation = table_open(catalog, AccessShareLock);
	List *rows = NIL;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;

	ScanKeyInit(&key, column, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(value));
	scan = systable_beginscan(relation, index, true, NULL, 1, &key);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
		rows = lappend(rows, heap_copytuple(row));
	systable_endscan(scan);
	table_close(relation, AccessShareLock);
	return rows;
}

static Form_pg_class
find_class(Oid relation)
{
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relation));

	return row ? ROW(Form_pg_class, row) : NULL;
}

static bool
is_users_table(Form_pg_class class)
{
	return class->oid >= FirstNormalObjectId && class->relpersistence != RELPERSISTENCE_TEMP &&
		   (!OidIsValid(class->relrewrite) || is_unlogged(class)) &&
		   (class->relkind == RELKIND_RELATION || class->relkind == RELKIND_PARTITIONED_TABLE);
}

/* InvalidOid unless it is a partition. One that is being detached is not one to new queries. */
static Oid
parent_of(Form_pg_class class)
{
	List *rows;

	if (!class->relispartition)
		return InvalidOid;
	rows = find_rows(InheritsRelationId, InheritsRelidSeqnoIndexId, Anum_pg_inherits_inhrelid,
					 class->oid);
	if (rows == NIL || ROW(Form_pg_inherits, linitial(rows))->inhdetachpending)
		return InvalidOid;
	return ROW(Form_pg_inherits, linitial(rows))->inhparent;
}

Oid
replicated_as(Oid relation)
{
	Form_pg_class class = find_class(relation);
	Oid parent;

	check_stack_depth();
	if (!class || !is_users_table(class))
		return InvalidOid;
	parent = parent_of(class);
	return OidIsValid(parent) ? replicated_as(parent) : relation;
}

List *
list_tables(void)
{
	Relation relation = table_open(RelationRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, NULL, 0, NULL);
	List *tables = NIL;
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
		if (is_users_table(ROW(Form_pg_class, row)) && !parent_of(ROW(Form_pg_class, row)))
			tables = lappend_oid(tables, ROW(Form_pg_class, row)->oid);
	systable_endscan(scan);
	table_close(relation, AccessShareLock);
	return tables;
}

List *
list_columns(Oid relation)
{
	List *rows = find_rows(AttributeRelationId, AttributeRelidNumIndexId,
						   Anum_pg_attribute_attrelid, relation);
	List *columns = NIL;
	ListCell *cell;

	foreach(cell, rows)
	{
		Form_pg_attribute column = ROW(Form_pg_attribute, lfirst(cell));

		/* A virtual generated column, from 18, is null in every tuple. */
		if (column->attnum > 0 && !column->attisdropped && column->attgenerated != 'v')
			columns = lappend(columns, column);
	}
	return columns;
}

/* The primary key's index, or that of REPLICA IDENTITY USING INDEX. NULL if there is none. */
static Form_pg_index
find_index(Oid table, bool is_primary)
{
	List *rows = find_rows(IndexRelationId, IndexIndrelidIndexId, Anum_pg_index_indrelid, table);
	ListCell *cell;

	foreach(cell, rows)
	{
		Form_pg_index index = ROW(Form_pg_index, lfirst(cell));

		if (index->indisvalid && (is_primary ? index->indisprimary : index->indisreplident))
			return index;
	}
	return NULL;
}

static List *
index_columns(Form_pg_index index)
{
	List *numbers = NIL;

	for (int i = 0; index && i < index->indnkeyatts; i++)
		numbers = list_append_unique_int(numbers, index->indkey.values[i]);
	return numbers;
}

List *
list_key(Oid table)
{
	return index_columns(find_index(table, true));
}

/* The type below all domains, whose `modifier` replaces the given one. */
static Form_pg_type
find_base_type(Oid type, int32 *modifier)
{
	for (;;)
	{
		HeapTuple row = SearchSysCacheCopy1(TYPEOID, ObjectIdGetDatum(type));

		if (!row || ROW(Form_pg_type, row)->typtype != TYPTYPE_DOMAIN)
			return row ? ROW(Form_pg_type, row) : NULL;
		type = ROW(Form_pg_type, row)->typbasetype;
		*modifier = ROW(Form_pg_type, row)->typtypmod;
	}
}

/* --- JSON ------------------------------------------------------------------------------------ */

static void
separate(StringInfo out)
{
	if (!strchr("[{", out->data[out->len - 1]))
		appendStringInfoChar(out, ',');
}

static void
put_name(Description *description, const char *name)
{
	char *shown = pstrdup(name ? name : "");

	if (!as_utf8(shown, (int) strlen(shown)))
	{
		description->has_bad_name = true;
		for (char *each = shown; *each; each++)
			if (IS_HIGHBIT_SET(*each))
				*each = '?';
	}
	escape_json(description->out, shown);
}

static const char *
boolean(bool value)
{
	return value ? "true" : "false";
}

/*
 * What the text of a stored value depends on, as members of an object: the label of each enum
 * value, the fields of each composite type, and types that print an object's current name.
 */
static void
put_type_facts(Description *description, Oid oid)
{
	StringInfo out = description->out;
	int32 modifier;
	Form_pg_type type = find_base_type(oid, &modifier);
	ListCell *cell;

	check_stack_depth();
	if (!type)
		return;
	if (IsTrueArrayType(type))
		put_type_facts(description, type->typelem);
	else if (type->typtype == TYPTYPE_RANGE)
		put_type_facts(description, get_range_subtype(type->oid));
	else if (type->typtype == TYPTYPE_MULTIRANGE)
		put_type_facts(description, get_multirange_range(type->oid));
	else if (type->typtype == TYPTYPE_ENUM)
	{
		List *values =
			find_rows(EnumRelationId, EnumTypIdLabelIndexId, Anum_pg_enum_enumtypid, type->oid);

		foreach(cell, values)
		{
			Form_pg_enum value = ROW(Form_pg_enum, lfirst(cell));
			const char *label = NameStr(value->enumlabel);

			separate(out);
			appendStringInfo(out, "\"e%u\":" UINT64_FORMAT, value->oid,
							 hash_bytes_extended((const uint8 *) label, (int) strlen(label), 0));
		}
	}
	else if (type->typtype == TYPTYPE_COMPOSITE)
	{
		List *fields = list_columns(type->typrelid);
		uint64 hash = 0;

		if (description->hooks->uses_row_type)
			description->hooks->uses_row_type(type->typrelid);
		foreach(cell, fields)
		{
			hash = hash_combine64(hash, ((Form_pg_attribute) lfirst(cell))->attnum);
			put_type_facts(description, ((Form_pg_attribute) lfirst(cell))->atttypid);
		}
		separate(out);
		appendStringInfo(out, "\"c%u\":" UINT64_FORMAT, type->oid, hash);
	}
	else if (type->oid < FirstNormalObjectId &&
			 (type->oid == ACLITEMOID || strncmp(NameStr(type->typname), "reg", 3) == 0))
	{
		separate(out);
		appendStringInfoString(out, "\"names\":0");
	}
}

static void
put_column(Description *description, Form_pg_attribute column)
{
	StringInfo out = description->out;
	int32 modifier = column->atttypmod;
	Form_pg_type type = find_base_type(column->atttypid, &modifier);
	Form_pg_type element = NULL;

	/* Not int2vector and the like, nor box[]: their syntax differs. */
	if (type && type->typoutput == F_ARRAY_OUT && type->typdelim == ',')
		element = find_base_type(type->typelem, &modifier);
	separate(out);
	appendStringInfo(
		out, "{\"number\":%d,\"type\":%u,\"element\":%u,\"modifier\":%d,\"name\":", column->attnum,
		type ? type->oid : InvalidOid, element ? element->oid : InvalidOid, modifier);
	put_name(description, NameStr(column->attname));
	appendStringInfoString(out, ",\"type_name\":");
	put_name(description,
			 format_type_extended(column->atttypid, column->atttypmod,
								  FORMAT_TYPE_TYPEMOD_GIVEN | FORMAT_TYPE_ALLOW_INVALID));
	appendStringInfoString(out, ",\"type_facts\":{");
	put_type_facts(description, column->atttypid);
	appendStringInfoString(out, "}}");
}

/* A relation that has rows of the table. `attachment` changes if it is detached and attached. */
static void
put_leaf(Description *description, Form_pg_class class, uint64 attachment)
{
	StringInfo out = description->out;
	bool (*is_new)(Oid) = description->hooks->is_new_partition;
	List *columns = list_columns(class->oid);
	Form_pg_index index = find_index(class->oid, class->relreplident == REPLICA_IDENTITY_DEFAULT);
	bool has_identity =
		index && index->indimmediate && class->relreplident != REPLICA_IDENTITY_NOTHING;
	List *identity = has_identity ? index_columns(index) : NIL;
	ListCell *cell;

	separate(out);
	appendStringInfo(out,
					 "{\"oid\":%u,\"file\":%u,\"attachment\":" UINT64_FORMAT
					 ",\"rows\":%.0f,\"is_new\":%s,\"is_foreign\":%s,\"is_unlogged\":%s,\"name\":",
					 class->oid, class->relfilenode, attachment,
					 is_new ? 0.0 : Max(class->reltuples, 0.0), /* the plugin compares the text */
					 boolean(class->relispartition && is_new && is_new(class->oid)),
					 boolean(class->relkind == RELKIND_FOREIGN_TABLE), boolean(is_unlogged(class)));
	put_name(description, NameStr(class->relname));

	appendStringInfoString(out, ",\"identity\":["); /* whose former values the WAL has */
	foreach(cell, columns)
	{
		Form_pg_attribute column = lfirst(cell);

		if (class->relreplident == REPLICA_IDENTITY_FULL ||
			list_member_int(identity, column->attnum))
		{
			separate(out);
			put_name(description, NameStr(column->attname));
		}
	}
	appendStringInfoString(out, "],\"defaulted\":["); /* added with a default for existing rows */
	foreach(cell, columns)
	{
		if (((Form_pg_attribute) lfirst(cell))->atthasmissing)
		{
			separate(out);
			put_name(description, NameStr(((Form_pg_attribute) lfirst(cell))->attname));
		}
	}
	appendStringInfoString(out, "]}");
}

static void
put_leaves(Description *description, Form_pg_class class, uint64 attachment)
{
	List *children;
	ListCell *cell;

	check_stack_depth();
	if (class->relkind != RELKIND_PARTITIONED_TABLE)
	{
		put_leaf(description, class, attachment);
		return;
	}
	children = find_rows(InheritsRelationId, InheritsParentIndexId, Anum_pg_inherits_inhparent,
						 class->oid);
	foreach(cell, children)
	{
		HeapTuple row = lfirst(cell);
		Form_pg_class child = find_class(ROW(Form_pg_inherits, row)->inhrelid);

		if (child && !ROW(Form_pg_inherits, row)->inhdetachpending)
			put_leaves(description, child, attachment + HeapTupleHeaderGetRawXmin(row->t_data));
	}
}

void
describe_table(StringInfo out, Oid table, const DescriptionHooks *hooks)
{
	Description description = {.out = out, .hooks = hooks};
	Form_pg_class class = find_class(table);
	Form_pg_index key = find_index(table, true);
	List *columns = list_columns(table), *numbers = index_columns(key);
	ListCell *cell;

	if (!class)
	{
		appendStringInfoString(out, "null");
		return;
	}
	appendStringInfo(
		out, "{\"oid\":%u,\"is_partitioned\":%s,\"is_deferrable\":%s,\"schema\":", table,
		boolean(class->relkind == RELKIND_PARTITIONED_TABLE), boolean(key && !key->indimmediate));
	put_name(&description, get_namespace_name(class->relnamespace));
	appendStringInfoString(out, ",\"name\":");
	put_name(&description, NameStr(class->relname));
	appendStringInfoString(out, ",\"key\":[");
	foreach(cell, numbers)
	{
		separate(out);
		appendStringInfo(out, "%d", lfirst_int(cell));
	}
	appendStringInfoString(out, "],\"columns\":[");
	foreach(cell, columns)
		put_column(&description, lfirst(cell));
	appendStringInfoString(out, "],\"leaves\":[");
	put_leaves(&description, class, 0);
	appendStringInfo(out, "],\"has_bad_name\":%s}", boolean(description.has_bad_name));
}
