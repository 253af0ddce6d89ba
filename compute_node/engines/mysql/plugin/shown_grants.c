/*
 * Edits the lines of SHOW GRANTS, so that a client can run each of them again.
 *
 * Version 3 gets MySQL 8.0's privileges in place of those that 8.4 added. A REVOKE line for the
 * schema `mysql` or `sys` loses the privileges to write: no user may revoke or grant those there.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

/* The first words of SCHEMA_CHANGES in boreal/engines/mysql/privileges.py. */
#define SCHEMA_CHANGES "alter create delete drop event index insert references trigger update"

static ProtocolCopy editing;
static __thread bool is_omitted; /* the present row */

static bool
is_on_system_schema(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind && !is_keyword(token, "on");)
		continue;

	const Token schema = next_token(&lexer);
	const size_t quotes = schema.kind == TOKEN_WORD ? 0 : 1;
	const char *name = schema.start + quotes;
	const size_t length = schema.end - quotes - name;

	/* Case matters: a user's database can be named SYS. */
	return (has_value(schema, "mysql") && memcmp(name, "mysql", length) == 0) ||
		   (has_value(schema, "sys") && memcmp(name, "sys", length) == 0);
}

/* Copies a line without the privileges that begin with a word of `omitted`. False if none remains.
 */
static bool
append_without(char **output, Lexer lexer, const char *omitted, const char *separator)
{
	const Token verb = next_token(&lexer);
	bool has_any = false;
	Token token;

	append_range(output, verb.start, verb.end);
	do
	{
		const Token first = next_token(&lexer);
		const char *end = first.end;
		const bool is_renamed = is_keyword(first, "set_any_definer");

		while ((token = next_token(&lexer)).kind && !is_symbol(token, ',') &&
			   !is_keyword(token, "on"))
			end = token.end;
		if (is_keyword(first, omitted) && !is_renamed)
			continue;
		append(output, has_any ? separator : " ");
		if (is_renamed)
			append(output, "SET_USER_ID");
		else
			append_range(output, first.start, end);
		has_any = true;
	} while (is_symbol(token, ','));
	append(output, " ");
	append_range(output, token.start, lexer.end);
	return has_any;
}

static bool
store_line(void *protocol, const char *line, size_t length, const void *character_set)
{
	Session *session = current_session();
	const Lexer start = open_lexer(session, (Text){line, length});
	Lexer rest = start;
	const bool is_revoke = accept_keyword(&rest, "revoke");
	const bool needs_edit = is_revoke ? is_on_system_schema(rest)
									  : is_version_3() && accept_keyword(&rest, "grant") &&
											find_added_privilege(rest).kind;
	char *edited, *end;

	is_omitted = false;
	if (!needs_edit)
		return protocol_store_string(protocol, line, length, character_set);
	/* The line only gets shorter, since each kind keeps the server's separator. */
	if (!(end = edited = statement_malloc(session, length)))
		return true;
	is_omitted = is_revoke ? !append_without(&end, start, SCHEMA_CHANGES, ", ")
						   : !append_without(&end, start, ADDED_PRIVILEGES, ",");
	return protocol_store_string(protocol, edited, end - edited, character_set);
}

static bool
end_row(void *protocol)
{
	return is_omitted ? false : protocol_end_row(protocol);
}

static bool
execute_show_grants(void *command, Session *session)
{
	if (!sees_aurora(session))
		return show_grants(command, session);
	is_omitted = false;
	return execute_with_protocol(&editing, show_grants, command, session);
}

bool
init_shown_grants(void)
{
	if (wrap_protocol_method(&editing, (Method) protocol_store_string, (Method) store_line) &&
		wrap_protocol_method(&editing, (Method) protocol_end_row, (Method) end_row) &&
		replace_method(show_grants_methods, (Method) show_grants, (Method) execute_show_grants))
		return true;
	fprintf(stderr, "Boreal's plugin cannot adapt SHOW GRANTS in this build of MySQL. Use the "
					"bundled MySQL\n");
	return false;
}
