/*
 * Copies the server's log, in Aurora's format, to the file that the agent serves for log exports
 * (compute_node/server_logs.py). Standard error is not affected.
 *
 * Each line that does not begin with a tab begins an event. PostgreSQL's own output cannot promise
 * that: users may change log_line_prefix, and %u and %d print a newline in a name as it is, even
 * for a client that has not logged in.
 */
#include "extension.h"

#include <fcntl.h>
#include <time.h>
#include <unistd.h>

#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"

/* With the prefix, a field without newlines then fits one event (aws_api/logs/splitting.py). */
#define MAX_FIELD_BYTES (250 * 1024)

static const char *path;
static emit_log_hook_type prev_emit_log_hook;

static void
append_text(StringInfo lines, const char *text)
{
	size_t length = strnlen(text, MAX_FIELD_BYTES);

	for (size_t at = 0; at < length; at++)
	{
		appendStringInfoCharMacro(lines, text[at]);
		if (text[at] == '\n')
			appendStringInfoCharMacro(lines, '\t');
	}
	if (text[length] != '\0')
		appendStringInfoString(lines, " [truncated]");
}

static const char *
or_unknown(const char *name)
{
	return name && *name ? name : "[unknown]";
}

/* Aurora's log_line_prefix: "%t:%r:%u@%d:[%p]:" */
static void
append_prefix(StringInfo prefix)
{
	const Port *port = MyProcPort;
	pg_time_t now = (pg_time_t) time(NULL);
	char stamp[32];

	pg_strftime(stamp, sizeof(stamp), "%Y-%m-%d %H:%M:%S UTC:", pg_gmtime(&now));
	appendStringInfoString(prefix, stamp);
	if (port && port->remote_host)
		append_text(prefix, port->remote_host);
	if (port && port->remote_port && *port->remote_port)
		appendStringInfo(prefix, "(%s)", port->remote_port);
	appendStringInfoChar(prefix, ':');
	append_text(prefix, port ? or_unknown(port->user_name) : "");
	appendStringInfoChar(prefix, '@');
	append_text(prefix, port ? or_unknown(port->database_name) : "");
	appendStringInfo(prefix, ":[%d]:", MyProcPid);
}

static void
append_field(StringInfo lines, const char *prefix, const char *label, const char *text)
{
	if (!text)
		return;
	appendStringInfo(lines, "%s%s:  ", prefix, label);
	append_text(lines, text);
	appendStringInfoChar(lines, '\n');
}

/* The fields of send_message_to_server_log (utils/error/elog.c). */
static void
append_report(StringInfo lines, const char *prefix, ErrorData *report)
{
	int position = report->cursorpos > 0 ? report->cursorpos : report->internalpos;
	bool verbose = Log_error_verbosity >= PGERROR_VERBOSE;

	appendStringInfo(lines, "%s%s:  ", prefix, error_severity(report->elevel));
	if (verbose)
		appendStringInfo(lines, "%s: ", unpack_sql_state(report->sqlerrcode));
	append_text(lines, report->message ? report->message : "missing error text");
	if (position > 0)
		appendStringInfo(lines, " at character %d", position);
	appendStringInfoChar(lines, '\n');
	if (Log_error_verbosity >= PGERROR_DEFAULT)
	{
		append_field(lines, prefix, "DETAIL",
					 report->detail_log ? report->detail_log : report->detail);
		append_field(lines, prefix, "HINT", report->hint);
		append_field(lines, prefix, "QUERY", report->internalquery);
		append_field(lines, prefix, "CONTEXT", report->hide_ctx ? NULL : report->context);
	}
	if (verbose && report->funcname && report->filename)
		appendStringInfo(lines, "%sLOCATION:  %s, %s:%d\n", prefix, report->funcname,
						 report->filename, report->lineno);
	if (check_log_of_query(report))
		append_field(lines, prefix, "STATEMENT", debug_query_string);
}

/*
 * One write, so that the reports of two processes never mix. The file is opened each time because
 * the agent rotates it. A failure cannot be reported from here; standard error has the report.
 */
static void
append_to_file(const StringInfoData *lines)
{
	int file = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
	ssize_t written pg_attribute_unused();

	if (file < 0)
		return;
	written = write(file, lines->data, lines->len);
	close(file);
}

/* Only the agent uses "peer". Its statements, several each second, are of no use to users. */
static bool
is_agent_session(void)
{
	return MyClientConnectionInfo.authn_id && MyClientConnectionInfo.auth_method == uaPeer;
}

static void
on_report(ErrorData *report)
{
	int saved_errno = errno;
	StringInfoData prefix, lines;

	if (prev_emit_log_hook)
		prev_emit_log_hook(report);
	/* Formatting allocates, so a report about its failure must not come here again. */
	if (!report->output_to_server || in_error_recursion_trouble() ||
		(is_agent_session() && report->elevel < PANIC))
		return;
	initStringInfo(&prefix);
	initStringInfo(&lines);
	append_prefix(&prefix);
	append_report(&lines, prefix.data, report);
	append_to_file(&lines);
	pfree(lines.data);
	pfree(prefix.data);
	errno = saved_errno;
}

void
init_exported_log(void)
{
	const char *given = getenv("BOREAL_EXPORTED_LOG");

	if (!given || !(path = strdup(given)))
		return;
	prev_emit_log_hook = emit_log_hook;
	emit_log_hook = on_report;
}
