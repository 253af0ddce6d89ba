/*
 * Keeps tables that were opened under a session's own settings out of the table cache.
 *
 * A table's expressions keep the div_precision_increment and lc_time_names of the session that
 * opened it, so a later session or an applier would generate other values than another server.
 * No event reports every opening. Instead the cache's capacity is 0 while such a session can have
 * tables open: the server then closes a released table before another session can take it.
 */
#define _GNU_SOURCE
#include "plugin.h"

#include <pthread.h>
#include <string.h>
#include <strings.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static unsigned suspensions;
static __thread Session *suspender; /* a thread can also run short internal sessions */

void
suspend_table_cache(Session *session)
{
	if (suspender)
		return;
	suspender = session;
	pthread_mutex_lock(&lock);
	suspensions++;
	table_cache_size_per_instance = 0;
	pthread_mutex_unlock(&lock);
}

bool
resume_table_cache(Session *session)
{
	if (suspender != session)
		return false;
	suspender = NULL;
	pthread_mutex_lock(&lock);
	if (--suspensions == 0)
		table_cache_size_per_instance = table_cache_size / table_cache_instances;
	pthread_mutex_unlock(&lock);
	return true;
}

/* SET_VAR is not in effect at a query's events. It cannot set the locale. */
void
suspend_table_cache_for_hint(Session *session, Text query)
{
	static const char name[] = "div_precision_increment";
	const char *hint = query.length ? memmem(query.start, query.length, "/*+", 3) : NULL;

	for (; hint && (size_t) (query.start + query.length - hint) >= strlen(name); hint++)
		if (strncasecmp(hint, name, strlen(name)) == 0)
			suspend_table_cache(session);
}
