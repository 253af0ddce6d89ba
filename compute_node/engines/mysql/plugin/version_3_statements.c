/*
 * The statements in which MySQL 8.0, and so Aurora's version 3, differs from 8.4.
 *
 * Those that 8.4 removed are translated before they are parsed. Those that it
 * added are refused. rewrite.c explains which edits are possible.
 */
#include "plugin.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A translated statement begins with it, also when a prepared statement is parsed again. */
#define TRANSLATED "/* from MySQL 8.0 */ "

static bool
begins_with(Text query, const char *comment)
{
	return query.length > strlen(comment) && !memcmp(query.start, comment, strlen(comment));
}

/* Consumes all of `words`, which spaces separate, or nothing. */
static bool
accept_phrase(Lexer *lexer, const char *words)
{
	Lexer ahead = *lexer;

	while (*words)
	{
		char word[32];
		const int length = strcspn(words, " ");

		snprintf(word, sizeof word, "%.*s", length, words);
		if (!accept_keyword(&ahead, word))
			return false;
		words += length + (words[length] == ' ');
	}
	*lexer = ahead;
	return true;
}

/* The next token of the present statement; TOKEN_END at its semicolon. */
static Token
next_in_statement(Lexer *lexer)
{
	Token token = next_token(lexer);

	if (is_symbol(token, ';'))
		token.kind = TOKEN_END;
	return token;
}

static void
overwrite_token(Token token, const char *replacement)
{
	overwrite(token.start, token.end - token.start, replacement);
}

/* --- statements that 8.4 removed ------------------------------------------------------------- */

/* Replaces the words from `first` to `after`, unless the request has a further statement. */
static void
replace_phrase(const ParseEvent *event, Token first, Lexer after, const char *replacement)
{
	const char *rest = after.at;
	bool has_rest = false;
	Token last;

	while ((last = next_in_statement(&after)).kind != TOKEN_END)
		has_rest = true;
	if (next_token(&after).kind != TOKEN_END)
		return;

	char *text = server_malloc(0, sizeof TRANSLATED + event->query.length + strlen(replacement), 0);
	char *output = text;

	if (!text)
		return;
	append(&output, TRANSLATED);
	if (has_rest) /* or else all is replaced, since a version comment may begin within the phrase */
		append_range(&output, event->query.start, first.start);
	append(&output, replacement);
	if (has_rest)
		append_range(&output, rest, last.start);
	submit(event, text, output);
}

static void
translate_phrase(const ParseEvent *event, Token first, Lexer start)
{
	static const struct
	{
		const char *removed, *present;
		bool in_every_version;
	} phrases[] = {
		{"show master status", "SHOW BINARY LOG STATUS", true},
		{"show slave hosts", "SHOW REPLICAS", true},
		{"show slave status", "SHOW REPLICA STATUS", false},
		{"start slave", "START REPLICA", false},
		{"stop slave", "STOP REPLICA", false},
		{"reset slave", "RESET REPLICA", false},
		{"reset master", "RESET BINARY LOGS AND GTIDS", false},
		/* skip_name_resolve keeps the host cache empty. This needs the same privilege, RELOAD. */
		{"flush hosts", "FLUSH LOCAL OPTIMIZER_COSTS", false},
		{"flush local hosts", "FLUSH LOCAL OPTIMIZER_COSTS", false},
		{"flush no_write_to_binlog hosts", "FLUSH LOCAL OPTIMIZER_COSTS", false},
	};

	for (size_t i = 0; i < sizeof phrases / sizeof *phrases; i++)
	{
		Lexer after = start;

		if ((is_version_3() || phrases[i].in_every_version) &&
			accept_phrase(&after, phrases[i].removed))
			replace_phrase(event, first, after, phrases[i].present);
	}
}

static void
translate_master_logs(Lexer after_verb)
{
	const Token master = next_token(&after_verb);

	if (is_keyword(master, "master") && accept_keyword(&after_verb, "logs"))
		overwrite_token(master, "BINARY");
}

/* LOCK TABLES ... LOW_PRIORITY WRITE: the word has no effect in 8.0. */
static void
remove_low_priority(Lexer lexer)
{
	Token before = {0};

	for (Token token; (token = next_in_statement(&lexer)).kind; before = token)
		if (is_keyword(token, "low_priority") && !is_symbol(before, '.') &&
			accept_keyword(&lexer, "write"))
			overwrite_token(token, "");
}

