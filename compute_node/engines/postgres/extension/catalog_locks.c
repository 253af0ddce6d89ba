/*
 * A transaction that has locked a system catalog exclusively cannot be prepared.
 *
 * Members of pg_write_all_data and pg_maintain can take such a lock, as by LOCK pg_roles. In a
 * prepared transaction it would outlast restarts and failovers. Logins would wait for it, so nobody
 * could roll that transaction back.
 */
#include "extension.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "utils/lsyscache.h"

static bool
locks_out_readers_of_catalog(const LockInstanceData *lock)
{
	return lock->pid == MyProcPid && lock->locktag.locktag_type == LOCKTAG_RELATION &&
		   lock->locktag.locktag_field2 < FirstNormalObjectId &&
		   (lock->holdMask & LOCKBIT_ON(AccessExclusiveLock));
}

static void
catalog_locks_on_transaction(XactEvent event, void *unused)
{
	const LockData *held;

	(void) unused;
	if (event != XACT_EVENT_PRE_PREPARE || !(MyXactFlags & XACT_FLAGS_ACQUIREDACCESSEXCLUSIVELOCK))
		return;
	held = GetLockStatusData();
	for (const LockInstanceData *lock = held->locks; lock < held->locks + held->nelements; lock++)
		if (locks_out_readers_of_catalog(lock))
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot PREPARE a transaction that has locked the catalog \"%s\"",
							get_rel_name(lock->locktag.locktag_field2)),
					 errdetail("Logins would wait for the lock, also after a restart."),
					 errhint("Commit the transaction instead.")));
}

void
init_catalog_locks(void)
{
	RegisterXactCallback(catalog_locks_on_transaction, NULL);
}
