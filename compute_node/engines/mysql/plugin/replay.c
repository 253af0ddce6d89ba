/*
 * Has an applier run a statement under its source's settings, or not at all.
 *
 * The writer adds to the binlog the settings that MySQL leaves out. An applier adopts them, and
 * asks its agent whether it may run the statement (replication/replay_gate.py). That of an import
 * channel then logs the statement for its own readers, as any session of a writer does.
 */
#include "plugin.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

#include "agent.h"
#include "tokens.h"

enum { AGENT_TIMEOUT_S = 60, LINE_BYTES = 200, NAME_BYTES = 192, MAX_TABLES = 32 };
enum { MAX_DIVISION = 30, MAX_CIPHER = 17, MAX_WEEK = 7 };

#define ROW_CHANGES                                                                                \
	"insert update delete insert_select update_multi delete_multi replace replace_select load"
#define TABLE_BUILDS "create_table alter_table create_index drop_index truncate optimize"
#define SAVEPOINTS "savepoint rollback_to_savepoint"
#define TRANSACTION_CONTROL                                                                        \
	"begin commit rollback xa_start xa_end xa_commit xa_rollback " SAVEPOINTS

/* It precedes one of TABLE_BUILDS in the binlog, unless session and server have the defaults. */
#define COMMENT_START "/* boreal: "
#define COMMENT                                                                                    \
	COMMENT_START "div_precision_increment=%u old_alter_table=%u innodb_ft_enable_stopword=%u "    \
				  "stopword_table=%u block_encryption_mode=%u default_week_format=%u */ "

#define PLUGIN_SAVEPOINT "SAVEPOINT `boreal_"

/* It precedes a savepoint of a trigger or function, whose SQL mode must not apply to later rows. */
#define KEEP_MODE "SAVEPOINT `boreal_sql_mode`"

/* A variable's name follows, then a schema and a table in hexadecimal. */
#define OWN_VALUE "SAVEPOINT `boreal_setting` /* "

/* The SQL modes that change what an expression makes of valid values. */
#define VALUE_MODES                                                                                \
	(MODE_NO_UNSIGNED_SUBTRACTION | MODE_NO_BACKSLASH_ESCAPES | MODE_PAD_CHAR_TO_FULL_LENGTH |     \
	 MODE_TIME_TRUNCATE_FRACTIONAL)

/* The SQL modes that decide which dates are valid. */
#define DATE_MODES (MODE_NO_ZERO_IN_DATE | MODE_NO_ZERO_DATE | MODE_INVALID_DATES)

typedef struct Settings
{
	unsigned division, old_alter, stopwords, stopword_table, cipher, week;
} Settings;

typedef struct TableName
{
	char schema[NAME_BYTES + 1], table[NAME_BYTES + 1];
} TableName;

/* Unlike the SQL mode, these keep their values when a trigger or function returns. */
enum { LASTING_SETTINGS = 5, ALL_LASTING = (1 << LASTING_SETTINGS) - 1 };
static const char *const lasting_settings[LASTING_SETTINGS] = {
	"time_zone", "lc_time_names", "div_precision_increment", "block_encryption_mode",
	"default_week_format"};

static const Settings defaults = {.division = 4, .stopwords = 1};

static void *division, *cipher, *week, *locale, *mode, *old_alter, *standard_foreign_keys;
static InnodbFlag *stopwords, *strict_mode;
static InnodbString *stopword_table;

/* Of the open transaction. A session keeps its thread. */
static __thread const char *first_time_zone;
static __thread const void *first_locale;
static __thread uint64_t first_sql_mode;
static __thread bool has_changed_settings;

/* Of the outermost statement that changes rows. Its triggers' rows are applied in its mode too. */
static __thread bool is_changing_rows;
static __thread uint64_t rows_sql_mode;
static __thread unsigned assigned_settings; /* a bit for each of lasting_settings */
static __thread unsigned table_count;
static __thread TableName changed_tables[MAX_TABLES + 1]; /* the last stays empty: any table */

/* Of the innermost statement: whether an event has named a table that it changes. */
static __thread bool has_target;

/* Of the session's open tables: whether they may have its own values, and outlast the command. */
static __thread bool has_own_division, has_own_locale, keeps_tables;
static __thread Session *idle_with_tables;

static void *
server_variable(const char *name)
{
	return find_variable(name, strlen(name));
}

