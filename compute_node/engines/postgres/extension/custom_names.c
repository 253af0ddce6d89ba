/*
 * Lets the names of custom settings follow a client of RDS Proxy.
 *
 * After SET LOCAL my.tenant, a session keeps a placeholder: current_setting('my.tenant', true) is
 * then empty, where it was NULL. Such names go to the proxy as the report CUSTOM_NAMES, in
 * hexadecimal, each ended by a zero byte. A SET of CUSTOM_NAMES replaces them by another client's.
 */
#include "extension.h"

#include "utils/builtins.h"
#include "utils/guc_tables.h"

#define OWN_PREFIX "boreal."
#define MAX_NAMES_BYTES 4096

/* Not one with a value: that is the role's, the InitQuery's or a pinned client's. */
static bool
is_left_over(const struct config_generic *variable)
{
	return variable->flags & GUC_CUSTOM_PLACEHOLDER && variable->source == PGC_S_DEFAULT &&
		   variable->name[0] && strncmp(variable->name, OWN_PREFIX, strlen(OWN_PREFIX)) != 0;
}

bool
report_custom_names(void)
{
	int count;
	struct config_generic **variables = get_guc_variables(&count);
	StringInfoData names;
	char report[2 * MAX_NAMES_BYTES + 1];

	initStringInfo(&names);
	for (int i = 0; i < count; i++)
		if (is_left_over(variables[i]))
			appendBinaryStringInfo(&names, variables[i]->name, strlen(variables[i]->name) + 1);
	if (names.len > 0 && names.len <= MAX_NAMES_BYTES)
	{
		report[hex_encode(names.data, names.len, report)] = 0;
		report_to_proxy(CUSTOM_NAMES, report);
	}
	pfree(names.data);
	pfree(variables);
	return names.len <= MAX_NAMES_BYTES;
}

/*
 * guc.c cannot remove a placeholder, but no lookup finds one whose name is erased. Its memory
 * stays, so the proxy limits the number of these calls in a session.
 */
void
replace_custom_names(const char *report)
{
	int count;
	struct config_generic **variables = get_guc_variables(&count);
	char *name = palloc0(strlen(report) / 2 + 1);
	const char *end = name + hex_decode(report, strlen(report), name);

	for (int i = 0; i < count; i++)
		if (is_left_over(variables[i]))
			*(char *) variables[i]->name = 0;
	for (; name < end; name += strlen(name) + 1)
		find_option(name, true, true, ERROR);
}
