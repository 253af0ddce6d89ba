/*
 * Has an applier's foreign keys change the rows that the writer's did.
 *
 * The binlog lacks the changes of cascades, so an applier makes them again. From a stock server's
 * binlog it gets other results in six cases, each of which the writer avoids here:
 *
 * - An applier keeps a statement's first value of foreign_key_checks, which a trigger may change.
 *   The writer ends the statement in the binlog when the value changes.
 * - InnoDB keeps a trigger's value for the caller's later rows, but the binlog has the caller's.
 *   The writer puts OPPOSITE_CHECKS before such a row, and an applier gives InnoDB that value.
 * - Without a primary key, an applier changes the rows of an event in the order of an index.
 *   The writer gives each updated or deleted row of such a parent an event of its own.
 * - Parallel appliers do not wait for a change to such a parent before they change its children.
 *   The writer makes all later transactions depend on that change.
 * - A DELETE logs a row even if a cascade has just deleted it, and an applier stops there (MySQL's
 *   bug 102586). The writer puts ALREADY_DELETED before such a row, and an applier skips it.
 * - A row is logged as it was read, even if a cascade has changed it since. The writer logs the
 *   stored row (stale_rows.c), and puts ALREADY_LOGGED before the other, which an applier skips.
 *
 * Invariants: a marked row is alone in its statement in the binlog, and the writer's own results
 * are a stock server's unless those corrupt a table. test_cascades.py compares a stock server, a
 * writer and a reader.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

/* No client can log these, because the server logs a savepoint without its comments. */
#define ALREADY_DELETED "SAVEPOINT `boreal_cascade` /* the next row is already deleted */"
#define ALREADY_LOGGED "SAVEPOINT `boreal_cascade` /* the next row is already logged */"
#define OPPOSITE_CHECKS                                                                            \
	"SAVEPOINT `boreal_cascade` /* invert foreign_key_checks for the next row */"

static void *binlog_format;
static size_t check_foreigns_offset; /* in trx_t */

/* Those of partitioned tables, which have no exported symbols. */
static RowChange *innopart_write_row, *innopart_delete_row;
static RowUpdate *innopart_update_row;

/* Of the last row that this thread's session changed. */
static __thread bool was_unchecked, was_marked;

/* The last handler of its outermost statement that may have cascaded. It is only compared. */
static __thread const Handler *last_cascading;

/* Of its open transaction, or of one that it has rolled back. */
static __thread bool has_changed_keyless_parent;

/* Of an applier. */
static __thread bool skips_next_row, inverts_next_row;

static bool
is_unchecked(Session *session)
{
	return thd_test_options(session, OPTION_NO_FOREIGN_KEY_CHECKS) != 0;
}

/* InnoDB's copy of foreign_key_checks, which it takes whenever a statement starts on a table. */
static bool *
check_foreigns(Session *session)
{
	return (bool *) *innodb_transaction(session) + check_foreigns_offset;
}

/* --- a changed row --------------------------------------------------------------------------- */

/* The server logs a row right after its handler has changed it. These return a handler's error. */
static int
begin_row(void)
{
	Session *session = current_session();
	const bool ends_statement = is_unchecked(session) != was_unchecked || was_marked;

	was_unchecked = is_unchecked(session);
	if (inverts_next_row)
		*check_foreigns(session) = was_unchecked;
	was_marked = inverts_next_row = false;
	return ends_statement && flush_row_events(session, true, true) ? HA_ERR_RBR_LOGGING_FAILED : 0;
}

static int
mark_row(const char *mark)
{
	was_marked = true;
	return log_savepoint(current_session(), mark) ? 0 : HA_ERR_RBR_LOGGING_FAILED;
}

static bool
is_temporary(Handler *handler)
{
	return is_temporary_name(innobase_index(handler, CLUSTERED_INDEX)->table_name);
}

/* Only for a row that will be logged, because a statement's last event must carry its end. */
static int
end_row(Handler *handler, bool is_insert)
{
	Session *session = current_session();
	const InnodbIndex *index = innobase_index(handler, CLUSTERED_INDEX);

	if (options.reader || is_temporary(handler))
		return 0;

	const bool is_keyless_parent = is_keyless(handler) && is_referenced(index->table);

	has_changed_keyless_parent |= is_keyless_parent;
	if (*check_foreigns(session) == is_unchecked(session))
		return mark_row(OPPOSITE_CHECKS);
	if (is_keyless_parent && !is_insert && flush_row_events(session, false, true))
		return HA_ERR_RBR_LOGGING_FAILED;
	return 0;
}