bool
init_replay(void)
{
	return (division = server_variable("div_precision_increment")) &&
		   (cipher = server_variable("block_encryption_mode")) &&
		   (week = server_variable("default_week_format")) &&
		   (locale = server_variable("lc_time_names")) && (mode = server_variable("sql_mode")) &&
		   (old_alter = server_variable("old_alter_table")) &&
		   (standard_foreign_keys = server_variable("restrict_fk_on_non_standard_key")) &&
		   (stopwords = innodb_variable("innodb_ft_enable_stopword")) &&
		   (strict_mode = innodb_variable("innodb_strict_mode")) &&
		   (stopword_table = innodb_variable("innodb_ft_user_stopword_table"));
}

bool
is_command(int command, const char *commands)
{
	const Text name = sql_statement_names[command];

	return name.start &&
		   is_keyword((Token){TOKEN_WORD, name.start, name.start + name.length, false}, commands);
}

static bool
starts_with(Text query, const char *prefix)
{
	return strncmp(query.start, prefix, strlen(prefix)) == 0;
}

/* The variable is a long or a pointer. */
static bool
has_own_value(Session *session, void *variable)
{
	return memcmp(session_value(variable, session), global_value(variable), sizeof(long)) != 0;
}

static Settings
global_settings(void)
{
	return (Settings){
		.division = *(unsigned long *) global_value(division),
		.stopwords = *stopwords->value(NULL, stopwords->offset),
		.cipher = *(unsigned long *) global_value(cipher),
		.week = *(unsigned long *) global_value(week),
	};
}

/* --- settings that an open table keeps (table_cache.c) --------------------------------------- */

void
watch_settings(Session *session)
{
	idle_with_tables = NULL;
	has_own_division |= has_own_value(session, division);
	has_own_locale |= has_own_value(session, locale);
	if (has_own_division || has_own_locale)
		suspend_table_cache(session);
}

static void
watch_statement(Session *session, const QueryEvent *event)
{
	watch_settings(session);
	suspend_table_cache_for_hint(session, event->query);
	if ((has_own_division || has_own_locale) && !is_replication_applier(session))
		keeps_tables |= is_command(event->command, "lock_tables ha_open flush");
}

void
end_statement(Session *session)
{
	is_changing_rows = false;
	if (!is_replication_applier(session))
		watch_settings(session); /* after SET, a procedure's IF opens tables without an event */
}

void
end_command(Session *session)
{
	if (keeps_tables)
		idle_with_tables = session;
	else
		end_session(session);
}

void
end_session(Session *session)
{
	release_purge(session); /* some errors end a statement without an event */

	/* The server would release them just after this call. It skips a cleanup that is done. */
	if (session == idle_with_tables)
	{
		idle_with_tables = NULL;
		clean_up_session(session);
	}
	if (resume_table_cache(session))
		has_own_division = has_own_locale = keeps_tables = false;
}

/* --- the writer ------------------------------------------------------------------------------ */

/* The binlog's events for this statement then have it, which otherwise depends on its use. */
static const char *
use_time_zone(Session *session)
{
	Text zone = {0};

	get_session_attribute(session, "time_zone_name", &zone);
	return zone.start;
}

bool
log_savepoint(Session *session, const char *text)
{
	uint64_t *sql_mode = session_value(mode, session);
	const uint64_t own_mode = *sql_mode;

	*sql_mode = rows_sql_mode; /* a trigger's mode must not apply to the rows that fire it */

	/* In a trigger, the outer statement's row events must end first, as for any savepoint. */
	const bool is_logged =
		flush_row_events(session, true, true) == 0 &&
		log_statement(session, AS_STATEMENT, text, strlen(text), true, false, true, 0) == 0;

	*sql_mode = own_mode;
	return is_logged;
}

static char *
append_hex(char *end, const char *name)
{
	*end++ = ' ';
	for (; *name; name++)
		end += sprintf(end, "%02x", (unsigned char) *name);
	return end;
}

/*
 * Names the table if the session has its own value of a variable. An applier could not adopt every
 * such value: an expression keeps some while its table is cached.
 */
static bool
log_own_value(Session *session, const TableName *table, bool is_own, const char *name)
{
	char text[LINE_BYTES + 4 * NAME_BYTES];

	if (!is_own)
		return true;

	char *end = text + sprintf(text, OWN_VALUE "%s", name);

	strcpy(append_hex(append_hex(end, table->schema), table->table), " */");
	return log_savepoint(session, text);
}

static TableName
remember_table(const TableEvent *event)
{
	TableName name = {0};

	memcpy(name.schema, event->schema.start, MIN(event->schema.length, NAME_BYTES));
	memcpy(name.table, event->table.start, MIN(event->table.length, NAME_BYTES));
	for (unsigned i = 0; i < table_count; i++)
		if (memcmp(&changed_tables[i], &name, sizeof name) == 0)
			return name;
	if (table_count < MAX_TABLES)
		changed_tables[table_count] = name;
	if (table_count <= MAX_TABLES)
		table_count++;
	return name;
}

