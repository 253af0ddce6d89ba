/*
 * Has a reader's sessions read from their snapshots, without row locks.
 *
 * InnoDB locks the rows that are read by any statement but a plain SELECT, such as CREATE TEMPORARY
 * TABLE ... SELECT or SET @a = (SELECT ...). On a reader such a lock cannot stop the writer. It
 * only stops the applier, and with it the replication of all tables.
 *
 * The server reads its grant tables without locks by the same request. It must come between the
 * handler's store_lock and external_lock, and lasts until the statement ends.
 *
 * READ UNCOMMITTED has no snapshot, and would show a part of a transaction that is being applied.
 * Such a transaction therefore runs as READ COMMITTED. InnoDB takes the level from the session in
 * store_lock, so changing it there covers every way to choose it, and every kind of read.
 *
 * As on Aurora, every level runs as REPEATABLE READ, except READ COMMITTED in a session that has
 * aurora_read_replica_read_committed on. With boreal.like_aurora off, that is only logged.
 */
#include "plugin.h"

#include <fcntl.h>
#include <stdio.h>

static void
skip_row_locks(void *handler, Session *session, int lock_type)
{
	if (lock_type == F_RDLCK && !is_replication_applier(session))
		innobase_extra(handler, HA_EXTRA_NO_READ_LOCKING);
}

static int
lock_table(void *handler, Session *session, int lock_type)
{
	skip_row_locks(handler, session, lock_type);
	return innobase_external_lock(handler, session, lock_type);
}

static int
lock_partitioned_table(void *handler, Session *session, int lock_type)
{
	skip_row_locks(handler, session, lock_type);
	return innopart_external_lock(handler, session, lock_type);
}

static bool
allows_read_committed(Session *session)
{
	const SessionFlag *flag = &read_replica_read_committed_variable;

	return *flag->value(session, flag->offset);
}

/* Whether Aurora's reader would run a transaction of that level as REPEATABLE READ instead. */
static bool
is_ignored_by_aurora(Session *session, int level)
{
	return !(level == ISO_READ_COMMITTED && allows_read_committed(session)) &&
		   !thd_tx_is_dd_trx(session) && is_client(session);
}

static void
log_ignored_level(void)
{
	static bool was_logged;

	if (!__atomic_exchange_n(&was_logged, true, __ATOMIC_RELAXED))
		fprintf(stderr,
				"Aurora would ignore this isolation level: its readers use REPEATABLE READ, "
				"or READ COMMITTED with aurora_read_replica_read_committed\n");
}

/* The server's own threads keep the level: their DDL reads its uncommitted dictionary rows by it.
 */
static void
choose_isolation(Session *session)
{
	const int level = thd_tx_isolation(session);

	if (level == ISO_REPEATABLE_READ || session_transport(session) == NO_TRANSPORT)
		return;
	if (is_ignored_by_aurora(session, level))
	{
		if (options.like_aurora)
		{
			set_tx_isolation(session, ISO_REPEATABLE_READ, true);
			return;
		}
		log_ignored_level();
	}
	if (level == ISO_READ_UNCOMMITTED)
		set_tx_isolation(session, ISO_READ_COMMITTED, true);
}

/* WITH CONSISTENT SNAPSHOT needs REPEATABLE READ before any table is locked. */
void
choose_isolation_at_begin(Session *session, const QueryEvent *event)
{
	if (options.reader && options.like_aurora && is_command(event->command, "begin"))
		choose_isolation(session);
}

static void *
store_table_lock(void *handler, Session *session, void *locks, int lock_type)
{
	choose_isolation(session);
	return innobase_store_lock(handler, session, locks, lock_type);
}

static void *
store_partitioned_table_lock(void *handler, Session *session, void *locks, int lock_type)
{
	choose_isolation(session);
	return innopart_store_lock(handler, session, locks, lock_type);
}

bool
init_snapshot_reads(void)
{
	if (!options.reader ||
		(replace_method(innobase_methods, (Method) innobase_external_lock, (Method) lock_table) &&
		 replace_method(innopart_methods, (Method) innopart_external_lock,
						(Method) lock_partitioned_table) &&
		 replace_method(innobase_methods, (Method) innobase_store_lock,
						(Method) store_table_lock) &&
		 replace_method(innopart_methods, (Method) innopart_store_lock,
						(Method) store_partitioned_table_lock)))
		return true;
	fprintf(stderr, "Boreal's plugin cannot make a reader read from snapshots in this build of "
					"MySQL. Use the bundled MySQL\n");
	return false;
}
