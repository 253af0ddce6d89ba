/*
 * Replication slot operations that SQL lacks. The agent runs LOAD of this (preloaded) library in
 * its own session, and PostgreSQL calls _PG_init.
 *
 * By default it loads the previous writer's slots into a standby that is about to be promoted. It
 * calls StartupReplicationSlots again, in a directory that holds only those slots
 * (bundles/slot_restore.py). That function takes no lock against slot creation, so we do. The agent
 * has validated the files, because PostgreSQL panics on a damaged one.
 *
 * With `boreal.oldest_segment` set, it invalidates slots that need older WAL.
 * max_slot_wal_keep_size would also invalidate the slot that ships WAL to storage, when a bulk load
 * runs ahead of it.
 *
 * With `boreal.stop_senders` set, walsenders behave as in a shutdown: subscribers receive and
 * confirm all changes before they are disconnected. WAL shipping to storage continues.
 */
#include "common.h"

#include "pg_abi.h"

/* The agent checks the result. An error here only ends the session. */
static void
load_slots(void)
{
	char **locks = dlsym(RTLD_DEFAULT, "MainLWLockArray");
	bool (*acquire)(void *, int) = (bool (*)(void *, int)) dlsym(RTLD_DEFAULT, "LWLockAcquire");
	void (*release)(void *) = (void (*)(void *)) dlsym(RTLD_DEFAULT, "LWLockRelease");
	void (*load)(void) = (void (*)(void)) dlsym(RTLD_DEFAULT, "StartupReplicationSlots");

	if (!locks || !acquire || !release || !load || chdir("boreal/slots") != 0)
		return;
	acquire(*locks + pg_abi.slot_lock_offset, pg_abi.exclusive);
	load();
	release(*locks + pg_abi.slot_lock_offset);
	if (chdir("../..") != 0)
		die("the data directory is gone");
}

EXPORT void _PG_init(void);

EXPORT void
_PG_init(void)
{
	const char *(*option)(const char *, bool, bool) =
		(const char *(*)(const char *, bool, bool) ) dlsym(RTLD_DEFAULT, "GetConfigOption");
	bool (*invalidate)(int, uint64_t, uint32_t, uint32_t) =
		(bool (*)(int, uint64_t, uint32_t, uint32_t)) dlsym(RTLD_DEFAULT,
															"InvalidateObsoleteReplicationSlots");
	void (*stop_senders)(void) = (void (*)(void)) dlsym(RTLD_DEFAULT, "WalSndInitStopping");
	const char *oldest;

	if (!option || !invalidate || !stop_senders)
		return;
	oldest = option("boreal.oldest_segment", true, false);
	if (oldest)
		invalidate(pg_abi.wal_removed, strtoull(oldest, NULL, 10), 0, 0);
	else if (option("boreal.stop_senders", true, false))
		stop_senders();
	else
		load_slots();
}
