/*
 * Clients have no binlog until the setting binlog_format turns it on, and never on a
 * reader. The server's own binlog stays on, in row format and with GTIDs, for Boreal's accounts.
 *
 * This file handles statements and commands. shown_variables.c handles the system variables.
 */
#include "plugin.h"

#include <string.h>
#include <strings.h>

static __thread bool has_comment; /* TOOL_COMMENT, in the query that this thread parsed last */

bool
is_binlog_enabled(void)
{
	return !options.reader && strcasecmp(options.binlog_format, "OFF") != 0;
}

bool
sees_aurora(Session *session)
{
	return session && !has_comment && !is_replication_applier(session) && is_client(session) &&
		   !is_account(session, BLUE_GREEN);
}

void
note_tool_comment(Text query)
{
	has_comment = query.length >= strlen(TOOL_COMMENT) &&
				  memcmp(query.start, TOOL_COMMENT, strlen(TOOL_COMMENT)) == 0;
}

/* --- SHOW ------------------------------------------------------------------------------------ */

static ProtocolCopy without_rows;
static __thread bool is_discarding;

static bool
end_row(void *protocol)
{
	return is_discarding ? false : protocol_end_row(protocol);
}

/* Not earlier, because each column's description is sent as a row too. */
static bool
begin_discarding(void *protocol)
{
	is_discarding = true;
	return protocol_end_metadata(protocol);
}

bool
show_no_rows(ShowExecution *execute, void *command, Session *session)
{
	is_discarding = false;
	return execute_with_protocol(&without_rows, execute, command, session);
}

static bool
execute_show(ShowExecution *execute, void *command, Session *session)
{
	if (is_binlog_enabled() || !sees_aurora(session))
		return execute(command, session);
	return show_no_rows(execute, command, session);
}

static bool
execute_show_status(void *command, Session *session)
{
	return execute_show(show_binlog_status, command, session);
}

static bool
execute_show_events(void *command, Session *session)
{
	return execute_show(show_binlog_events, command, session);
}

bool
refuse_show_binlogs(Lexer lexer)
{
	Session *session = current_session();

	(void) lexer;
	return !is_binlog_enabled() && sees_aurora(session) &&
		   refuse_like_aurora(session, "binary_logs", NULL);
}

bool
init_binlog(void)
{
	if (!options.binlog_format || !options.gtid_mode || !options.enforce_gtid_consistency)
		return false;
	return wrap_protocol_method(&without_rows, (Method) protocol_end_row, (Method) end_row) &&
		   wrap_protocol_method(&without_rows, (Method) protocol_end_metadata,
								(Method) begin_discarding) &&
		   replace_method(show_binlog_status_methods, (Method) show_binlog_status,
						  (Method) execute_show_status) &&
		   replace_method(show_binlog_events_methods, (Method) show_binlog_events,
						  (Method) execute_show_events) &&
		   init_shown_variables();
}

/* --- binlog clients -------------------------------------------------------------------------- */

/* True if it has raised an error. */
bool
refuse_binlog_dump(Session *session, const CommandEvent *event)
{
	if (event->command != COM_BINLOG_DUMP && event->command != COM_BINLOG_DUMP_GTID)
		return false;
	has_comment = false;
	if (!sees_aurora(session))
		return false;
	if (!is_binlog_enabled())
		return refuse_like_aurora(session, "binlog_dump", NULL);
	if (event->command == COM_BINLOG_DUMP_GTID && strcasecmp(options.gtid_mode, "ON") != 0)
		return refuse_like_aurora(session, "auto_position", options.gtid_mode);
	if (!options.like_aurora || strcasecmp(options.binlog_format, "ROW") == 0)
		return false;
	/* Aurora would send statements. A client that needs rows would pass here and fail there. */
	raise_error(ER_SOURCE_FATAL_ERROR_READING_BINLOG,
				"Boreal cannot send a binlog in the format %s. Set binlog_format to ROW", 0,
				options.binlog_format);
	return true;
}

/* --- triggers and functions ------------------------------------------------------------------ */

static bool
distrusts_creators(Session *session)
{
	return is_binlog_enabled() && !options.log_bin_trust_function_creators && sees_aurora(session);
}

bool
refuse_trigger(Lexer lexer)
{
	Session *session = current_session();

	(void) lexer;
	return distrusts_creators(session) && refuse_like_aurora(session, "stored_program", NULL);
}

/* The characteristics precede the body, which cannot do without RETURN. The last of a kind holds.
 */
static bool
is_declared_safe(Lexer lexer)
{
	bool is_deterministic = false, writes_nothing = false;

	for (Token token, before = {0}; (token = next_token(&lexer)).kind; before = token)
	{
		if (is_keyword(token, "return"))
			break;
		if (is_keyword(token, "deterministic"))
			is_deterministic = !is_keyword(before, "not");
		else if (is_keyword(token, "sql") && is_keyword(before, "no reads contains modifies"))
			writes_nothing = is_keyword(before, "no reads");
	}
	return is_deterministic || writes_nothing;
}

bool
refuse_function(Lexer lexer)
{
	Session *session = current_session();

	if (!distrusts_creators(session))
		return false;
	return refuse_like_aurora(session,
							  is_declared_safe(lexer) ? "stored_program" : "unsafe_function", NULL);
}

/* --- mysqldump ------------------------------------------------------------------------------- */

/*
 * The dump of a server with GTIDs turns the binlog off and sets gtid_purged. No user may do that,
 * and a reload needs neither. With boreal.like_aurora off, mysqldump's spelling is ignored. Any
 * other gets the usual error.
 */
void
ignore_dump_settings(Session *session, Lexer after_set)
{
	static const char *const assignments[] = {
		"@@SESSION.SQL_LOG_BIN= 0",
		"@@SESSION.SQL_LOG_BIN = @MYSQLDUMP_TEMP_LOG_BIN",
		"@@GLOBAL.GTID_PURGED=/*!80000 '+'*/ '",
	};
	const char *start = next_token(&after_set).start;

	for (size_t i = 0; i < sizeof assignments / sizeof *assignments; i++)
	{
		const size_t length = strlen(assignments[i]);

		if ((size_t) (after_set.end - start) < length || memcmp(start, assignments[i], length) != 0)
			continue;
		if (!refuse_like_aurora(session, "dump_settings", NULL) && !options.like_aurora)
			overwrite(start, strcspn(assignments[i], "="), "@mysqldump_ignored");
	}
}
