/*
 * Stops InnoDB's purge while a statement may rebuild a table or build an index in place.
 *
 * Such a scan releases its latches now and then, and remembers the record before its cursor. If
 * purge removes that record meanwhile, the scan skips a row, which is then lost (MySQL's bug
 * 115608; PCursor::resume in row0pread.cc). FLUSH TABLES FOR EXPORT stops purge with the same two
 * calls. online_ddl.c holds back the table's writes, which does not stop the purge of earlier ones.
 *
 * A thread of the plugin makes those calls. They cannot be interrupted, and purge may be waiting
 * for a metadata lock, behind a statement that waits for the caller's transaction.
 */
#include "plugin.h"

#include <pthread.h>
#include <sys/param.h>
#include <time.h>

enum { MAX_WAIT_S = 300 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed;
static unsigned holders;
static bool is_stopped;
static void *lock_wait_timeout;
static __thread Session *holder; /* a thread can also run short internal sessions */

static void *
follow_holders(void *unused)
{
	for (;;)
	{
		pthread_mutex_lock(&lock);
		while (holders == 0)
			pthread_cond_wait(&changed, &lock);
		pthread_mutex_unlock(&lock);
		stop_purge();

		pthread_mutex_lock(&lock);
		is_stopped = true;
		pthread_cond_broadcast(&changed);
		while (holders > 0)
			pthread_cond_wait(&changed, &lock);
		is_stopped = false;
		pthread_mutex_unlock(&lock);
		run_purge();
	}
	return unused;
}

bool
init_purge(void)
{
	static const char name[] = "lock_wait_timeout";
	pthread_condattr_t monotonic;
	pthread_t thread;

	pthread_condattr_init(&monotonic);
	pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
	pthread_cond_init(&changed, &monotonic);
	return (lock_wait_timeout = find_variable(name, sizeof name - 1)) &&
		   pthread_create(&thread, NULL, follow_holders, NULL) == 0;
}

/* Whether it is an ALTER TABLE that reads no row, and that dumps or cut-overs run for each table.
 */
static bool
only_sets_counter_or_keys(Lexer lexer)
{
	if (!accept_keyword(&lexer, "alter") || !accept_keyword(&lexer, "table"))
		return false;
	do
		next_token(&lexer);
	while (accept_symbol(&lexer, '.'));
	if (!accept_keyword(&lexer, "auto_increment disable enable"))
		return false;
	accept_symbol(&lexer, '=');
	next_token(&lexer);
	return next_token(&lexer).kind == TOKEN_END;
}

bool
hold_purge(Session *session, const QueryEvent *event)
{
	if (holder || !is_command(event->command, "alter_table create_index drop_index optimize") ||
		only_sets_counter_or_keys(open_lexer(session, event->query)))
		return true;

	const int state = purge_state();

	if (state != PURGE_RUNNING && state != PURGE_STOPPED) /* as while a start upgrades `sys` */
		return true;

	unsigned long left_s =
		MIN(*(unsigned long *) session_value(lock_wait_timeout, session), MAX_WAIT_S);
	struct timespec next_check;

	clock_gettime(CLOCK_MONOTONIC, &next_check);
	holder = session;
	pthread_mutex_lock(&lock);
	holders++;
	pthread_cond_broadcast(&changed);
	for (; !is_stopped && left_s > 0 && !thd_killed(session); left_s--)
	{
		next_check.tv_sec++;
		while (!is_stopped && pthread_cond_timedwait(&changed, &lock, &next_check) == 0)
			continue;
	}

	const bool may_run = is_stopped;

	pthread_mutex_unlock(&lock);
	if (may_run)
		return true;
	release_purge(session);
	raise_error(ER_LOCK_WAIT_TIMEOUT,
				"InnoDB's purge has not stopped for this statement; it may be waiting for a "
				"table's metadata lock. End long transactions, and repeat the statement",
				0);
	return false;
}

void
release_purge(Session *session)
{
	if (holder != session)
		return;
	holder = NULL;
	pthread_mutex_lock(&lock);
	holders--;
	pthread_cond_broadcast(&changed);
	pthread_mutex_unlock(&lock);
}
