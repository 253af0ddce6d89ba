/*
 * Copies the server's log, in Aurora's format, to the files that the agent serves for downloads and
 * exports (compute_node/server_logs.py). Standard error is not affected.
 *
 * Each line that does not begin with a tab begins an event. PostgreSQL's own output cannot promise
 * that: users may change log_line_prefix, and %u and %d print a newline in a name as it is, even
 * for a client that has not logged in.
 */
#include "extension.h"

#include <fcntl.h>
#include <sys/time.h>
#include <unistd.h>

#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"

/* How the longer of Aurora's two choices for log_line_prefix begins. */
#define LONG_PREFIX "%m:%r:%u@%d:[%p]:%l:"

static char text_path[MAXPGPATH], csv_path[MAXPGPATH];
static emit_log_hook_type prev_emit_log_hook;

static void
append_text(StringInfo lines, const char *text)
{
	size_t length = strnlen(text, MAX_LOG_FIELD_BYTES);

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

/* As %t or %m of log_line_prefix, but always in UTC: the agent rotates the log by this time. */
static char *
format_time(const struct timeval *now, bool with_ms)
{
	pg_time_t seconds = now->tv_sec;
	char stamp[32];

	pg_strftime(stamp, sizeof(stamp), "%Y-%m-%d %H:%M:%S", pg_gmtime(&seconds));
	return with_ms ? psprintf("%s.%03d UTC", stamp, (int) (now->tv_usec / 1000))
				   : psprintf("%s UTC", stamp);
}

/* Numbers the reports of this process from 1. A child does not continue its parent's count. */
static long
next_number(void)
{
	static int counted_for;
	static long count;

	count = counted_for == MyProcPid ? count + 1 : 1;
	counted_for = MyProcPid;
	return count;
}

/* Aurora's default log_line_prefix, "%t:%r:%u@%d:[%p]:", unless the setting is its longer one. */
static void
append_prefix(StringInfo prefix, const struct timeval *now, long number, ErrorData *report)
{
	const Port *port = MyProcPort;
	bool is_long = Log_line_prefix && !strncmp(Log_line_prefix, LONG_PREFIX, strlen(LONG_PREFIX));
	char *stamp = format_time(now, is_long);

	appendStringInfo(prefix, "%s:", stamp);
	pfree(stamp);
	if (port && port->remote_host)
		append_text(prefix, port->remote_host);
	if (port && port->remote_port && *port->remote_port)
		appendStringInfo(prefix, "(%s)", port->remote_port);
	appendStringInfoChar(prefix, ':');
	append_text(prefix, port ? or_unknown(port->user_name) : "");
	appendStringInfoChar(prefix, '@');
	append_text(prefix, port ? or_unknown(port->database_name) : "");
	appendStringInfo(prefix, ":[%d]:", MyProcPid);
	if (is_long)
	{
		StringInfoData rest;

		initStringInfo(&rest);
		log_status_format(&rest, Log_line_prefix + strlen(LONG_PREFIX), report);
		appendStringInfo(prefix, "%ld:", number);
		append_text(prefix, rest.data);
		pfree(rest.data);
	}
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
append_to_file(const char *path, const StringInfoData *lines)
{
	int file = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
	ssize_t written pg_attribute_unused();

	if (file < 0)
		return;
	written = write(file, lines->data, lines->len);
	close(file);
}

/* The agent's statements, several each second, are of no use to users. */
static void
on_report(ErrorData *report)
{
	int saved_errno = errno;
	StringInfoData prefix, lines;
	struct timeval now;
	long number;

	if (prev_emit_log_hook)
		prev_emit_log_hook(report);
	/* Formatting allocates, so a report about its failure must not come here again. */
	if (!report->output_to_server || in_error_recursion_trouble() ||
		(is_agent_session() && report->elevel < PANIC))
		return;
	initStringInfo(&prefix);
	initStringInfo(&lines);
	gettimeofday(&now, NULL);
	number = next_number();
	append_prefix(&prefix, &now, number, report);
	append_report(&lines, prefix.data, report);
	append_to_file(text_path, &lines);
	if (Log_destination & LOG_DESTINATION_CSVLOG)
	{
		char *stamp = format_time(&now, true);

		resetStringInfo(&lines);
		append_csv_row(&lines, stamp, number, report);
		append_to_file(csv_path, &lines);
		pfree(stamp);
	}
	pfree(lines.data);
	pfree(prefix.data);
	errno = saved_errno;
}

void
init_exported_log(void)
{
	const char *directory = getenv("BOREAL_LOG_DIRECTORY");

	if (!directory)
		return;
	snprintf(text_path, sizeof(text_path), "%s/postgresql.log", directory);
	snprintf(csv_path, sizeof(csv_path), "%s/csvlog.log", directory);
	prev_emit_log_hook = emit_log_hook;
	emit_log_hook = on_report;
}
