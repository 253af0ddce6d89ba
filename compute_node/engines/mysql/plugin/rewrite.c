/*
 * Edits a query before the server parses it.
 *
 * The server finds the next statement of a request by its offset in the original text. So an edit
 * either keeps the length, or is made only in a text without a semicolon.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "tokens.h"

/* Replaces `length` bytes of the session's own copy of the query, padding with spaces. */
void
overwrite(const char *start, size_t length, const char *replacement)
{
	memset((char *) start, ' ', length);
	memcpy((char *) start, replacement, strlen(replacement));
}

void
append_range(char **output, const char *start, const char *end)
{
	memcpy(*output, start, end - start);
	*output += end - start;
}

void
append(char **output, const char *text)
{
	append_range(output, text, text + strlen(text));
}

void
submit(const ParseEvent *event, char *text, char *end)
{
	*end = '\0';
	*event->rewritten = (Text){text, end - text}; /* the server frees it */
	*event->flags |= QUERY_REWRITTEN;
}

static void
replace_statement(const ParseEvent *event, const char *replacement)
{
	char *text = server_malloc(0, strlen(replacement) + 1, 0);
	char *output = text;

	if (!text)
		return;
	append(&output, replacement);
	submit(event, text, output);
}

/* --- SHOW VOLUME STATUS ---------------------------------------------------------------------- */

/* Each storage node has one disk. The fault injection queries take an index below their number. */
static void
answer_volume_status(Lexer after_show, const ParseEvent *event)
{
	char statement[128];

	if (!accept_keyword(&after_show, "volume") || !accept_keyword(&after_show, "status") ||
		next_token(&after_show).kind != TOKEN_END)
		return;
	snprintf(statement, sizeof statement,
			 "SELECT 'Disks' AS Variable_name, '%s' AS Value UNION ALL SELECT 'Nodes', '%s'",
			 options.volume_nodes, options.volume_nodes);
	replace_statement(event, statement);
}

/* --- SET PASSWORD ---------------------------------------------------------------------------- */

/* SET PASSWORD FOR needs UPDATE on the schema `mysql`, which no user has. ALTER USER does not. */
static void
replace_set_password(Lexer after_for, const ParseEvent *event)
{
	static const char command[] = "ALTER USER ", clause[] = " IDENTIFIED BY ";
	const char *account = after_for.at;
	Token token;

	while ((token = next_token(&after_for)).kind && !is_symbol(token, '='))
		continue;
	if (token.kind == TOKEN_END || next_token(&after_for).kind != TOKEN_STRING)
		return;

	char *text = server_malloc(0, event->query.length + sizeof command + sizeof clause, 0);
	char *output = text;

	if (!text)
		return;
	append(&output, command);
	append_range(&output, account, token.start);
	append(&output, clause);
	append_range(&output, token.end, after_for.end);
	submit(event, text, output);
}

/* --- temporary tables ------------------------------------------------------------------------ */

/* MEMORY and MyISAM are disabled. A temporary table that asks for one of them gets InnoDB. */
static void
use_innodb(Lexer *after_table)
{
	const int depth = after_table->depth;

	for (Token token; (token = next_token(after_table)).kind != TOKEN_END;)
	{
		if (is_symbol(token, ';') || is_keyword(token, "select"))
			return;
		if (after_table->depth == depth && is_keyword(token, "engine"))
		{
			accept_symbol(after_table, '=');
			token = next_token(after_table);
			if (has_value(token, "memory") || has_value(token, "myisam"))
				overwrite(token.start, token.end - token.start, SUBSTITUTE_ENGINE);
			return;
		}
	}
}

static void
edit_temporary_tables(Lexer after_create)
{
	if (accept_keyword(&after_create, "temporary"))
		use_innodb(&after_create);
	else if (accept_keyword(&after_create, "definer procedure function trigger event"))
		for (Token token; (token = next_token(&after_create)).kind != TOKEN_END;)
			if (is_keyword(token, "create") && accept_keyword(&after_create, "temporary"))
				use_innodb(&after_create);
}

