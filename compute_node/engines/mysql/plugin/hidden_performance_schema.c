/*
 * Clients find the Performance Schema off until the setting performance_schema turns it on.
 *
 * A small one always runs, for Boreal's accounts (server/performance_schema.py). To clients its
 * tables behave as in a server without it: they have no rows, except the few that MySQL marks as
 * perpetual, such as global_variables. The handler of each other table gets a copy of the virtual
 * table when it is opened. On a reader the tables of replication never have rows.
 *
 * If it is on, hidden_threads.c filters its rows, and clients can change its setup. A reader then
 * keeps recording metadata locks, from which replication/conflicts.py learns the sessions that
 * block the applier.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

static Method *hiding_methods;

static bool
is_hidden(void)
{
	return sees_aurora(current_session());
}

static int
scan_row(Handler *handler, void *row)
{
	return is_hidden() ? HA_ERR_END_OF_FILE : perfschema_rnd_next(handler, row);
}

static int
find_row(Handler *handler, void *row, const void *key, unsigned key_bytes, int comparison)
{
	return is_hidden() ? HA_ERR_END_OF_FILE
					   : perfschema_index_read(handler, row, key, key_bytes, comparison);
}

static int
write_row(Handler *handler, const void *row)
{
	return is_hidden() ? HA_ERR_WRONG_COMMAND : perfschema_write_row(handler, row);
}

static int
delete_all_rows(Handler *handler)
{
	return is_hidden() ? 0 : perfschema_delete_all_rows(handler);
}

static int
truncate_table(Handler *handler, void *definition)
{
	return is_hidden() ? 0 : perfschema_truncate(handler, definition);
}

static bool
has_rows_while_off(const char *table)
{
	const PerfschemaShare *share = find_perfschema_share(table);

	/* That one is perpetual, but a server without the Performance Schema knows no threads. */
	return share && share->is_perpetual && strcmp(table, "variables_by_thread") != 0;
}

static bool
has_rows(const char *table)
{
	if (options.reader && strncmp(table, "replication_", strlen("replication_")) == 0)
		return false;
	return options.performance_schema || has_rows_while_off(table);
}

static int
open_table(Handler *handler, const char *path, int mode, unsigned flags, const void *definition)
{
	const char *slash = strrchr(path, '/');
	const char *table = slash ? slash + 1 : path;

	if (!has_rows(table))
		handler->methods = hiding_methods;
	else if (!has_rows_while_off(table))
		hide_threads(handler);
	return perfschema_open(handler, path, mode, flags, definition);
}

static bool
hide_tables(void)
{
	const Override overrides[] = {{(Method) perfschema_rnd_next, (Method) scan_row},
								  {(Method) perfschema_index_read, (Method) find_row},
								  {(Method) perfschema_write_row, (Method) write_row},
								  {(Method) perfschema_delete_all_rows, (Method) delete_all_rows},
								  {(Method) perfschema_truncate, (Method) truncate_table},
								  {0}};

	return (hiding_methods = copy_methods(perfschema_methods, overrides)) &&
		   init_hidden_threads() &&
		   replace_method(perfschema_methods, (Method) perfschema_open, (Method) open_table);
}

static int
update_row_and_keep_recording(Handler *handler, const void *before, void *after)
{
	const int error = perfschema_update_row(handler, before, after);

	flag_global_instrumentation = global_metadata_class.is_enabled = true;
	return error;
}

/* A reader's options have enabled the instrument, which confirms where its flag is. */
static bool
keep_recording_locks(void)
{
	return global_metadata_class.is_enabled &&
		   replace_method(perfschema_methods, (Method) perfschema_update_row,
						  (Method) update_row_and_keep_recording);
}

bool
init_hidden_performance_schema(void)
{
	if ((!options.reader || keep_recording_locks()) && hide_tables())
		return true;
	fprintf(stderr, "Boreal's plugin cannot adapt the Performance Schema of this build of MySQL. "
					"Use the bundled MySQL\n");
	return false;
}