static bool
log_assigned(Session *session, const TableName *table, unsigned settings)
{
	for (unsigned i = 0; settings >> i; i++)
	{
		char name[LINE_BYTES / 2];

		snprintf(name, sizeof name, "set-%s", lasting_settings[i]);
		if (!log_own_value(session, table, settings >> i & 1, name))
			return false;
	}
	return true;
}

/* Which of lasting_settings a SET names, even if it only reads them. */
static unsigned
named_settings(Text query)
{
	unsigned named = 0;

	for (unsigned i = 0; i < LASTING_SETTINGS; i++)
	{
		const size_t length = strlen(lasting_settings[i]);

		for (size_t at = 0; at + length <= query.length; at++)
			if (strncasecmp(query.start + at, lasting_settings[i], length) == 0)
				named |= 1u << i;
	}
	return named;
}

/*
 * Names the tables of the calling statement before a trigger or function changes a setting.
 * It goes by the text, because no event need come between the SET and the caller's next row.
 */
static bool
prepare_nested_statement(Session *session, const QueryEvent *event)
{
	unsigned settings = 0;

	if (is_command(event->command, "set_option"))
	{
		settings = named_settings(event->query);
		assigned_settings |= settings;
	}
	else if (is_command(event->command, "savepoint"))
		settings = ALL_LASTING; /* a rollback would discard what a SET logs, but not undo it */
	has_changed_settings |= settings != 0;
	for (unsigned i = 0; i < table_count; i++)
		if (!log_assigned(session, &changed_tables[i], settings))
			return false;
	return *(uint64_t *) session_value(mode, session) == rows_sql_mode ||
		   !is_command(event->command, SAVEPOINTS) || log_savepoint(session, KEEP_MODE);
}

/*
 * An applier computes generated columns again, in the time zone, locale and SQL mode of the last
 * statement, usually BEGIN. If a transaction goes on in others, a savepoint carries those.
 * This runs when a table is opened, because a SET_VAR hint is not in effect at a statement's start.
 */
bool
prepare_change(Session *session, const TableEvent *event)
{
	/* If INSERT ... SELECT changes a view, the server reports all tables as read. */
	if (event->kind != TABLE_READ)
		has_target = true;
	else if (has_target || !is_command(event->command, "insert_select replace_select"))
		return true;

	const char *zone = use_time_zone(session);
	const void *names = *(void **) session_value(locale, session);
	const uint64_t sql_mode = *(uint64_t *) session_value(mode, session);

	if (options.reader || !is_command(event->command, ROW_CHANGES))
		return true;
	watch_settings(session);
	if (!is_changing_rows)
	{
		rows_sql_mode = sql_mode;
		assigned_settings = table_count = 0;
	}
	is_changing_rows = true;
	if (!first_time_zone)
	{
		first_time_zone = zone;
		first_locale = names;
	}
	has_changed_settings |=
		zone != first_time_zone || names != first_locale || rows_sql_mode != first_sql_mode;
	if (has_changed_settings && is_in_transaction(session) &&
		!log_savepoint(session, "SAVEPOINT `boreal_time_zone`"))
		return false;

	const TableName table = remember_table(event);

	return is_replication_applier(session) ||
		   (log_assigned(session, &table, assigned_settings) &&
			log_own_value(session, &table, has_own_division, "div_precision_increment") &&
			log_own_value(session, &table, has_own_value(session, cipher),
						  "block_encryption_mode") &&
			log_own_value(session, &table, has_own_value(session, week), "default_week_format") &&
			log_own_value(session, &table, has_own_locale, "lc_time_names") &&
			log_own_value(session, &table, (sql_mode ^ rows_sql_mode) & VALUE_MODES, "sql_mode") &&
			log_own_value(session, &table, (sql_mode ^ rows_sql_mode) & DATE_MODES, "date-modes"));
}

static bool
log_settings(Session *session, Text query)
{
	const Settings own = {
		.division = *(unsigned long *) session_value(division, session),
		.old_alter = *(bool *) session_value(old_alter, session),
		.stopwords = *stopwords->value(session, stopwords->offset),
		.stopword_table = *stopword_table->value(session, stopword_table->offset) != NULL,
		.cipher = *(unsigned long *) session_value(cipher, session),
		.week = *(unsigned long *) session_value(week, session),
	};
	const Settings global = global_settings();

	/* A client's text can have the comment of another server. Only the first one counts. */
	if (memcmp(&own, &defaults, sizeof own) == 0 && memcmp(&own, &global, sizeof own) == 0 &&
		!starts_with(query, COMMENT_START))
		return true;

	char *text = statement_malloc(session, LINE_BYTES + query.length + 1);

	if (!text)
		return false;

	const size_t added = snprintf(text, LINE_BYTES, COMMENT, own.division, own.old_alter,
								  own.stopwords, own.stopword_table, own.cipher, own.week);

	memcpy(text + added, query.start, query.length);
	text[added + query.length] = '\0';
	set_query(session, (Text){text, added + query.length});
	return true;
}

