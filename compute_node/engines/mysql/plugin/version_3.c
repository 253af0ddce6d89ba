/*
 * The server's state that follows the requested version of Aurora: its keywords, the variables that
 * 8.4 removed, and the version and the greeting that clients see.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

#define NATIVE_PASSWORD "mysql_native_password"

/* --- keywords -------------------------------------------------------------------------------- */

/*
 * The lexer ends its search for a keyword by comparing the word with the entry's name. Once that
 * differs, the word is an identifier: in stored programs and in replicated statements too.
 */
static bool
remove_keyword(const char *word)
{
	static const char no_word[] = "                ";
	Keyword *entry = find_keyword(&sql_keywords, word, strlen(word));

	if (!entry)
		return true;
	if (!make_writable(entry))
		return false;
	entry->name = no_word;
	return !find_keyword(&sql_keywords, word, strlen(word));
}

static bool
remove_reserved_words(void)
{
	return remove_keyword("MANUAL") && remove_keyword("PARALLEL") && remove_keyword("QUALIFY") &&
		   remove_keyword("TABLESAMPLE");
}

/* --- variables ------------------------------------------------------------------------------- */

#define REMOVED(variable, type, address)                                                           \
	&(Variable){.flags = VARIABLE_READ_ONLY | VARIABLE_NO_OPTION | (type),                         \
				.name = variable,                                                                  \
				.comment = "A variable of MySQL 8.0",                                              \
				.value = address}
#define REMOVED_TEXT(variable, text) REMOVED(variable, VARIABLE_STRING, &(const char *){text})
#define REMOVED_FLAG(variable) REMOVED(variable, VARIABLE_BOOL, &(bool){false})

static const char *default_plugin = "caching_sha2_password", *have_ssl = "YES";

/* Each has the value that describes what 8.4 does. */
Variable *removed_variables[] = {
	REMOVED_FLAG("avoid_temporal_upgrade"),
	REMOVED_TEXT("binlog_transaction_dependency_tracking", "WRITESET"),
	REMOVED("default_authentication_plugin", VARIABLE_STRING, &default_plugin),
	REMOVED("expire_logs_days", VARIABLE_INT, &(int){0}),
	REMOVED("have_openssl", VARIABLE_STRING, &have_ssl),
	REMOVED("have_ssl", VARIABLE_STRING, &have_ssl),
	REMOVED_FLAG("log_bin_use_v1_row_events"),
	REMOVED_TEXT("master_info_repository", "TABLE"),
	REMOVED_FLAG("new"),
	REMOVED_FLAG("old"),
	REMOVED_TEXT("relay_log_info_repository", "TABLE"),
	REMOVED_FLAG("show_old_temporals"),
	REMOVED_TEXT("slave_rows_search_algorithms", "INDEX_SCAN,HASH_SCAN"),
	REMOVED_TEXT("transaction_write_set_extraction", "XXHASH64"),
	NULL,
};

/* NULL if there is no such variable. */
static const char **
text_variable(const char *name)
{
	void *variable = find_variable(name, strlen(name));

	return variable ? global_value(variable) : NULL;
}

static bool
read_settings(void)
{
	const char **policy = text_variable("authentication_policy");
	const char **protocols = text_variable("tls_version");

	if (!policy || !protocols)
		return false;
	if (*policy && strstr(*policy, NATIVE_PASSWORD))
		default_plugin = NATIVE_PASSWORD;
	if (!*protocols || !**protocols)
		have_ssl = "DISABLED";
	return true;
}

/* The server has put the plugin's name before the variable's. Version 3 gets it without that. */
static bool
register_again(const Variable *declared)
{
	SystemVariable *variable = find_variable(declared->name, strlen(declared->name));

	if (!variable)
		return false;

	SystemVariable *const next = variable->next;
	const char *name = declared->name + strlen(AGENT_PLUGIN "_");

	variable->next = NULL;
	remove_variables(variable);
	if (is_version_3())
		variable->name = (Text){name, strlen(name)};

	const bool failed = is_version_3() && add_variables(variable);

	variable->next = next;
	return !failed;
}

static bool
register_removed_variables(void)
{
	for (Variable **each = removed_variables; *each; each++)
		if (!register_again(*each))
			return false;
	return read_settings();
}

/* --- the version that clients see ------------------------------------------------------------ */

/*
 * VERSION(), @@version, the handshake and the binlog's header all have `server_version`. The data
 * dictionary and the redo log have a compiled-in number, and the agent asks the binary.
 */
static bool
show_requested_version(void)
{
	static char directory[64];
	const char **comment = text_variable("version_comment"), **basedir = text_variable("basedir");

	if (!comment || !basedir)
		return false;
	snprintf(server_version, sizeof server_version, "%s", options.mysql_version);
	*comment = "Source distribution";
	if (is_version_3())
	{
		/* Tools recognize Aurora by it. The server has derived its other paths already. */
		snprintf(directory, sizeof directory, "/rdsdbbin/oscar-8.0.mysql_aurora.%s/",
				 options.version);
		*basedir = directory;
	}
	return true;
}

/* 8.4.2 proposes caching_sha2_password whatever the policy is. Some clients know only this one. */
static void
propose_native_password(void)
{
	default_auth_plugin_name = (Text){NATIVE_PASSWORD, strlen(NATIVE_PASSWORD)};
}

bool
init_version_3(void)
{
	if (is_version_3())
		propose_native_password();
	if (register_removed_variables() && show_requested_version() &&
		(!is_version_3() || (remove_reserved_words() && init_version_3_statements())))
		return true;
	fprintf(stderr,
			"Boreal's plugin cannot adapt this build of MySQL to Aurora's version %s. Use "
			"the bundled MySQL\n",
			options.version);
	return false;
}
