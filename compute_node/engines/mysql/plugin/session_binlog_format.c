/*
 * Lets the master user set its session's binlog_format, as Aurora does.
 *
 * Only the value that the session sees changes. The server's own is ROW again before the SET ends,
 * because readers, green clusters and integrations would get other rows from statements.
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

	if (scope == SESSION_SCOPE && is_client(session))
	{
		chosen = formats[*format];
		if (*format != BINLOG_FORMAT_ROW && is_binlog_enabled())
			push_warning(session, SEVERITY_WARNING, ER_NOT_SUPPORTED_YET,
						 "Boreal's binlog has this session's changes as rows, not as statements");
		*format = BINLOG_FORMAT_ROW;
	}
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