/* --- Aurora's status tables ------------------------------------------------------------------ */

#define TEXT(name, key) "," name " VARCHAR(100) CHARACTER SET utf8mb4 PATH '$." key "'"
#define LAG(name, key) "," name " DOUBLE PATH '$." key "'"
#define COUNT(name, key) "," name " BIGINT UNSIGNED PATH '$." key "' DEFAULT '0' ON EMPTY"
#define REAL(name, key) "," name " DOUBLE PATH '$." key "' DEFAULT '0' ON EMPTY"

/*
 * A table function needs no privilege and nothing in the volume. The keys are those of
 * compute_node/replica_status.py and global_status.py; a number that Boreal does not measure is 0.
 */
/* clang-format off */
static const char replica_columns[] =
	TEXT("SESSION_ID", "session_id")
	COUNT("IOPS", "iops")
	COUNT("READ_IOS", "read_ios")
	COUNT("PENDING_READ_IOS", "pending_read_ios")
	REAL("CPU", "cpu")
	COUNT("DURABLE_LSN", "durable_lsn")
	COUNT("ACTIVE_LSN", "durable_lsn")
	COUNT("LAST_TRANSPORT_ERROR", "last_transport_error")
	",LAST_ERROR_TIMESTAMP DATETIME(6) PATH '$.last_error_timestamp'"
	",LAST_UPDATE_TIMESTAMP DATETIME(6) PATH '$.last_update_timestamp'"
	COUNT("MASTER_SLAVE_LATENCY_IN_MICROSECONDS", "network_latency_in_usec")
	REAL("REPLICA_LAG_IN_MILLISECONDS", "replica_lag_in_msec")
	REAL("LOG_STREAM_SPEED_IN_KiB_PER_SECOND", "log_stream_speed_in_kib_per_second")
	COUNT("LOG_BUFFER_SEQUENCE_NUMBER", "log_buffer_sequence_number")
	",IS_CURRENT TINYINT PATH '$.is_current'"
	COUNT("OLDEST_READ_VIEW_TRX_ID", "oldest_xmin")
	COUNT("OLDEST_READ_VIEW_LSN", "oldest_read_view_lsn")
	COUNT("HIGHEST_LSN_RECEIVED", "highest_lsn_rcvd")
	COUNT("CURRENT_READ_POINT", "current_read_lsn")
	COUNT("CURRENT_REPLAY_LATENCY_IN_MICROSECONDS", "cur_replay_latency_in_usec")
	COUNT("AVERAGE_REPLAY_LATENCY_IN_MICROSECONDS", "average_replay_latency_in_usec")
	COUNT("MAX_REPLAY_LATENCY_IN_MICROSECONDS", "max_replay_latency_in_usec");
static const char ro_replica_columns[] =
	TEXT("Session_id", "session_id")
	COUNT("Iops", "iops")
	COUNT("Read_IOs", "read_ios")
	COUNT("Pending_Read_IOs", "pending_read_ios")
	REAL("Cpu", "cpu")
	COUNT("Durable_lsn", "durable_lsn")
	COUNT("Active_lsn", "durable_lsn")
	COUNT("Last_transport_error", "last_transport_error")
	",Last_error_timestamp DATETIME PATH '$.last_error_timestamp'"
	",Last_updated_timestamp DATETIME PATH '$.last_update_timestamp'"
	COUNT("Master_slave_latency_in_usec", "network_latency_in_usec")
	REAL("Replica_lag_in_msec", "replica_lag_in_msec")
	REAL("Log_stream_speed_in_KiB_per_second", "log_stream_speed_in_kib_per_second")
	COUNT("Log_buffer_sequence_number", "log_buffer_sequence_number")
	",Is_current TINYINT PATH '$.is_current'"
	COUNT("Oldest_read_view_trx_id", "oldest_xmin")
	COUNT("Oldest_read_view_lsn", "oldest_read_view_lsn")
	COUNT("Highest_lsn_received", "highest_lsn_rcvd")
	COUNT("Current_read_lsn", "current_read_lsn")
	COUNT("Current_replay_latency_in_usec", "cur_replay_latency_in_usec")
	COUNT("Average_replay_latency_in_usec", "average_replay_latency_in_usec")
	COUNT("Max_replay_latency_in_usec", "max_replay_latency_in_usec");
