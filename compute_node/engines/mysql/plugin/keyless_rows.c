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
 * - at each update under ORDER BY, if the table has a unique index.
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
static __thread bool needs_own_events; /* each row of `last_updated` */
static __thread bool is_ordered;	   /* the outermost statement, or one of its triggers' so far */

/* --- the writer ------------------------------------------------------------------------------ */

static const InnodbIndex *
index_of(Handler *handler, unsigned number)
{
	return ((IndexLookup *) (*(Method **) handler)[index_slot])(handler, number);
}

/* The server numbers a table's unique indexes first. */
static bool
has_unique_index(Handler *handler)
{
	const InnodbIndex *first = index_of(handler, 0);

	return first && (first->type & DICT_UNIQUE);
}

void
note_row_statement(Session *session, const QueryEvent *event)
{
	if (event->kind != NESTED_QUERY_START)
		is_ordered = false;
	if ((event->kind & QUERY_END) || !is_command(event->command, "update update_multi " INSERTS))
		return;
	last_updated = NULL;
	if (!is_command(event->command, "update"))
		return;

	Lexer lexer = open_lexer(session, event->query);

	for (Token token; !is_ordered && (token = next_token(&lexer)).kind;)
		is_ordered = is_keyword(token, "order");
}

int
separate_keyless_update(Handler *handler)
{
	Session *session = current_session();

	if (options.reader ||
		strcmp(index_of(handler, CLUSTERED_INDEX)->name, GENERATED_CLUSTERED_INDEX) != 0)
		return 0;
	if (handler != last_updated)
		needs_own_events = is_command(thd_sql_command(session), INSERTS) ||
						   (is_ordered && has_unique_index(handler));
	else if (!needs_own_events)
		return 0;
	last_updated = handler;
	return flush_row_events(session, false, true) ? HA_ERR_RBR_LOGGING_FAILED : 0;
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