static int
write_row(Handler *handler, const void *row)
{
	int error = begin_row();

	if (error || (error = innobase_write_row(handler, row)))
		return error;
	return end_row(handler, true);
}

/* Updates the row, or deletes it if `after` is NULL. */
static int
change_row(Handler *handler, const void *before, void *after)
{
	void *transaction = *innodb_transaction(current_session());
	const uint64_t undo_before = undo_number(transaction);
	int error =
		after ? innobase_update_row(handler, before, after) : innobase_delete_row(handler, before);

	if (error)
		return error;

	const uint64_t changes = undo_number(transaction) - undo_before;

	if (changes > 1 && is_referenced(innobase_index(handler, CLUSTERED_INDEX)->table))
		last_cascading = handler;
	if (!after && changes == 0) /* InnoDB reports success all the same */
		return mark_row(ALREADY_DELETED);
	/* A mark comes first, because it needs the pending event to end the statement with. */
	if ((error = end_row(handler, false)) || !after || is_temporary(handler))
		return error;
	return separate_keyless_update(handler, before, after);
}

/* The read would otherwise reset InnoDB's foreign_key_checks. */
static int
read_again(Handler *handler, const void *row, StoredRow *stored)
{
	bool *checks = check_foreigns(current_session());
	const bool own_checks = *checks;
	const int error = read_stored_row(handler, row, stored);

	*checks = own_checks;
	return error;
}

static int
log_stored_change(Handler *handler, const StoredRow *old, const void *after)
{
	StoredRow new = {0};
	int error = after ? read_again(handler, after, &new) : 0;

	if (!error)
		error =
			log_row(handler->table, old->row, new.row, after ? log_updated_row : log_deleted_row);
	free_stored_row(&new);
	return error ? error : mark_row(ALREADY_LOGGED);
}

/* An update of a deleted row fails. InnoDB would restore it in the clustered index alone. */
static int
change_row_after_cascade(Handler *handler, const void *before, void *after)
{
	StoredRow old = {0};
	int error = read_again(handler, before, &old);

	if (error == HA_ERR_KEY_NOT_FOUND && !after)
		error = change_row(handler, before, NULL);
	else if (!error && !(error = change_row(handler, before, after)) &&
			 is_stale(handler->table, before, &old))
		error = log_stored_change(handler, &old, after);
	free_stored_row(&old);
	return error;
}

/* A handler reads its next row after it has changed the last, so only another's cascade counts. */
static bool
follows_cascade(Handler *handler)
{
	return last_cascading && last_cascading != handler &&
		   !is_replication_applier(current_session()) && !is_temporary(handler);
}

static int
update_row(Handler *handler, const void *before, void *after)
{
	const int error = begin_row();

	if (error)
		return error;
	return follows_cascade(handler) ? change_row_after_cascade(handler, before, after)
									: change_row(handler, before, after);
}

/* With a primary key, an applier uses none of the row's other values. */
static int
delete_row(Handler *handler, const void *row)
{
	const int error = begin_row();

	if (error)
		return error;
	return follows_cascade(handler) && is_keyless(handler)
			   ? change_row_after_cascade(handler, row, NULL)
			   : change_row(handler, row, NULL);
}

void
forget_cascades(void)
{
	last_cascading = NULL;
}

/* A partitioned table has no foreign keys, but its rows can share a statement with such a table. */
static int
write_partitioned_row(Handler *handler, const void *row)
{
	const int error = begin_row();

	return error ? error : innopart_write_row(handler, row);
}

static int
update_partitioned_row(Handler *handler, const void *before, void *after)
{
	int error = begin_row();

	if (error || (error = innopart_update_row(handler, before, after)))
		return error;
	return separate_keyless_update(handler, before, after);
}

static int
delete_partitioned_row(Handler *handler, const void *row)
{
	const int error = begin_row();

	return error ? error : innopart_delete_row(handler, row);
}