static const char region_columns[] =
	COUNT("HIGHEST_LSN_WRITTEN", "highest_lsn_written")
	LAG("DURABILITY_LAG_IN_MILLISECONDS", "durability_lag_in_msec")
	LAG("RPO_LAG_IN_MILLISECONDS", "rpo_lag_in_msec")
	",LAST_LAG_CALCULATION_TIMESTAMP DATETIME(6) PATH '$.last_lag_calculation_time'"
	COUNT("OLDEST_READ_VIEW_TRX_ID", "oldest_xmin");
static const char instance_columns[] =
	TEXT("SESSION_ID", "session_id")
	TEXT("AWS_REGION", "aws_region")
	COUNT("DURABLE_LSN", "durable_lsn")
	COUNT("HIGHEST_LSN_RCVD", "highest_lsn_rcvd")
	COUNT("OLDEST_READ_VIEW_TRX_ID", "oldest_xmin")
	COUNT("OLDEST_READ_VIEW_LSN", "oldest_read_view_lsn")
	REAL("VISIBILITY_LAG_IN_MSEC", "visibility_lag_in_msec");
/* clang-format on */

typedef struct StatusTable
{
	const char *schema, *name, *rows, *rows_for_drivers; /* NULL: `rows` */
	const char *first_column, *first_key, *first_key_for_drivers;
	const char *other_columns;
} StatusTable;

static const StatusTable status_tables[] = {
	{"information_schema", "replica_host_status", "aurora_replica_status_json(), '$[*]'",
	 "aurora_topology_json(), '$[*]'", "SERVER_ID", "server_id", "host", replica_columns},
	{"information_schema", "aurora_global_db_status",
	 "aurora_global_db_status_json(), '$.regions[*]'", NULL, "AWS_REGION", "aws_region",
	 "aws_region", region_columns},
	{"information_schema", "aurora_global_db_instance_status",
	 "aurora_global_db_status_json(), '$.instances[*]'", NULL, "SERVER_ID", "server_id", "host",
	 instance_columns},
	{"mysql", "ro_replica_status", "aurora_replica_status_json(), '$[*]'", NULL, "Server_id",
	 "server_id", "server_id", ro_replica_columns},
	{0},
};

/* The keywords that can follow a table without an alias. */
static const char clauses[] = "where group having window order limit into for lock union except "
							  "intersect join inner cross left right natural straight_join on "
							  "using set with";

enum { MAX_REFERENCES = 16, MAX_ADDED_BYTES = sizeof replica_columns + 256 /* the longest */ };
_Static_assert(sizeof ro_replica_columns <= sizeof replica_columns, "MAX_ADDED_BYTES is too small");

/* A quick test that spares nearly all queries the lexer. */
static bool
mentions_status_table(Text query)
{
	static const char suffix[] = "_status";
	const char *end = query.start + query.length;

	for (const char *at = query.start; (at = memchr(at, '_', end - at)); at++)
	{
		if ((size_t) (end - at) < strlen(suffix) || strncasecmp(at, suffix, strlen(suffix)) != 0)
			continue;
		for (const StatusTable *table = status_tables; table->name; table++)
		{
			const size_t before = strlen(table->name) - strlen(suffix);

			if ((size_t) (at - query.start) >= before &&
				strncasecmp(at - before, table->name, before) == 0)
				return true;
		}
	}
	return false;
}

/* AWS's drivers use SERVER_ID as a host. Their query has `CASE WHEN SESSION_ID ... THEN TRUE`. */
static bool
is_topology_query(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind != TOKEN_END;)
		if (is_keyword(token, "when") && accept_keyword(&lexer, "session_id") &&
			accept_symbol(&lexer, '=') && has_value(next_token(&lexer), "master_session_id") &&
			accept_keyword(&lexer, "then") && accept_keyword(&lexer, "true"))
			return true;
	return false;
}

