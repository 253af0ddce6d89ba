/* Accepts MySQL 8.0's privilege SET_USER_ID, which 8.4 has split in two. */
#include "plugin.h"

#define SUCCESSORS "SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER"

/* The privilege in a GRANT or REVOKE, or TOKEN_END. Without `ON *` the name is that of a role. */
static Token
find_privilege(Lexer lexer)
{
	Token found = {0};

	for (Token token; (token = next_token(&lexer)).kind && !is_keyword(token, "to from");)
	{
		if (is_keyword(token, "on") && accept_symbol(&lexer, '*'))
			return found;
		if (has_value(token, "set_user_id"))
			found = token;
	}
	return (Token){0};
}

/* It changes the query's length, so the query must be the only statement of its request. */
void
replace_set_user_id(Lexer after_verb, const ParseEvent *event)
{
	const Token name = find_privilege(after_verb);
	const Text query = event->query;

	if (!name.kind || !is_version_3())
		return;

	char *text = server_malloc(0, query.length + sizeof SUCCESSORS, 0), *output = text;

	if (!text)
		return;
	append_range(&output, query.start, name.start);
	append(&output, SUCCESSORS);
	append_range(&output, name.end, query.start + query.length);
	submit(event, text, output);
}
