/*
 * Lets RDS Proxy prepare a client's statement again, under the settings of the first time.
 *
 * Parsing fixes the values of literals: '2026-03-02' depends on TimeZone and DateStyle. Before a
 * response to a message that may have parsed, the proxy gets these settings as the report
 * boreal.parse_settings, if they have changed. It sends them back as an empty statement, which is
 * MARK and the report. They then apply to the next Parse message only.
 *
 * search_path and the role are not among them: PostgreSQL parses again when those change.
 */
#include "extension.h"

#include "access/xact.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"

#define REPORT "boreal.parse_settings"
#define MARK "--" REPORT " "

/* Any user may set these. A report has their values in hexadecimal, each ended by a zero byte. */
static const char *const names[] = {
	"TimeZone",
	"timezone_abbreviations",
	"DateStyle",
	"IntervalStyle",
	"lc_monetary",
	"client_encoding",
	"standard_conforming_strings",
	"backslash_quote",
	"array_nulls",
	"transform_null_equals",
	"xmloption",
};

static int nest_level; /* of the proxy's settings; 0 while the session has its own */

static const char *
value_of(const char *name)
{
	const char *value = GetConfigOption(name, false, false);

	return value ? value : "";
}

static void
report_changes(void)
{
	static char *reported;
	StringInfoData values;
	char *report;

	initStringInfo(&values);
	for (size_t i = 0; i < lengthof(names); i++)
	{
		appendStringInfoString(&values, value_of(names[i]));
		appendStringInfoChar(&values, 0);
	}
	report = MemoryContextAllocZero(TopMemoryContext, 2 * values.len + 1);
	hex_encode(values.data, values.len, report);
	pfree(values.data);
	if (!reported || strcmp(reported, report) != 0)
		report_to_proxy(REPORT, report);
	if (reported)
		pfree(reported);
	reported = report;
}

static void
apply_report(const char *report)
{
	char *value = palloc0(strlen(report) / 2 + 1);
	const char *end = value + hex_decode(report, strlen(report), value);

	nest_level = NewGUCNestLevel();
	for (size_t i = 0; i < lengthof(names) && value < end; i++, value += strlen(value) + 1)
		if (strcmp(value, value_of(names[i])) != 0)
			set_config_option(names[i], value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true,
							  ERROR, false);
}

void
track_parse_settings(char response)
{
	const int level = nest_level;

	/* ParseComplete, BindComplete, ParameterDescription, ErrorResponse, and the ends of the rest */
	if (response == '1' || response == '2' || response == 't' || response == 'E')
		report_changes();
	else if (response != 'C' && response != 'Z')
		return;
	nest_level = 0; /* unless a Parse has succeeded, the transaction's end restores them */
	if (response != '1' || !IsTransactionState())
		return;
	if (level)
		AtEOXact_GUC(true, level);
	else if (debug_query_string && strncmp(debug_query_string, MARK, strlen(MARK)) == 0)
		apply_report(debug_query_string + strlen(MARK));
}