/* --- the columns of SHOW SLAVE STATUS and SHOW SLAVE HOSTS ----------------------------------- */

enum { COLUMN_BYTES = 64 };

static int show_replica_status_command, show_replicas_command;

/* False if `name` lacks `present`. `former` is not longer. */
static bool
replace_term(char *name, const char *present, const char *former)
{
	char *found = strstr(name, present);

	if (!found)
		return false;
	memmove(found + strlen(former), found + strlen(present), strlen(found + strlen(present)) + 1);
	memcpy(found, former, strlen(former));
	return true;
}

static void
use_former_terms(char *name, bool lists_hosts)
{
	if (lists_hosts)
		replace_term(name, "_Id", "_id");
	if (!replace_term(name, "Get_Source", "Get_master"))
		replace_term(name, "Source", "Master");
	replace_term(name, "Replica_", "Slave_");
}

static bool
is_translated(Session *session)
{
	char start[sizeof TRANSLATED + 1];

	return begins_with((Text){start, copy_query(session, start, sizeof start)}, TRANSLATED);
}

static bool
send_column_in_former_terms(void *protocol, ResultColumn *column, const void *character_set)
{
	Session *session = current_session();
	const int command = thd_sql_command(session);
	const bool lists_hosts = command == show_replicas_command;

	if (!(lists_hosts || command == show_replica_status_command) || !is_translated(session))
		return send_column(protocol, column, character_set);

	const char *present = column->name;
	char former[COLUMN_BYTES];

	snprintf(former, sizeof former, "%s", present);
	use_former_terms(former, lists_hosts);
	column->name = former;

	const bool failed = send_column(protocol, column, character_set);

	column->name = present;
	return failed;
}

/* -1 if there is none. */
static int
command_named(const char *names)
{
	for (int command = 0; command < MIN_COMMANDS; command++)
		if (is_command(command, names))
			return command;
	return -1;
}

bool
init_version_3_statements(void)
{
	const Method original = (Method) send_column, wrapper = (Method) send_column_in_former_terms;

	show_replica_status_command = command_named("show_replica_status show_slave_status");
	show_replicas_command = command_named("show_replicas show_slave_hosts");
	return show_replica_status_command >= 0 && show_replicas_command >= 0 &&
		   replace_method(text_protocol_methods, original, wrapper) &&
		   replace_method(binary_protocol_methods, original, wrapper);
}

/* --- version comments ------------------------------------------------------------------------ */

/*
 * The server executes a comment up to its own version. One that is too new for the requested
 * version gets a number that is too new for the server.
 */
void
skip_newer_comments(Session *session, Lexer lexer)
{
	const size_t length = lexer.end - lexer.at;

	if (!options.like_aurora || !is_version_3() ||
		!(memchr(lexer.at, ';', length) || memchr(lexer.at, '!', length)) || !is_client(session) ||
		is_import_applier(session))
		return;
	lexer.disable_above = 80000 + atoi(options.mysql_version + strlen("8.0."));

	/* Only a stored program goes on after a semicolon. A later statement has its own turn. */
	const bool is_program = accept_keyword(&lexer, "create alter") &&
							accept_keyword(&lexer, "definer procedure function trigger event");

	while (next_in_statement(&lexer).kind)
		continue;
	/* The program's end is not known, and a change of these could split a later text otherwise. */
	for (Token token; is_program && (token = next_token(&lexer)).kind;)
		if (is_keyword(token, "sql_mode names charset character character_set_client"))
			return;
}

/* --- statements that 8.4 added --------------------------------------------------------------- */

static bool
refuse_near(Session *session, const char *rule, Token near, Lexer lexer)
{
	char text[81]; /* as much as the server quotes */

	snprintf(text, sizeof text, "%.*s", (int) (lexer.end - near.start), near.start);
	return refuse_like_aurora(session, rule, text);
}

static bool
refuse_name(Session *session, const char *rule, Token name)
{
	char text[COLUMN_BYTES];

	snprintf(text, sizeof text, "%.*s", (int) (name.end - name.start), name.start);
	return refuse_like_aurora(session, rule, text);
}

static void
check_show(Session *session, Lexer lexer)
{
	if (!accept_keyword(&lexer, "binary"))
		return;

	const Token log = next_token(&lexer);

	if (is_keyword(log, "log"))
		refuse_near(session, "show-binary-log-status", log, lexer);
}

