/*
 * Has a reader store the scheduled events and the histograms that the writer did.
 *
 * An applier gives every event the status REPLICA_SIDE_DISABLED, so the events of a reader's dump
 * would never run again. Here it stores the statement's status: a reader runs no scheduler.
 * An applier also skips ANALYZE TABLE ... HISTOGRAM on a read-only server, without an error.
 */
#include "plugin.h"

#include <pthread.h>
#include <stdio.h>
#include <string.h>

enum { NOT_REPLAYING = -1, STATUS_UNCHANGED = 0 };

static SetEventStatus *server_set_status;
static bool *read_only_variable;
static __thread int logged_status = NOT_REPLAYING; /* of this applier's statement */

/* These words are not reserved, so the statement's names can be among them. */
static int
status_in(Lexer lexer, int otherwise)
{
	for (Token token, before = {0}; (token = next_token(&lexer)).kind; before = token)
	{
		if (is_keyword(before, "event exists to") || is_symbol(before, '.') ||
			is_symbol(before, '@') || lexer.depth > 0)
			token.kind = TOKEN_NAME;
		else if (is_keyword(token, "do"))
			break;
		else if (is_keyword(token, "enable"))
			return EVENT_ENABLED;
		else if (is_keyword(token, "disable"))
			return accept_keyword(&lexer, "on") ? EVENT_REPLICA_SIDE_DISABLED : EVENT_DISABLED;
	}
	return otherwise;
}

static void
set_status(void *event, int status)
{
	if (logged_status != STATUS_UNCHANGED)
		server_set_status(event, logged_status == NOT_REPLAYING ? status : logged_status);
}

/* ANALYZE asks the variable. The server refuses writes by its copy, opt_readonly, which stays on.
 */
static void
allow_histograms(bool is_needed)
{
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	static unsigned appliers;
	static __thread bool is_counted;

	if (is_needed == is_counted)
		return;
	is_counted = is_needed;
	pthread_mutex_lock(&lock);
	appliers += is_needed ? 1 : -1;
	*read_only_variable = appliers == 0 && opt_readonly;
	pthread_mutex_unlock(&lock);
}

void
note_definition(Session *session, const QueryEvent *event)
{
	if (!options.reader || !is_replication_applier(session))
		return;
	logged_status = NOT_REPLAYING;
	allow_histograms(event->kind == QUERY_START && is_command(event->command, "analyze"));
	if (event->kind != QUERY_START)
		return;
	if (is_command(event->command, "create_event"))
		logged_status = status_in(open_lexer(session, event->query), EVENT_ENABLED);
	else if (is_command(event->command, "alter_event"))
		logged_status = status_in(open_lexer(session, event->query), STATUS_UNCHANGED);
}

bool
init_replayed_definitions(void)
{
	void *read_only = find_variable("read_only", strlen("read_only"));
	Method *slot = &event_methods[SET_EVENT_STATUS_SLOT];

	if (!options.reader)
		return true;
	if (!read_only || !make_writable(slot))
	{
		fprintf(stderr, "Boreal's plugin cannot replicate the events of this build of MySQL. Use "
						"the bundled MySQL\n");
		return false;
	}
	read_only_variable = global_value(read_only);
	server_set_status = (SetEventStatus *) *slot;
	*slot = (Method) set_status;
	return true;
}
