/*
 * Extends the setting `read_only` to the master user, whose CONNECTION_ADMIN overrides MySQL's.
 *
 * super_read_only would also stop the agent, which changes accounts and holds on binlogs.
 */
#include "plugin.h"

/* Prefixes of sql_statement_names. */
static const char *const writes[] = {"insert",		 "replace", "update",  "delete",  "load",
									 "create_",		 "alter_",	"drop_",   "rename_", "truncate",
									 "optimize",	 "repair",	"analyze", "grant",	  "revoke",
									 "set_password", NULL};

/* True if it has raised an error. */
bool
refuse_if_read_only(Session *session, const QueryEvent *event)
{
	/* With super_read_only the server decides, and it allows temporary tables. */
	if (!options.read_only || opt_super_readonly || is_replication_applier(session) ||
		!is_client(session) || !is_among(sql_statement_names[event->command].start, writes))
		return false;
	raise_error(ER_OPTION_PREVENTS_STATEMENT,
				"The cluster is read-only. To write to it, change its setting read_only to 0", 0);
	return true;
}
