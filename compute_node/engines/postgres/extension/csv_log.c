/*
 * Formats a report as a row of PostgreSQL's csvlog, for exported_log.c. PostgreSQL's own
 * write_csvlog (utils/error/csvlog.c) can only send its row to the logging collector.
 */
#include "extension.h"

#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"

/* Appends a comma, and then the text in quotes. NULL is an empty field. */
static void
append_quoted(StringInfo row, const char *text)
{
	appendStringInfoChar(row, ',');
	if (!text)
		return;
	appendStringInfoChar(row, '"');
	for (size_t at = 0; at < MAX_LOG_FIELD_BYTES && text[at]; at++)
	{
		if (text[at] == '"')
			appendStringInfoCharMacro(row, '"');
		appendStringInfoCharMacro(row, text[at]);
	}
	appendStringInfoChar(row, '"');
}

/* As append_quoted, for a `format` in the notation of log_line_prefix. */
static void
append_status(StringInfo row, const char *format, ErrorData *report)
{
	StringInfoData text;

	initStringInfo(&text);
	log_status_format(&text, format, report);
	append_quoted(row, text.len > 0 ? text.data : NULL);
	pfree(text.data);
}

static void
append_statement(StringInfo row, const char *statement, int position)
{
	append_quoted(row, statement);
	appendStringInfoChar(row, ',');
	if (statement && position > 0)
		appendStringInfo(row, "%d", position);
}

/* `number` counts the reports of this process. */
void
append_csv_row(StringInfo row, const char *time, long number, ErrorData *report)
{
	const Port *port = MyProcPort;
	char text[1280] = "";

	appendStringInfoString(row, time);
	append_quoted(row, port ? port->user_name : NULL);
	append_quoted(row, port ? port->database_name : NULL);
	appendStringInfo(row, ",%d", MyProcPid);
	if (port && port->remote_host)
		snprintf(text, sizeof(text), port->remote_port && *port->remote_port ? "%s:%s" : "%s",
				 port->remote_host, port->remote_port);
	append_quoted(row, *text ? text : NULL);
	log_status_format(row, ",%c", report);
	appendStringInfo(row, ",%ld", number);
	append_status(row, "%i", report);
	log_status_format(row, ",%s,%v,%x", report);
	appendStringInfo(row, ",%s,%s", error_severity(report->elevel),
					 unpack_sql_state(report->sqlerrcode));
	append_quoted(row, report->message);
	append_quoted(row, report->detail_log ? report->detail_log : report->detail);
	append_quoted(row, report->hint);
	append_statement(row, report->internalquery, report->internalpos);
	append_quoted(row, report->hide_ctx ? NULL : report->context);
	append_statement(row, check_log_of_query(report) ? debug_query_string : NULL,
					 report->cursorpos);
	*text = '\0';
	if (Log_error_verbosity >= PGERROR_VERBOSE && report->funcname && report->filename)
		snprintf(text, sizeof(text), "%s, %s:%d", report->funcname, report->filename,
				 report->lineno);
	append_quoted(row, *text ? text : NULL);
	append_quoted(row, application_name);
	append_status(row, "%b", report);
	log_status_format(row, ",%P,%Q\n", report);
}
