/*
 * Status variables that count the clients' commits that wrote, their refused writes, and on a
 * reader their reads of tables.
 *
 * The lab reads them, to notice an application that writes elsewhere or hides its errors. MySQL's
 * own counters and GTIDs include the agent's writes, and no event reports a commit.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

static long long commits, refusals, reads;

StatusVariable write_counters[] = {
	{"Boreal_client_commits", &commits, SHOW_LONGLONG, SHOW_SCOPE_GLOBAL},
	{"Boreal_client_refusals", &refusals, SHOW_LONGLONG, SHOW_SCOPE_GLOBAL},
	{"Boreal_client_reads", &reads, SHOW_LONGLONG, SHOW_SCOPE_GLOBAL},
	{0},
};

/* The end of the session's last transaction in the binlog; 0 at the start of a statement. */
unsigned long long
logged_position(Session *session)
{
	unsigned long long position = 0;

	thd_binlog_pos(session, NULL, &position);
	return position;
}

/* The server calls this at the end of each statement too, and for transactions that only read. */
static int
commit_and_count(void *binlog, Session *session, bool is_whole_transaction)
{
	const unsigned long long before = logged_position(session);
	const int failure = commit_in_order(binlog, session, is_whole_transaction);

	if (!failure && logged_position(session) != before && !is_replication_applier(session) &&
		is_client(session))
		__atomic_fetch_add(&commits, 1, __ATOMIC_RELAXED);
	return failure;
}

static bool
is_refusal(int error)
{
	if (error == ER_OPTION_PREVENTS_STATEMENT) /* other options cause it too */
		return options.reader || options.read_only || opt_readonly;
	return error == ER_READ_ONLY_MODE || error == ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION;
}

/* At a command's end, because MySQL refuses most writes before it reports a query's start. */
void
count_refusal(Session *session, const CommandEvent *event)
{
	if (is_refusal(event->status) && is_client(session))
		__atomic_fetch_add(&refusals, 1, __ATOMIC_RELAXED);
}

static bool
is_schema(Text schema, const char *name)
{
	return schema.length == strlen(name) && memcmp(schema.start, name, schema.length) == 0;
}

/* Drivers and the lab read the server's own tables, on which a lag has no effect. */
void
count_read(Session *session, const TableEvent *event)
{
	if (options.reader && event->kind == TABLE_READ && is_client(session) &&
		!is_schema(event->schema, "mysql") && !is_schema(event->schema, "information_schema") &&
		!is_schema(event->schema, "performance_schema"))
		__atomic_fetch_add(&reads, 1, __ATOMIC_RELAXED);
}

bool
init_write_counters(void)
{
	if (replace_method(binlog_methods, (Method) binlog_commit, (Method) commit_and_count))
		return true;
	fprintf(stderr, "Boreal's plugin cannot count the commits of this build of MySQL. "
					"Use the bundled MySQL\n");
	return false;
}
