/*
 * Has a reader's sessions read from their snapshots, without row locks.
 *
 * InnoDB locks the rows that are read by any statement but a plain SELECT, such as CREATE TEMPORARY
 * TABLE ... SELECT or SET @a = (SELECT ...). On a reader such a lock cannot stop the writer. It
 * only stops the applier, and with it the replication of all tables.
 *
 * The server reads its grant tables without locks by the same request. It must come between the
 * handler's store_lock and external_lock, and lasts until the statement ends.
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

bool
init_snapshot_reads(void)
{
	if (!options.reader ||
		(replace_method(innobase_methods, (Method) innobase_external_lock, (Method) lock_table) &&
		 replace_method(innopart_methods, (Method) innopart_external_lock,
						(Method) lock_partitioned_table)))
		return true;
	fprintf(stderr, "Boreal's plugin cannot turn off a reader's row locks in this build of MySQL. "
					"Use the bundled MySQL\n");
	return false;
}
