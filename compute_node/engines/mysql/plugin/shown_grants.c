/*
 * Edits the lines of SHOW GRANTS, so that a client can run each of them again.
 *
 * Version 3 gets MySQL 8.0's privileges in place of those that 8.4 added. The REVOKE lines for the
 * schemas `mysql` and `sys` are left out: nobody may run them, and each GRANT implies them.
 */
#include "plugin.h"

#include <stdio.h>
#include <string.h>

static size_t store_slot;
static __thread Method *original; /* the virtual table of the session's protocol */
static __thread bool is_omitted;  /* the present row */

static bool
is_implied_revoke(Lexer lexer)
{
	if (!accept_keyword(&lexer, "revoke"))
		return false;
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

/* The server separates dynamic privileges by a comma alone. Returns false if none remains. */
static bool
append_in_former_terms(char **output, Lexer after_grant)
{
	const char *separator = " ";
	Token token;

	append(output, "GRANT");
	while ((token = next_token(&after_grant)).kind && !is_keyword(token, "on"))
	{
		const bool is_renamed = is_keyword(token, "set_any_definer");

		if (is_symbol(token, ',') || (is_keyword(token, ADDED_PRIVILEGES) && !is_renamed))
			continue;
		append(output, separator);
		if (is_renamed)
			append(output, "SET_USER_ID");
		else
			append_range(output, token.start, token.end);
		separator = ",";
	}
	append(output, " ");
	append_range(output, token.start, after_grant.end);
	return *separator == ',';
}

static bool
store_line(void *protocol, const char *line, size_t length, const void *character_set)
{
	Session *session = current_session();
	StoreString *store = (StoreString *) original[store_slot];
	Lexer lexer = open_lexer(session, (Text){line, length});
	char *edited, *end;

	is_omitted = is_implied_revoke(lexer);
	if (!is_version_3() || !accept_keyword(&lexer, "grant") || !find_added_privilege(lexer).kind)
		return store(protocol, line, length, character_set);
	if (!(end = edited = statement_malloc(session, length)))
		return true;
	is_omitted = !append_in_former_terms(&end, lexer);
	return store(protocol, edited, end - edited, character_set);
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

	Method **protocol = session_protocol(session);
	Method copy[VIRTUAL_TABLE_HEADER + PROTOCOL_METHODS], *methods = copy + VIRTUAL_TABLE_HEADER;

	original = *protocol;
	is_omitted = false;
	memcpy(copy, original - VIRTUAL_TABLE_HEADER, sizeof copy);
	methods[store_slot] = (Method) store_line;
	replace_in_copy(methods, (Method) protocol_end_row, (Method) end_row);
	*protocol = methods;

	const bool has_failed = show_grants(command, session);

	*protocol = original;
	return has_failed;
}

bool
init_shown_grants(void)
{
	const size_t slot = find_method(text_protocol_methods, (Method) protocol_store_string);

	store_slot = slot - VIRTUAL_TABLE_HEADER;
	if (slot &&
		replace_method(show_grants_methods, (Method) show_grants, (Method) execute_show_grants))
		return true;
	fprintf(stderr, "Boreal's plugin cannot adapt SHOW GRANTS in this build of MySQL. Use the "
					"bundled MySQL\n");
	return false;
}