static void
check_explain(Session *session, Lexer lexer)
{
	accept_keyword(&lexer, "analyze");
	if (accept_keyword(&lexer, "format") && accept_symbol(&lexer, '='))
		next_token(&lexer);

	const Token token = next_token(&lexer);

	if (is_keyword(token, "into") ||
		(is_keyword(token, "for") && accept_keyword(&lexer, "schema database")))
		refuse_near(session, "explain-into", token, lexer);
}

/* MANUAL is no keyword in version 3, and MANUAL UPDATE is the default. */
static void
check_histogram(Session *session, Lexer lexer)
{
	Token before = {0};

	while ((before = next_in_statement(&lexer)).kind && !is_keyword(before, "update"))
		continue;
	if (!before.kind)
		return;
	for (Token token; (token = next_in_statement(&lexer)).kind; before = token)
		if (is_keyword(token, "update") && is_keyword(before, "auto manual") &&
			!refuse_near(session, "histogram-update", before, lexer) &&
			is_keyword(before, "manual"))
		{
			overwrite_token(before, "");
			overwrite_token(token, "");
		}
}

/* PARALLEL is no keyword in version 3, and LOAD DATA ignores the clause without ALGORITHM=BULK. */
static void
check_load(Session *session, Lexer lexer)
{
	static const char operators[] = "and between binary case div else interval like mod not or "
									"regexp rlike set then when xor";
	Token before = {0};

	for (Token token; (token = next_in_statement(&lexer)).kind; before = token)
	{
		const bool is_operand = lexer.depth > 0 || is_keyword(before, operators) ||
								(before.kind == TOKEN_SYMBOL && !is_symbol(before, ')'));
		Lexer ahead = lexer;

		if (!is_keyword(token, "parallel") || is_operand || !accept_symbol(&ahead, '='))
			continue;

		const Token count = next_in_statement(&ahead);

		if (count.kind && !refuse_near(session, "load-data-parallel", token, lexer))
			overwrite(token.start, count.end - token.start, "");
		return;
	}
}

Token
find_added_privilege(Lexer lexer)
{
	Token found = {0}, token;

	while ((token = next_in_statement(&lexer)).kind && !is_keyword(token, "on to from"))
		if (is_keyword(token, ADDED_PRIVILEGES) && lexer.depth == 0) /* or else it is a column */
			found = token;
	return is_keyword(token, "on") ? found : (Token){0}; /* or else it is a role */
}

static void
check_privileges(Session *session, Lexer lexer)
{
	const Token found = find_added_privilege(lexer);

	if (found.kind)
		refuse_name(session, "new-privilege", found);
}

static void
check_variables(Session *session, Lexer lexer)
{
	static const char added[] = "explain_json_format_version restrict_fk_on_non_standard_key "
								"set_operations_buffer_size";
	Token before = {0}, earlier = {0};

	for (Token token; (token = next_in_statement(&lexer)).kind; earlier = before, before = token)
	{
		const bool is_system = !before.kind || is_keyword(before, "session local") ||
							   (is_symbol(before, ',') && lexer.depth == 0) ||
							   (is_symbol(before, '@') && is_symbol(earlier, '@')) ||
							   (is_symbol(before, '.') && is_keyword(earlier, "session local"));

		if (is_system && is_keyword(token, added) && refuse_name(session, "new-variable", token))
			return;
	}
}

static void
check_added(Session *session, Token first, Lexer after)
{
	if (is_keyword(first, "show"))
		check_show(session, after);
	else if (is_keyword(first, "explain describe desc"))
		check_explain(session, after);
	else if (is_keyword(first, "analyze"))
		check_histogram(session, after);
	else if (is_keyword(first, "load"))
		check_load(session, after);
	else if (is_keyword(first, "grant revoke"))
		check_privileges(session, after);
	else if (is_keyword(first, "set"))
		check_variables(session, after);
}

void
rewrite_for_version(Session *session, const ParseEvent *event, Lexer start)
{
	if (!is_version_3())
		return;

	Lexer after = start;
	const Token first = next_token(&after);

	if (is_keyword(first, "show purge"))
		translate_master_logs(after);
	if (is_keyword(first, "show start stop reset flush"))
		translate_phrase(event, first, start);
	if (begins_with(event->query, TRANSLATED) || begins_with(event->query, TOOL_COMMENT))
		return;
	if (is_keyword(first, "lock"))
		remove_low_priority(after);
	check_added(session, first, after);
}
