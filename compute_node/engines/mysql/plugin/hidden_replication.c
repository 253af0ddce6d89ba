/*
 * Hides from clients that readers replicate the binlog.
 *
 * Aurora's readers do not, and tools act on the replicas that they find: pt-online-schema-change
 * connects to them and waits for their lag. The agent's sessions see everything.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

enum { MAX_DUMPS = 128 }; /* of readers and integrations; any more stay visible */

/* Another session's account cannot be read safely, so each dump enters itself here. */
static Session *dumps[MAX_DUMPS];
static VisitSession *list_process, *fill_process;

static void
replace_dump(Session *former, Session *next)
{
	for (int slot = 0; slot < MAX_DUMPS; slot++)
		if (__sync_bool_compare_and_swap(&dumps[slot], former, next))
			return;
}

void
hide_replication(Session *session, const CommandEvent *event)
{
	const bool is_dump =
		event->command == COM_BINLOG_DUMP || event->command == COM_BINLOG_DUMP_GTID;
	const bool starts = event->kind == COMMAND_START;

	if (!(is_dump || event->command == COM_REGISTER_REPLICA) || is_client(session))
		return;
	if (is_dump)
		replace_dump(starts ? NULL : session, starts ? session : NULL);
	else if (!starts) /* only SHOW REPLICAS uses the registration */
		unregister_replica(session, true, true);
}

bool
is_hidden_thread(Session *listed)
{
	bool replicates = options.reader && is_replication_applier(listed);

	for (int slot = 0; slot < MAX_DUMPS && !replicates; slot++)
		replicates = __atomic_load_n(&dumps[slot], __ATOMIC_RELAXED) == listed;
	return replicates && is_client(current_session());
}

static void
list_unless_hidden(void *list, Session *listed)
{
	if (!is_hidden_thread(listed))
		list_process(list, listed);
}

static void
fill_unless_hidden(void *table, Session *listed)
{
	if (!is_hidden_thread(listed))
		fill_process(table, listed);
}

static bool
show_no_channel(void *statement, Session *session)
{
	if (options.reader && is_client(session))
		return show_channel_status(session, NULL);
	return show_replica_status(statement, session);
}

static bool
show_no_relay_log(void *statement, Session *session)
{
	if (options.reader && is_client(session))
		return show_no_rows(show_relaylog_events, statement, session);
	return show_relaylog_events(statement, session);
}

/* Otherwise a reader's Com_insert and the like, and so its metrics, count the writer's statements.
 */
static void
add_status_unless_applier(void *visitor, Session *listed)
{
	if (!options.reader || !is_replication_applier(listed))
		add_session_status(visitor, listed);
}

/* --- mysql.slave_master_info and the other tables that store a reader's channel ----------------
 */

static Method *channel_table_methods;

/* The server reads them too, in threads without a connection. */
static bool
hides_channel(void)
{
	Session *session = current_session();

	return sees_aurora(session) && session_transport(session) != NO_TRANSPORT;
}

/* Each of InnoDB's scans begins here. */
static int
find_channel_row(Handler *handler, void *row, const void *key, unsigned key_bytes, int comparison)
{
	return hides_channel() ? HA_ERR_KEY_NOT_FOUND
						   : innobase_index_read(handler, row, key, key_bytes, comparison);
}

static int
count_channel_rows(Handler *handler, unsigned long long *count)
{
	*count = 0;
	return hides_channel() ? 0 : innobase_count_rows(handler, count);
}

static int
open_table(Handler *handler, const char *path, int mode, unsigned flags, const void *definition)
{
	static const char prefix[] = "./mysql/slave_";

	if (strncmp(path, prefix, strlen(prefix)) == 0)
		handler->methods = channel_table_methods;
	return innobase_open(handler, path, mode, flags, definition);
}

/* It copies InnoDB's virtual table, so the other files must have put their wrappers there. */
static bool
hide_channel_tables(void)
{
	const Override overrides[] = {{(Method) innobase_index_read, (Method) find_channel_row},
								  {(Method) innobase_count_rows, (Method) count_channel_rows},
								  {0}};

	return (channel_table_methods = copy_methods(innobase_methods, overrides)) &&
		   replace_method(innobase_methods, (Method) innobase_open, (Method) open_table);
}

/* --- the wrappers ---------------------------------------------------------------------------- */

static bool
wrap_visitor(Method *methods, VisitSession **original, VisitSession *wrapper)
{
	*original = (VisitSession *) methods[VISIT_SESSION_SLOT];
	return replace_method(methods, methods[VISIT_SESSION_SLOT], (Method) wrapper);
}

bool
init_hidden_replication(void)
{
	if ((!options.reader || hide_channel_tables()) &&
		wrap_visitor(list_process_methods, &list_process, list_unless_hidden) &&
		wrap_visitor(fill_process_methods, &fill_process, fill_unless_hidden) &&
		replace_method(status_visitor_methods, (Method) add_session_status,
					   (Method) add_status_unless_applier) &&
		replace_method(show_relaylog_events_methods, (Method) show_relaylog_events,
					   (Method) show_no_relay_log) &&
		replace_method(show_replica_status_methods, (Method) show_replica_status,
					   (Method) show_no_channel))
		return true;
	fprintf(stderr, "Boreal's plugin cannot hide the readers' replication in this build of MySQL. "
					"Use the bundled MySQL\n");
	return false;
}
