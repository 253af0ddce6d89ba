/*
 * Refuses a statement before it runs, also in a stored program or a prepared statement.
 *
 * Table options that the volume cannot store get an error that names them. Without this the shim
 * would still refuse their files, but the client would see an I/O error.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "tokens.h"

enum { ACCOUNT_BYTES = 360 }; /* a user name has up to 96, and a host up to 255 */

/* Whether `[=] value` follows, with a value of that kind other than `harmless`. */
static bool
is_set(Lexer ahead, TokenKind kind, const char *harmless)
{
	accept_symbol(&ahead, '=');

	const Token value = next_token(&ahead);

	if (value.kind == TOKEN_WORD && (*value.start < '0' || *value.start > '9'))
		return false;
	return value.kind == kind && !has_value(value, "") && !has_value(value, harmless);
}

/* The unsupported option that begins with `token`, or NULL. */
static const char *
unsupported_option(Token token, Lexer after)
{
	if (is_keyword(token, "data index") && accept_keyword(&after, "directory"))
		return is_set(after, TOKEN_STRING, "") ? "DATA DIRECTORY and INDEX DIRECTORY" : NULL;
	if (after.depth > 0) /* among the columns, where the words below may be names */
		return NULL;
	if (is_keyword(token, "row_format"))
	{
		accept_symbol(&after, '=');
		return accept_keyword(&after, "compressed") ? "compressed tables (ROW_FORMAT)" : NULL;
	}
	if (is_keyword(token, "key_block_size") && is_set(after, TOKEN_WORD, "0"))
		return "compressed tables (KEY_BLOCK_SIZE)";
	if (is_keyword(token, "compression") && is_set(after, TOKEN_STRING, "none"))
		return "page compression (COMPRESSION)";
	if (is_keyword(token, "encryption") && is_set(after, TOKEN_STRING, "n"))
		return "tablespace encryption (ENCRYPTION); encrypt the cluster's volume instead";
	if (is_keyword(token, "discard import") && accept_keyword(&after, "tablespace partition"))
		return "DISCARD TABLESPACE and IMPORT TABLESPACE; copy the rows with mysqldump";
	return NULL;
}

static bool
refuse_unsupported(const char *feature)
{
	raise_error(ER_NOT_SUPPORTED_YET, "Boreal does not support %s", 0, feature);
	return true;
}

static bool
refuse_options(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind && !is_keyword(token, "select");)
	{
		const char *feature = unsupported_option(token, lexer);

		if (feature)
			return refuse_unsupported(feature);
	}
	return false;
}

static bool
refuse_export(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind;)
		if (is_keyword(token, "for") && accept_keyword(&lexer, "export"))
			return refuse_unsupported("FLUSH TABLES FOR EXPORT; copy the rows with mysqldump");
	return false;
}

static bool
deny(const char *why)
{
	raise_error(ER_SPECIFIC_ACCESS_DENIED_ERROR, "Access denied; %s", 0, why);
	return true;
}

/* As `has_value`, but the server trims a user name's white space, and ends it at a zero byte. */
static bool
is_user(Token token, const char *name)
{
	if (token.kind != TOKEN_NAME && token.kind != TOKEN_STRING)
		return has_value(token, name);
	for (const char *at = token.start + 1; at < token.end - 1 && *at; at++)
	{
		const bool escaped = *at == '\\' && token.has_escapes;

		at += escaped;
		if (!*at || (escaped && *at == '0'))
			break;
		if ((unsigned char) *at <= ' ' || (escaped && strchr("nrt", *at)))
			continue;
		if (strncasecmp(at, name++, 1) != 0)
			return false;
	}
	return !*name;
}

/*
 * SYSTEM_USER protects Boreal's other accounts. With it, an import's applier could create objects
 * that run as one of those.
 */
static bool
refuse_applier(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind;)
		if (is_user(token, IMPORT_APPLIER) && !accept_symbol(&lexer, '.'))
			return deny("the name " IMPORT_APPLIER " is reserved");
	return false;
}

/* A definer need not exist, so this also applies while there is no import. */
static bool
refuse_definer(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind;)
		if (is_keyword(token, "definer") && accept_symbol(&lexer, '='))
			return is_user(next_token(&lexer), IMPORT_APPLIER) &&
				   deny("the name " IMPORT_APPLIER " is reserved");
	return false;
}

/* An account with a more specific host takes precedence at login, even an anonymous one. */
static bool
refuse_account_names(Lexer lexer)
{
	Token before = {0};

	for (Token token; (token = next_token(&lexer)).kind; before = token)
	{
		if (!is_keyword(before, "user role exists to") && !is_symbol(before, ','))
			continue;
		if (is_user(token, ADMIN) || is_user(token, REPLICATION))
			return deny("the names " ADMIN " and " REPLICATION " are reserved");
		if (is_user(token, ""))
			return deny("an anonymous account could take the logins of Boreal's readers");
	}
	return false;
}

/* Nobody could create it again, and every master user depends on it. */
static bool
refuse_master_role(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind;)
		if (has_value(token, MASTER_ROLE))
			return deny(MASTER_ROLE " cannot be dropped");
	return false;
}

