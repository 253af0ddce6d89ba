/*
 * Has an applier find the updated and deleted rows of a table without a primary key.
 *
 * It hashes the rows of an event, and changes them in the order in which a scan meets them. That
 * fails if the event changes a row twice (Percona's PS-9391), or if a unique index needs the
 * writer's order. The writer begins a new event wherever either can happen, and only there, since
 * each event costs the applier a scan:
 *
 * - at a statement's first update, because a function's statements would share an event;
 * - at an update through another handler, because a statement can join a table to itself;
 * - at each update by INSERT, REPLACE or LOAD DATA, which can meet the same duplicate again;
 * - at an update that takes a unique value, if an earlier row of the event has given one up.
 *
 * An applier would also search a spatial index, in which it finds no row.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

#define INSERTS "insert insert_select replace replace_select load"

static size_t index_slot; /* of innobase_index, which partitioned tables override */

/* Only compared, and never followed: the server may have closed the table since. */
static __thread const Handler *last_updated;
static __thread bool has_released_value; /* an earlier row of the pending event */

/* --- the writer ------------------------------------------------------------------------------ */

bool
is_keyless(Handler *handler)
{
	const InnodbIndex *index =
		((IndexLookup *) handler->methods[index_slot])(handler, CLUSTERED_INDEX);

	return strcmp(index->name, GENERATED_CLUSTERED_INDEX) == 0;
}

static bool
has_null(const Key *key, const void *row)
{
	for (unsigned i = 0; i < key->part_count; i++)
		if (is_null_in(row, &key->parts[i]))
			return true;
	return false;
}

/* Whether `row` has a unique value that `other` lacks. The server cannot compare arrays so. */
static bool
has_own_unique_value(const Table *table, const void *row, const void *other)
{
	for (const Key *key = table->keys; key < end_of_keys(table); key++)
		if ((key->flags & HA_NOSAME) && !has_null(key, row) &&
			((key->flags & HA_MULTI_VALUED_KEY) ||
			 compare_keys((const Key *[]){key, NULL}, row, other) != 0))
			return true;
	return false;
}

void
note_row_statement(const QueryEvent *event)
{
	if (!(event->kind & QUERY_END) && is_command(event->command, "update update_multi " INSERTS))
		last_updated = NULL;
}

int
separate_keyless_update(Handler *handler, const void *before, const void *after)
{
	Session *session = current_session();

	if (options.reader || !is_keyless(handler))
		return 0;

	const bool begins_event =
		handler != last_updated || is_command(thd_sql_command(session), INSERTS) ||
		(has_released_value && has_own_unique_value(handler->table, after, before));

	last_updated = handler;
	has_released_value = (has_released_value && !begins_event) ||
						 has_own_unique_value(handler->table, before, after);
	return begins_event && flush_row_events(session, false, true) ? HA_ERR_RBR_LOGGING_FAILED : 0;
}

/* --- an applier ------------------------------------------------------------------------------ */

/* It skips an index without HA_READ_NEXT. A multi-valued index has the same flag as a spatial one.
 */
static unsigned long
index_flags(const Handler *handler, unsigned number, unsigned part, bool all_parts)
{
	const unsigned long flags = innobase_index_flags(handler, number, part, all_parts);
	Session *session = flags & HA_KEY_SCAN_NOT_ROR ? current_session() : NULL;

	return session && is_replication_applier(session) ? flags & ~HA_READ_NEXT : flags;
}

bool
init_keyless_rows(void)
{
	const size_t slot = find_method(innobase_methods, (Method) innobase_index);

	index_slot = slot - VIRTUAL_TABLE_HEADER;
	if (slot &&
		replace_method(innobase_methods, (Method) innobase_index_flags, (Method) index_flags))
		return true;
	fprintf(stderr, "Boreal's plugin cannot replicate tables without a primary key in this build "
					"of MySQL. Use the bundled MySQL\n");
	return false;
}
