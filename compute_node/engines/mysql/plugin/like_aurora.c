/*
 * The rules of what Aurora refuses.
 *
 * The rules are data (boreal/engines/differences). The agent passes them in aurora_refusals, each
 * as a line "rule|error number|message|remedy". Other files detect a case, and report it to
 * refuse_like_aurora, which only logs it while the setting boreal.like_aurora is off.
 */
#include "plugin.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MAX_RULES = 64, MESSAGE_BYTES = 512 };

typedef struct Rule
{
	const char *name, *message, *remedy;
	unsigned code;
	bool was_logged;
} Rule;

static Rule rules[MAX_RULES];
static int rule_count;

bool
init_like_aurora(void)
{
	static char *text; /* the rules point into it */
	char *rest = text = strdup(options.refusals ? options.refusals : "");

	while (rest && *rest && rule_count < MAX_RULES)
	{
		char *line = strsep(&rest, "\n");
		const char *name = strsep(&line, "|"), *code = strsep(&line, "|");
		const char *message = strsep(&line, "|");

		if (!line)
			return false;
		rules[rule_count++] =
			(Rule){.name = name, .code = atoi(code), .message = message, .remedy = line};
	}
	return text && !(rest && *rest);
}

bool
is_version_3(void)
{
	return strncmp(options.version, "3.", strlen("3.")) == 0;
}

static void
format_message(const Rule *rule, const char *object, char message[MESSAGE_BYTES])
{
	const char *place = strstr(rule->message, "%s");

	if (place && object)
		snprintf(message, MESSAGE_BYTES, "%.*s%s%s", (int) (place - rule->message), rule->message,
				 object, place + strlen("%s"));
	else
		snprintf(message, MESSAGE_BYTES, "%s", rule->message);
}

bool
refuse_like_aurora(Session *session, const char *name, const char *object)
{
	char message[MESSAGE_BYTES];
	Rule *rule = rules;

	while (rule < rules + rule_count && strcmp(rule->name, name) != 0)
		rule++;
	if (rule == rules + rule_count || !is_client(session) || is_import_applier(session))
		return false;
	format_message(rule, object, message);
	if (options.like_aurora)
		raise_error(rule->code, "%s [Aurora refuses this. %s]", 0, message, rule->remedy);
	else if (!__atomic_exchange_n(&rule->was_logged, true, __ATOMIC_RELAXED))
		fprintf(stderr, "Aurora would refuse this (%s): %s\n", name, message);
	return options.like_aurora;
}