/* RELOAD, which the master user has, would allow these. */
static bool
refuse_reset(Lexer lexer)
{
	(void) lexer;
	return deny("Boreal manages the binlog and replication, on which commits and readers depend");
}

/* super_read_only lets a client end a prepared transaction that was replicated from the writer. */
static bool
refuse_at_reader(Lexer lexer)
{
	(void) lexer;
	if (options.reader)
		raise_error(ER_OPTION_PREVENTS_STATEMENT,
					"A reader is read-only: run XA transactions at the writer", 0);
	return options.reader;
}

/* The server does not refuse it while an applier builds one (replayed_definitions.c). */
static bool
refuse_histogram_at_reader(Lexer lexer)
{
	for (Token token; options.reader && (token = next_token(&lexer)).kind;)
		if (is_keyword(token, "update drop")) /* both are reserved */
		{
			raise_error(ER_OPTION_PREVENTS_STATEMENT,
						"A reader is read-only: change histograms at the writer", 0);
			return true;
		}
	return false;
}

/* The global read lock. One that names its tables has another word before WITH. */
static bool
refuse_read_lock(Lexer lexer)
{
	next_token(&lexer);
	accept_keyword(&lexer, "local no_write_to_binlog");
	if (!accept_keyword(&lexer, "table tables") || !accept_keyword(&lexer, "with"))
		return false;

	Session *session = current_session();
	Text user = {"", 0}, host = {"", 0};
	char account[ACCOUNT_BYTES];
	void *context;

	if (!get_security_context(session, &context))
	{
		get_security_option(context, "priv_user", &user);
		get_security_option(context, "priv_host", &host);
	}
	snprintf(account, sizeof account, "'%.*s'@'%.*s'", (int) user.length, user.start,
			 (int) host.length, host.start);
	return refuse_like_aurora(session, "global_read_lock", account);
}

/* Every volume has the procedure, because its cluster can be upgraded. */
static bool
refuse_newer_procedure(Lexer lexer)
{
	if (!is_version_3() || strcmp(options.version, "3.06") >= 0)
		return false;
	return accept_keyword(&lexer, "call") && has_value(next_token(&lexer), "mysql") &&
		   accept_symbol(&lexer, '.') && has_value(next_token(&lexer), "rds_set_read_only") &&
		   refuse_like_aurora(current_session(), "rds_set_read_only", NULL);
}

/* Accounts of that name with another host are the user's. */
static bool
refuse_rdsadmin(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind;)
		if (is_user(token, "rdsadmin") && accept_symbol(&lexer, '@') &&
			has_value(next_token(&lexer), "localhost"))
			return refuse_like_aurora(current_session(), "rdsadmin", NULL);
	return false;
}

/* A command may have several. */
static const struct
{
	const char *command;
	bool (*refuse)(Lexer);
} guards[] = {
	{"create_table", refuse_options},
	{"alter_table", refuse_options},
	{"create_index", refuse_options},
	{"create_db", refuse_options},
	{"alter_db", refuse_options},
	{"flush", refuse_export},
	{"create_user", refuse_account_names},
	{"create_role", refuse_account_names},
	{"rename_user", refuse_account_names},
	{"drop_role", refuse_master_role},
	{"drop_user", refuse_master_role},
	{"reset", refuse_reset},
	{"do", inject_fault},
	{"xa_start", refuse_at_reader},
	{"xa_commit", refuse_at_reader},
	{"xa_rollback", refuse_at_reader},
	{"analyze", refuse_histogram_at_reader},
	{"create_user", refuse_applier},
	{"create_role", refuse_applier},
	{"rename_user", refuse_applier},
	{"alter_user", refuse_applier},
	{"alter_user_default_role", refuse_applier},
	{"drop_user", refuse_applier},
	{"drop_role", refuse_applier},
	{"grant", refuse_applier},
	{"grant_roles", refuse_applier},
	{"revoke", refuse_applier},
	{"revoke_all", refuse_applier},
	{"revoke_roles", refuse_applier},
	{"set_password", refuse_applier},
	{"create_view", refuse_definer},
	{"create_procedure", refuse_definer},
	{"create_function", refuse_definer},
	{"create_trigger", refuse_definer},
	{"create_event", refuse_definer},
	{"alter_event", refuse_definer},
	{"flush", refuse_read_lock},
	{"call_procedure", refuse_newer_procedure},
	{"show_binlogs", refuse_show_binlogs},
	{"create_trigger", refuse_trigger},
	{"drop_trigger", refuse_trigger},
	{"create_function", refuse_function},
	{"alter_user", refuse_rdsadmin},
	{"drop_user", refuse_rdsadmin},
	{"rename_user", refuse_rdsadmin},
	{"set_password", refuse_rdsadmin},
	{"grant", refuse_rdsadmin},
	{"grant_roles", refuse_rdsadmin},
	{"revoke", refuse_rdsadmin},
	{"revoke_all", refuse_rdsadmin},
};

/* True if it has raised an error. */
bool
refuse_statement(Session *session, const QueryEvent *event)
{
	const char *command = sql_statement_names[event->command].start;

	for (size_t i = 0; command && i < sizeof guards / sizeof *guards; i++)
		if (strcmp(command, guards[i].command) == 0 && is_client(session) &&
			guards[i].refuse(open_lexer(session, event->query)))
			return true;
	return false;
}
