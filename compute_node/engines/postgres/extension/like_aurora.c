/*
 * The rules of what Aurora refuses, and the setting boreal.like_aurora, which enforces them.
 *
 * The rules are data (boreal/engines/differences). The agent passes them in boreal.aurora_refusals,
 * each as a line "rule|SQLSTATE|message|remedy|only or except|object|object...". Other files detect
 * what a session does, and report it to refuse_like_aurora whatever the setting is.
 */
#include "extension.h"

#include <sys/mman.h>

#include "miscadmin.h"
#include "port/atomics.h"
#include "utils/guc.h"
#include "utils/memutils.h"

typedef struct Rule
{
	char *name;
	int sqlstate;
	char *message, *remedy;
	List *objects;
	bool is_for_others;			/* it refuses all but those objects */
	pg_atomic_flag *was_logged; /* shared; it lasts as long as the postmaster */
} Rule;

bool like_aurora = true;

static List *rules;

static Rule *
parse_rule(char *line, pg_atomic_flag *was_logged)
{
	Rule *rule = palloc0(sizeof *rule);
	const char *code, *scope;

	rule->name = strsep(&line, "|");
	code = strsep(&line, "|");
	rule->message = strsep(&line, "|");
	rule->remedy = strsep(&line, "|");
	scope = strsep(&line, "|");
	if (!scope || strlen(code) != 5)
		elog(FATAL, "boreal.aurora_refusals has a malformed rule \"%s\"", rule->name);
	rule->sqlstate = MAKE_SQLSTATE(code[0], code[1], code[2], code[3], code[4]);
	rule->is_for_others = strcmp(scope, "except") == 0;
	while (line)
		rule->objects = lappend(rule->objects, strsep(&line, "|"));
	rule->was_logged = was_logged;
	pg_atomic_init_flag(was_logged);
	return rule;
}

static void
parse_rules(const char *text)
{
	MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);
	char *rest = pstrdup(text);
	/* There are fewer rules than characters. */
	pg_atomic_flag *flags = mmap(NULL, (strlen(text) + 1) * sizeof *flags, PROT_READ | PROT_WRITE,
								 MAP_SHARED | MAP_ANONYMOUS, -1, 0);

	if (flags == MAP_FAILED)
		elog(FATAL, "could not map the flags of Aurora's refusals: %m");
	while (rest && *rest)
		rules = lappend(rules, parse_rule(strsep(&rest, "\n"), flags++));
	MemoryContextSwitchTo(outer);
}

static bool
covers(const Rule *rule, const char *object)
{
	ListCell *cell;

	foreach(cell, rule->objects)
		if (strcmp(lfirst(cell), object) == 0)
			return !rule->is_for_others;
	return rule->is_for_others;
}

static const Rule *
find_rule(const char *name)
{
	ListCell *cell;

	foreach(cell, rules)
		if (strcmp(((Rule *) lfirst(cell))->name, name) == 0)
			return lfirst(cell);
	return NULL;
}

List *
objects_of_rule(const char *name)
{
	const Rule *rule = find_rule(name);

	return rule ? rule->objects : NIL;
}

bool
aurora_refuses(const char *name, const char *object)
{
	const Rule *rule = find_rule(name);

	return rule && (!object || covers(rule, object));
}

static const char *
message_for(const Rule *rule, const char *object)
{
	const char *place = strstr(rule->message, "%s");

	if (!place || !object)
		return rule->message;
	return psprintf("%.*s%s%s", (int) (place - rule->message), rule->message, object, place + 2);
}

bool
is_session_of_boreal(void)
{
	return GetSessionUserIsSuperuser() || is_comparing() || applies_for_cutover() ||
		   GetSessionUserId() == integration_role();
}

void
refuse_like_aurora(const char *name, const char *object)
{
	const Rule *rule = find_rule(name);

	if (!aurora_refuses(name, object) || is_session_of_boreal())
		return;
	if (like_aurora)
		ereport(ERROR,
				(errcode(rule->sqlstate), errmsg("%s", message_for(rule, object)),
				 errhint("Aurora refuses this. %s See `boreal docs differences`.", rule->remedy)));
	if (pg_atomic_test_set_flag(rule->was_logged))
		ereport(LOG_SERVER_ONLY,
				(errmsg("Aurora would refuse this (%s): %s", name, message_for(rule, object)),
				 errhint("It is allowed here because boreal.like_aurora is off."),
				 errhidestmt(true))); /* it may have a password */
}

void
init_like_aurora(void)
{
	static char *table;

	DefineCustomBoolVariable("boreal.like_aurora", "Refuses what Aurora refuses.",
							 "Otherwise that is only logged.", &like_aurora, true, PGC_SIGHUP, 0,
							 NULL, NULL, NULL);
	DefineCustomStringVariable("boreal.aurora_refusals", "Lists what Aurora refuses.", NULL, &table,
							   "", PGC_POSTMASTER, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
	parse_rules(table);
}
