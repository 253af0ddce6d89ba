/*
 * Aurora's fault injection queries. The server cannot parse ALTER SYSTEM, so that becomes a DO with
 * the text, which is passed to the agent when it runs (server/fault_queries.py).
 */
#include "agent.h"
#include "plugin.h"

#include <stdio.h>

#include "tokens.h"

#define MARK "aurora_fault"

enum { TIMEOUT_S = 10, CREATE_USER_PRIVILEGE = 1 << 25, ER_WRONG_ARGUMENTS = 1210 };

/* True if it has raised an error. Its argument's type differs between the releases of 8.4. */
bool lacks_privilege(Session *, uint32_t) __asm__("_Z19check_global_accessP3THDj")
	__attribute__((weak));
bool lacked_privilege(Session *, unsigned long) __asm__("_Z19check_global_accessP3THDm")
	__attribute__((weak));

bool
rewrite_fault_query(Lexer after_system, char statement[FAULT_STATEMENT_BYTES])
{
	char *output = statement + sprintf(statement, "DO '" MARK "', X'");

	for (Token token; (token = next_token(&after_system)).kind != TOKEN_END;)
	{
		if (2 * (token.end - token.start) + 4 > statement + FAULT_STATEMENT_BYTES - output)
			return false;
		for (const char *at = token.start; at < token.end; at++)
			output += sprintf(output, "%02x", (unsigned char) *at);
		output += sprintf(output, "20");
	}
	sprintf(output, "'");
	return true;
}

bool
inject_fault(Lexer lexer)
{
	Session *session = current_session();
	char refusal[ANSWER_BYTES];

	if (!accept_keyword(&lexer, "do") || !has_value(next_token(&lexer), MARK) ||
		!accept_symbol(&lexer, ',') || !accept_keyword(&lexer, "x"))
		return false;

	const Token text = next_token(&lexer);

	if (!lacks_privilege && !lacked_privilege)
		snprintf(refusal, sizeof refusal, "this build of MySQL has no fault injection");
	else if (lacks_privilege ? lacks_privilege(session, CREATE_USER_PRIVILEGE)
							 : lacked_privilege(session, CREATE_USER_PRIVILEGE))
		return true;
	else if (ask_agent(options.fault_socket, TIMEOUT_S, (Text){text.start, text.end - text.start},
					   (Text){"\n", 1}, refusal))
		return false;
	raise_error(ER_WRONG_ARGUMENTS, "ALTER SYSTEM: %s", 0, refusal);
	return true;
}
