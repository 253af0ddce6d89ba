/*
 * Lets the master user set its session's binlog_format to ROW, as Aurora does, and refuses the
 * rest.
 *
 * Readers, green clusters and integrations would get other rows from statements. Logging rows in
 * their place would mislead the session: pt-table-checksum would find no difference on any replica.
 * A session may return to the cluster's MIXED, which promises no statements and gives rows.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

/* Whoever has it can grant themselves the master user's role. */
#define MASTER_PRIVILEGE "ROLE_ADMIN"

static const char *const formats[] = {"MIXED", "STATEMENT", "ROW"}; /* by the server's numbers */

/* Not a session variable of the plugin: reading one can take a lock that SHOW VARIABLES holds. */
static __thread const char *chosen;
static VariableCheck *server_check;
static VariableUpdate *server_update;

const char *
chosen_binlog_format(void)
{
	return chosen;
}

void
forget_binlog_format(void)
{
	chosen = NULL;
}

static bool
is_master(Session *session)
{
	void *context;

	return is_client(session) && !is_replication_applier(session) &&
		   !get_security_context(session, &context) &&
		   has_global_grant(context, MASTER_PRIVILEGE, strlen(MASTER_PRIVILEGE)).is_granted;
}

/* The server has refused SET GLOBAL before it calls this. */
static bool
check_format(SystemVariable *variable, Session *session, void *assignment)
{
	if (!is_master(session))
		return server_check(variable, session, assignment);
	if (!is_in_transaction(session))
		return false;
	raise_error(ER_INSIDE_TRANSACTION_PREVENTS_SWITCH_BINLOG_FORMAT,
				"Cannot modify @@session.binlog_format inside a transaction", 0);
	return true;
}

static bool
keep_row_format(SystemVariable *variable, Session *session, int scope)
{
	unsigned long *format = session_value(variable, session);

	if (scope != SESSION_SCOPE || !is_client(session))
		return server_update(variable, session, scope);

	const char *asked = formats[*format];

	*format = BINLOG_FORMAT_ROW;
	if (strcmp(asked, "ROW") != 0 && strcmp(asked, options.binlog_format) != 0)
	{
		raise_error(ER_NOT_SUPPORTED_YET,
					"Boreal does not support binlog_format=%s: it logs only rows, so no replica "
					"would run this session's statements. Use ROW. To compare a reader with the "
					"writer, use CHECKSUM TABLE on each",
					0, asked);
		return true;
	}
	chosen = asked;
	return server_update(variable, session, scope);
}

bool
init_session_binlog_format(void)
{
	SystemVariable *variable = find_variable("binlog_format", strlen("binlog_format"));

	if (!variable || !variable->on_check || !variable->on_update)
	{
		fprintf(stderr, "Boreal's plugin cannot adapt binlog_format in this build of MySQL. Use "
						"the bundled MySQL\n");
		return false;
	}
	server_check = variable->on_check;
	server_update = variable->on_update;
	variable->on_check = check_format;
	variable->on_update = keep_row_format;
	return true;
}