/* --- an applier ------------------------------------------------------------------------------ */

static Settings
adopt_settings(Session *session, const QueryEvent *event)
{
	const bool builds = is_command(event->command, TABLE_BUILDS);

	/* An applier would keep the global values of its start. An import's source logs no settings. */
	Settings logged = builds && options.reader ? defaults : global_settings();

	if (builds && starts_with(event->query, COMMENT_START))
		sscanf(event->query.start, COMMENT, &logged.division, &logged.old_alter, &logged.stopwords,
			   &logged.stopword_table, &logged.cipher, &logged.week);
	/* On an import's source, any client can write the comment. */
	*(unsigned long *) session_value(week, session) = MIN(logged.week, MAX_WEEK);
	*(unsigned long *) session_value(cipher, session) = MIN(logged.cipher, MAX_CIPHER);
	*(unsigned long *) session_value(division, session) = MIN(logged.division, MAX_DIVISION);
	*(bool *) session_value(old_alter, session) = logged.old_alter;
	*stopwords->value(session, stopwords->offset) = logged.stopwords;
	return logged;
}

/* Gives the savepoint that follows KEEP_MODE the SQL mode of KEEP_MODE. */
static void
keep_sql_mode(Session *session, const QueryEvent *event)
{
	static __thread bool is_kept;
	static __thread uint64_t kept;
	uint64_t *sql_mode = session_value(mode, session);

	/* A savepoint that failed is not in the binlog, so any statement may follow. */
	if (is_kept && is_command(event->command, SAVEPOINTS) &&
		!starts_with(event->query, PLUGIN_SAVEPOINT))
		*sql_mode = kept;
	is_kept = starts_with(event->query, KEEP_MODE);
	kept = *sql_mode;
}

static bool
may_replay(Session *session, const QueryEvent *event)
{
	const Settings logged = adopt_settings(session, event);

	keep_sql_mode(session, event);
	note_row_mark(event);
	if (!is_command(event->command, TRANSACTION_CONTROL))
		watch_statement(session, event);
	else if (!starts_with(event->query, OWN_VALUE))
		return true;

	const Lexer lexer = open_lexer(session, event->query);
	char head[LINE_BYTES], refusal[ANSWER_BYTES];
	const size_t length =
		snprintf(head, sizeof head, "%s %lu %" PRIu64 " %u %zu\n", lexer.character_set,
				 event->connection_id, lexer.sql_mode, logged.stopword_table, event->query.length);

	if (ask_agent(options.replay_socket, AGENT_TIMEOUT_S, (Text){head, length}, event->query,
				  refusal))
		return true;
	raise_error(ER_OPTION_PREVENTS_STATEMENT, "Not replayed: %s", 0, refusal);
	return false;
}

bool
prepare_replay(Session *session, const QueryEvent *event)
{
	const bool is_applier = is_replication_applier(session);

	has_target = false;
	if (is_applier) /* these only refuse statements, and the source has run this one */
	{
		*strict_mode->value(session, strict_mode->offset) = false;
		*(bool *) session_value(standard_foreign_keys, session) = false;
	}
	if (is_applier && event->kind == QUERY_START) /* it has no command events */
		end_command(session);
	if (is_applier && options.reader)
		return may_replay(session, event);
	if (is_applier && !may_replay(session, event))
		return false;
	watch_statement(session, event);
	if (options.reader)
		return true;
	if (!is_in_transaction(session))
	{
		first_time_zone = NULL;
		has_changed_settings = false;
	}
	if (event->kind == QUERY_START)
		is_changing_rows = false;

	const uint64_t sql_mode = *(uint64_t *) session_value(mode, session);

	if (is_changing_rows && !prepare_nested_statement(session, event))
		return false;
	if (!is_changing_rows)
	{
		if (!is_in_transaction(session))
			first_sql_mode = sql_mode;
		/* A client's savepoint gives the applier both, even if no row changes in them. */
		has_changed_settings |= sql_mode != first_sql_mode || has_own_locale;
	}
	if (!is_command(event->command, TABLE_BUILDS))
		return true;
	use_time_zone(session);
	return log_settings(session, event->query);
}