/*
 * The server takes a transaction's dependencies from its rows' keys only if the session's format is
 * ROW at the commit. Otherwise all later transactions wait for it. Its rows are logged by now.
 */
int
commit_in_order(void *binlog, Session *session, bool is_whole_transaction)
{
	if (!has_changed_keyless_parent)
		return binlog_commit(binlog, session, is_whole_transaction);

	unsigned long *format = session_value(binlog_format, session);
	const unsigned long own_format = *format;
	const unsigned long long position = logged_position(session);

	*format = BINLOG_FORMAT_MIXED;

	const int failure = binlog_commit(binlog, session, is_whole_transaction);

	*format = own_format;
	if (logged_position(session) != position)
		has_changed_keyless_parent = false;
	return failure;
}

/* --- an applier ------------------------------------------------------------------------------ */

static bool
is_mark(Text query, const char *mark)
{
	return query.length == strlen(mark) && memcmp(query.start, mark, query.length) == 0;
}

void
note_row_mark(const QueryEvent *event)
{
	skips_next_row =
		is_mark(event->query, ALREADY_DELETED) || is_mark(event->query, ALREADY_LOGGED);
	inverts_next_row = is_mark(event->query, OPPOSITE_CHECKS);
}

/* Without its statement's tables, the server skips a row, as for a replication filter. */
static int
apply_rows(void *event, void *applier)
{
	if (skips_next_row)
		clear_tables_to_lock(applier);
	skips_next_row = false;
	return apply_rows_event(event, applier);
}

/* --- the wrappers ---------------------------------------------------------------------------- */

/* Returns the method that it has replaced for partitioned tables; NULL if it fails. */
static Method
wrap_handlers(Method original, Method wrapper, Method partitioned_wrapper)
{
	const size_t slot = find_method(innobase_methods, original);
	const Method partitioned = innopart_methods[slot];

	return replace_method(innobase_methods, original, wrapper) &&
				   replace_method(innopart_methods, partitioned, partitioned_wrapper)
			   ? partitioned
			   : NULL;
}

static bool
wrap_row_changes(void)
{
	innopart_write_row = (RowChange *) wrap_handlers(
		(Method) innobase_write_row, (Method) write_row, (Method) write_partitioned_row);
	innopart_update_row = (RowUpdate *) wrap_handlers(
		(Method) innobase_update_row, (Method) update_row, (Method) update_partitioned_row);
	innopart_delete_row = (RowChange *) wrap_handlers(
		(Method) innobase_delete_row, (Method) delete_row, (Method) delete_partitioned_row);
	return innopart_write_row && innopart_update_row && innopart_delete_row;
}

/*
 * The member lies behind a mutex, whose size depends on the processor. It is the one byte of an
 * idle transaction that changes with the session's foreign_key_checks.
 */
static bool
find_check_foreigns(void)
{
	Session *session = current_session();
	void *variable = find_variable("foreign_key_checks", strlen("foreign_key_checks"));

	if (!session || !variable)
		return false;

	uint64_t *option_bits = session_value(variable, session);
	char opposite[TRANSACTION_MIN_BYTES];
	size_t changed = 0;

	*option_bits ^= OPTION_NO_FOREIGN_KEY_CHECKS;
	memcpy(opposite, refresh_innodb_transaction(session), sizeof opposite);
	*option_bits ^= OPTION_NO_FOREIGN_KEY_CHECKS;

	const char *transaction = refresh_innodb_transaction(session);

	for (size_t offset = 0; offset < sizeof opposite; offset++)
		if (transaction[offset] != opposite[offset])
		{
			check_foreigns_offset = offset;
			changed++;
		}
	return changed == 1 && *check_foreigns(session) != is_unchecked(session);
}

bool
init_cascades(void)
{
	binlog_format = find_variable("binlog_format", strlen("binlog_format"));
	if (binlog_format && find_check_foreigns() && wrap_row_changes() &&
		replace_method(delete_event_methods, (Method) apply_rows_event, (Method) apply_rows) &&
		replace_method(update_event_methods, (Method) apply_rows_event, (Method) apply_rows))
		return true;
	fprintf(stderr, "Boreal's plugin cannot replicate the cascades of this build of MySQL. "
					"Use the bundled MySQL\n");
	return false;
}
