/*
 * The system databases and WAL positions that Aurora keeps from clients.
 *
 * The database rdsadmin is listed as open, and clients' logins are rejected. The master user owns
 * template1, but must leave it usable: the agent and pg_upgrade connect to it. Both are set up by
 * server/aurora_databases.py.
 *
 * Aurora refuses the functions for WAL positions, which Boreal's own clients need as the master
 * user. They read settings instead (boreal/engines/postgres/wal_positions.py).
 */
#include "extension.h"

#include "access/xlog.h"
#include "access/xlogrecovery.h"
#include "commands/defrem.h"
#include "libpq/auth.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/memutils.h"

#define CLOSED_DATABASE "rdsadmin"
#define TEMPLATE "template1"
#define BLUE_GREEN_ROLE "boreal_blue_green"

static ClientAuthentication_hook_type aurora_access_prev_auth_hook;
static ProcessUtility_hook_type aurora_access_next_utility;

/* --- the system databases -------------------------------------------------------------------- */

/* A blue/green deployment visits every database. A user's role of that name could not CONNECT. */
static void
aurora_access_on_authenticated(Port *port, int status)
{
	if (like_aurora && status != STATUS_EOF && strcmp(port->database_name, CLOSED_DATABASE) == 0 &&
		!is_agent_session() && strcmp(port->user_name, BLUE_GREEN_ROLE) != 0)
		ereport(FATAL, (errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION),
						errmsg("pg_hba.conf rejects connection for host \"%s\", user \"%s\", "
							   "database \"%s\", %s",
							   port->remote_host, port->user_name, port->database_name,
							   uses_tls(port) ? "SSL encryption" : "no encryption")));
	if (aurora_access_prev_auth_hook)
		aurora_access_prev_auth_hook(port, status);
}

/* An option without an argument was given as DEFAULT. */
static bool
turns_off(const List *options, const char *name, bool by_default)
{
	ListCell *cell;

	foreach(cell, options)
	{
		DefElem *option = lfirst(cell);

		if (strcmp(option->defname, name) == 0 &&
			!(option->arg ? defGetBoolean(option) : by_default))
			return true;
	}
	return false;
}

/* PostgreSQL itself refuses to drop a database while it is a template. */
static bool
disables_template(const Node *statement)
{
	if (IsA(statement, RenameStmt))
	{
		const RenameStmt *renaming = (const RenameStmt *) statement;

		return renaming->renameType == OBJECT_DATABASE && strcmp(renaming->subname, TEMPLATE) == 0;
	}
	if (IsA(statement, AlterDatabaseStmt))
	{
		const AlterDatabaseStmt *alter = (const AlterDatabaseStmt *) statement;

		return strcmp(alter->dbname, TEMPLATE) == 0 &&
			   (turns_off(alter->options, "allow_connections", true) ||
				turns_off(alter->options, "is_template", false));
	}
	return false;
}

static void
aurora_access_on_utility(PlannedStmt *planned, const char *text, bool is_read_only,
						 ProcessUtilityContext source, ParamListInfo parameters,
						 QueryEnvironment *environment, DestReceiver *receiver,
						 QueryCompletion *completion)
{
	if (disables_template(planned->utilityStmt) && !superuser())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("database \"%s\" must stay an open template: Boreal connects to it",
							   TEMPLATE),
						errhint("Create a template of your own, and name it in CREATE DATABASE.")));
	aurora_access_next_utility(planned, text, is_read_only, source, parameters, environment,
							   receiver, completion);
}

/* --- WAL positions --------------------------------------------------------------------------- */

static const char *
format_lsn(XLogRecPtr lsn)
{
	return psprintf("%X/%X", LSN_FORMAT_ARGS(lsn));
}

static void
require_writer(void)
{
	if (RecoveryInProgress())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("recovery is in progress")));
}

static const char *
show_insert_lsn(void)
{
	require_writer();
	return format_lsn(GetXLogInsertRecPtr());
}

static const char *
show_flush_lsn(void)
{
	require_writer();
	return format_lsn(GetFlushRecPtr(NULL));
}

static const char *
show_replay_lsn(void)
{
	return format_lsn(GetXLogReplayRecPtr(NULL));
}

static void
define_position(const char *name, GucShowHook show)
{
	char **unused = MemoryContextAllocZero(TopMemoryContext, sizeof *unused);

	DefineCustomStringVariable(name, "Shows a WAL position.", NULL, unused, "", PGC_INTERNAL,
							   GUC_NO_SHOW_ALL, NULL, NULL, show);
}

void
init_aurora_access(void)
{
	define_position("boreal.wal_insert_lsn", show_insert_lsn);
	define_position("boreal.wal_flush_lsn", show_flush_lsn);
	define_position("boreal.wal_replay_lsn", show_replay_lsn);
	aurora_access_prev_auth_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = aurora_access_on_authenticated;
	aurora_access_next_utility =
		ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = aurora_access_on_utility;
}
