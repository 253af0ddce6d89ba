/*
 * Leaves the threads of the readers' replication out of the Performance Schema's tables.
 *
 * The handler of a table with rows of threads gets a copy of the virtual table. At the start of a
 * client's scan it lists the hidden threads, and then skips their rows.
 */
#include "plugin.h"

enum { MAX_HIDDEN = 256 }; /* the dumps, or a reader's appliers; any more stay visible */
enum { THREAD_ID, CONNECTION_ID, ID_KINDS };

/* The first of these that a table has says whose a row is. All are BIGINT UNSIGNED. */
static const struct
{
	const char *name;
	int kind;
} id_columns[] = {{"THREAD_ID", THREAD_ID},
				  {"OWNER_THREAD_ID", THREAD_ID},
				  {"PROCESSLIST_ID", CONNECTION_ID},
				  {"ID", CONNECTION_ID}};

static Method *filtering_methods;
static __thread uint64_t hidden_ids[MAX_HIDDEN][ID_KINDS];
static __thread size_t hidden_count;

static void *
find_id_column(const Handler *handler, int *kind)
{
	void *column = NULL;

	for (size_t i = 0; !column && i < sizeof id_columns / sizeof *id_columns; i++)
	{
		column = find_column(handler->table, id_columns[i].name);
		*kind = id_columns[i].kind;
	}
	return column;
}

static void
note_if_hidden(Session *listed, uint64_t unused)
{
	(void) unused;
	if (hidden_count == MAX_HIDDEN || !is_hidden_thread(listed))
		return;
	hidden_ids[hidden_count][THREAD_ID] = perfschema_thread_id(perfschema_thread(listed));
	hidden_ids[hidden_count++][CONNECTION_ID] = thd_get_thread_id(listed);
}

static void
begin_scan(Handler *handler)
{
	int kind;

	hidden_count = 0;
	if (sees_aurora(current_session()))
		visit_sessions(note_if_hidden, 0);
	/* The Performance Schema fills only the columns that a query reads. */
	mark_column(handler->table, find_id_column(handler, &kind), MARK_COLUMNS_READ);
}

static bool
is_hidden_id(uint64_t id, int kind)
{
	for (size_t i = 0; id != 0 && i < hidden_count; i++)
		if (hidden_ids[i][kind] == id)
			return true;
	return false;
}

/* `error` is that of the read that has just filled `row`. */
static int
skip_hidden_rows(Handler *handler, void *row, int error, RowRead *read_next)
{
	int kind;
	void *column = hidden_count ? find_id_column(handler, &kind) : NULL;

	while (!error && column && is_hidden_id(bigint_value(column), kind))
	{
		set_bigint(column, 0); /* a NULL in the next row would leave the value in place */
		error = read_next(handler, row);
	}
	return error;
}

static int
begin_table_scan(Handler *handler, bool is_sequential)
{
	begin_scan(handler);
	return perfschema_rnd_init(handler, is_sequential);
}

static int
begin_index_scan(Handler *handler, unsigned index, bool is_sorted)
{
	begin_scan(handler);
	return perfschema_index_init(handler, index, is_sorted);
}

static int
scan_row(Handler *handler, void *row)
{
	return skip_hidden_rows(handler, row, perfschema_rnd_next(handler, row), perfschema_rnd_next);
}

static int
find_row(Handler *handler, void *row, const void *key, unsigned key_bytes, int comparison)
{
	const int error = perfschema_index_read(handler, row, key, key_bytes, comparison);

	return skip_hidden_rows(handler, row, error, perfschema_index_next);
}

/* The Performance Schema's indexes only return the rows that match the key of find_row. */
static int
find_next_row(Handler *handler, void *row)
{
	const int error = perfschema_index_next(handler, row);

	return skip_hidden_rows(handler, row, error, perfschema_index_next);
}

static int
find_same_key(Handler *handler, void *row, const void *key, unsigned key_bytes)
{
	const int error = perfschema_index_next_same(handler, row, key, key_bytes);

	return skip_hidden_rows(handler, row, error, perfschema_index_next);
}

void
hide_threads(Handler *handler)
{
	int kind;

	if (find_id_column(handler, &kind))
		handler->methods = filtering_methods;
}

bool
init_hidden_threads(void)
{
	const Override overrides[] = {{(Method) perfschema_rnd_init, (Method) begin_table_scan},
								  {(Method) perfschema_index_init, (Method) begin_index_scan},
								  {(Method) perfschema_rnd_next, (Method) scan_row},
								  {(Method) perfschema_index_read, (Method) find_row},
								  {(Method) perfschema_index_next, (Method) find_next_row},
								  {(Method) perfschema_index_next_same, (Method) find_same_key},
								  {0}};

	return (filtering_methods = copy_methods(perfschema_methods, overrides)) != NULL;
}