static bool
is_name(Token token, const char *name)
{
	return token.kind != TOKEN_STRING && has_value(token, name);
}

static bool
is_default_schema(Session *session, const char *schema)
{
	void *string = NULL, *character_set;
	Text name;

	if (get_session_attribute(session, "schema", &string) || !string)
		return false;

	const bool is_equal = !get_string_data(string, &name.start, &name.length, &character_set) &&
						  name.length == strlen(schema) && !memcmp(name.start, schema, name.length);

	destroy_string(string);
	return is_equal;
}

/* The table whose name begins with `first`, if any. The lexer is then moved past that name. */
static const StatusTable *
accept_status_table(Lexer *lexer, Token before, Token first)
{
	Lexer ahead = *lexer;
	const bool is_qualified = accept_symbol(&ahead, '.');
	const Token name = is_qualified ? next_token(&ahead) : first;

	if (!is_qualified && !is_keyword(before, "from join straight_join") && !is_symbol(before, ','))
		return NULL;
	for (const StatusTable *table = status_tables; table->name; table++)
		if (is_name(name, table->name) &&
			(is_qualified ? is_name(first, table->schema)
						  : is_default_schema(current_session(), table->schema)))
		{
			*lexer = ahead;
			return table;
		}
	return NULL;
}

static void
append_status_table(char **output, const StatusTable *table, Lexer after_name, bool for_driver)
{
	const Token next = next_token(&after_name);

	if (!is_symbol(next, '.')) /* else it qualifies a column */
		*output += sprintf(
			*output,
			" JSON_TABLE(%s COLUMNS (%s VARCHAR(100) CHARACTER SET utf8mb4 PATH '$.%s'%s)) ",
			for_driver && table->rows_for_drivers ? table->rows_for_drivers : table->rows,
			table->first_column, for_driver ? table->first_key_for_drivers : table->first_key,
			table->other_columns);
	if (next.kind == TOKEN_END || next.kind == TOKEN_SYMBOL || is_keyword(next, clauses))
		*output += sprintf(*output, " `%s`", table->name);
}

/*
 * AWS's drivers look for the global tables in information_schema.tables, where they are not. Their
 * query, and no other, looks for a table that is.
 */
static void
answer_existence_query(Text query)
{
	static const char start[] =
		"SELECT 1 AS tmp FROM information_schema.tables WHERE upper(table_schema) = "
		"'INFORMATION_SCHEMA' AND upper(table_name) = ";
	static const char *const names[] = {"'AURORA_GLOBAL_DB_STATUS'",
										"'AURORA_GLOBAL_DB_INSTANCE_STATUS'"};

	for (size_t i = 0; i < sizeof names / sizeof *names; i++)
		if (query.length == strlen(start) + strlen(names[i]) &&
			!memcmp(query.start, start, strlen(start)) &&
			!memcmp(query.start + strlen(start), names[i], strlen(names[i])))
			overwrite(query.start + strlen(start), strlen(names[i]), "'TABLES'");
}

/*
 * By this query AWS's drivers ask whether they are connected to the writer. They compare the answer
 * with the topology's SERVER_ID, which for them is the host.
 */
static bool
answer_writer_query(const ParseEvent *event)
{
	static const char query[] =
		"SELECT server_id FROM information_schema.replica_host_status "
		"WHERE SESSION_ID = 'MASTER_SESSION_ID' AND SERVER_ID = @@aurora_server_id";

	if (event->query.length != strlen(query) ||
		strncasecmp(event->query.start, query, strlen(query)))
		return false;
	replace_statement(
		event,
		"SELECT host AS server_id FROM JSON_TABLE(aurora_replica_status_json(), '$[*]' COLUMNS "
		"(host TEXT PATH '$.host', name BLOB PATH '$.server_id', id BLOB PATH '$.session_id')) "
		"AS status WHERE id = 'MASTER_SESSION_ID' AND name = @@aurora_server_id");
	return true;
}

/* By this query they ask which row of the topology is their instance's. */
static bool
answer_identity_query(const ParseEvent *event)
{
	static const char query[] = "SELECT @@aurora_server_id, @@aurora_server_id";

	if (event->query.length != strlen(query) || memcmp(event->query.start, query, strlen(query)))
		return false;
	replace_statement(
		event,
		"SELECT id AS `@@aurora_server_id`, id AS `@@aurora_server_id` FROM (SELECT "
		"COALESCE(MAX(host), @@aurora_server_id) AS id FROM JSON_TABLE("
		"aurora_replica_status_json(), '$[*]' COLUMNS (host VARCHAR(255) CHARACTER SET utf8mb4 "
		"PATH '$.host', name BLOB PATH '$.server_id')) AS status "
		"WHERE name = @@aurora_server_id) AS own");
	return true;
}

static void
replace_status_table(Lexer lexer, const ParseEvent *event)
{
	const bool for_driver = is_topology_query(lexer);
	const char *copied = event->query.start;
	char *text = server_malloc(0, event->query.length + MAX_REFERENCES * MAX_ADDED_BYTES + 1, 0);
	char *output = text;
	const StatusTable *table;
	int references = 0;

	if (!text)
		return;
	for (Token token, before = {0};
		 references < MAX_REFERENCES && (token = next_token(&lexer)).kind; before = token)
		if ((table = accept_status_table(&lexer, before, token)))
		{
			append_range(&output, copied, token.start);
			append_status_table(&output, table, lexer, for_driver);
			copied = lexer.at;
			references++;
		}
	append_range(&output, copied, lexer.end);
	submit(event, text, output);
}

/*
 * An import copies accounts at its cut-over, so that its applier needs no right to manage them. A
 * replication filter would not do: the server checks privileges first.
 */
static bool
is_about_accounts_or_caches(Token first, Lexer after)
{
	if (is_keyword(first, "create alter drop rename"))
		return accept_keyword(&after, "user role");
	if (is_keyword(first, "set"))
		return accept_keyword(&after, "password default");
	return is_keyword(first, "grant revoke flush");
}

static bool
is_skipped(Session *session, Token first, Lexer after)
{
	if (is_import_applier(session))
		return is_about_accounts_or_caches(first, after);
	/* The writer's FLUSH TABLES changes no data, and would wait for a reader's running queries. */
	return options.reader && is_replication_applier(session) && is_keyword(first, "flush") &&
		   accept_keyword(&after, "table tables");
}

void
rewrite_query(Session *session, const ParseEvent *event)
{
	const Lexer start = open_lexer(session, event->query);
	Lexer lexer = start;

	skip_newer_comments(session, start);

	const Token first = next_token(&lexer);

	if (is_skipped(session, first, lexer))
	{
		replace_statement(event, "COMMIT"); /* it records the GTID */
		return;
	}
	rewrite_for_version(session, event, start);
	if (*event->flags & QUERY_REWRITTEN)
		return;
	if (is_keyword(first, "set"))
		ignore_dump_settings(session, lexer);
	else if (is_keyword(first, "create"))
		edit_temporary_tables(lexer);
	if (memchr(event->query.start, ';', event->query.length))
		return;
	if (is_keyword(first, "set") && accept_keyword(&lexer, "password") &&
		accept_keyword(&lexer, "for"))
		replace_set_password(lexer, event);
	else if (is_keyword(first, "grant revoke"))
		replace_set_user_id(lexer, event);
	else if (is_keyword(first, "alter") && accept_keyword(&lexer, "system"))
	{
		char statement[FAULT_STATEMENT_BYTES];

		if (rewrite_fault_query(lexer, statement))
			replace_statement(event, statement);
	}
	else if (is_keyword(first, "show") && !mentions_status_table(event->query))
		answer_volume_status(lexer, event);
	else if (!answer_identity_query(event) && mentions_status_table(event->query) &&
			 !answer_writer_query(event))
	{
		answer_existence_query(event->query);
		replace_status_table(start, event);
	}
}
