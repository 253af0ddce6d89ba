/*
 * What the agent does about replication that no SQL can: LOAD this library in a session of its own.
 * PostgreSQL then calls _PG_init here, in the library that was preloaded.
 *
 * A standby that is about to write gets the slots of the writer before it. PostgreSQL reads its slots'
 * files when it starts; the function that does so is called once more, in a directory that holds nothing
 * but those to be added (compute_node/engines/postgres/bundles/slot_loading.py). It takes no lock against others that make slots,
 * for at a start there are none: that is our part. The files were looked through before, since
 * PostgreSQL panics over a damaged one.
 *
 * With `boreal.oldest_segment` set, slots that need older log are invalidated, as PostgreSQL itself does
 * by max_slot_wal_keep_size. That setting would take the log from the slot that storage reads, too, when
 * a large load runs ahead of it.
 *
 * With `boreal.stop_senders` set, walsenders do as when PostgreSQL shuts down: who takes changes gets all
 * there are, and confirms them, before the connection ends. The log's way to storage stays open.
 */
#include <stdlib.h>
#include <string.h>

#include "shim.h"

enum { LOCK_BYTES = 128, SLOT_ALLOCATION_LOCK = 36, EXCLUSIVE = 0 };	/* storage/lwlock*.h */
enum { WAL_REMOVED = 1 };	/* ReplicationSlotInvalidationCause (replication/slot.h) */

/* What tells PostgreSQL that a library is made for it (Pg_magic_struct, fmgr.h). */
struct magic {
	int length, version, max_arguments, max_index_keys, name_bytes, float8_by_value;
	char abi[32];
};

EXPORT const struct magic *
Pg_magic_func(void)
{
	static const struct magic magic = {sizeof magic, 1600, 100, 32, 64, 1, "PostgreSQL"};

	return &magic;
}

/* Whether it worked the agent looks up: an error in here ends the session, and nothing more. */
static void
load_slots(void)
{
	char (**locks)[LOCK_BYTES] = dlsym(RTLD_DEFAULT, "MainLWLockArray");
	bool (*acquire)(void *, int) = (bool (*)(void *, int)) dlsym(RTLD_DEFAULT, "LWLockAcquire");
	void (*release)(void *) = (void (*)(void *)) dlsym(RTLD_DEFAULT, "LWLockRelease");
	void (*load)(void) = (void (*)(void)) dlsym(RTLD_DEFAULT, "StartupReplicationSlots");

	if (!locks || !acquire || !release || !load || chdir("boreal/slots") != 0)
		return;
	acquire((*locks)[SLOT_ALLOCATION_LOCK], EXCLUSIVE);
	load();
	release((*locks)[SLOT_ALLOCATION_LOCK]);
	if (chdir("../..") != 0)
		die("the data directory is gone");
}

EXPORT void _PG_init(void);

EXPORT void
_PG_init(void)
{
	const char *(*option)(const char *, bool, bool) =
		(const char *(*)(const char *, bool, bool)) dlsym(RTLD_DEFAULT, "GetConfigOption");
	bool (*invalidate)(int, uint64_t, uint32_t, uint32_t) =
		(bool (*)(int, uint64_t, uint32_t, uint32_t))
		dlsym(RTLD_DEFAULT, "InvalidateObsoleteReplicationSlots");
	void (*stop_senders)(void) = (void (*)(void)) dlsym(RTLD_DEFAULT, "WalSndInitStopping");
	const char *oldest;

	if (!option || !invalidate || !stop_senders)
		return;
	oldest = option("boreal.oldest_segment", true, false);
	if (oldest)
		invalidate(WAL_REMOVED, strtoull(oldest, NULL, 10), 0, 0);
	else if (option("boreal.stop_senders", true, false))
		stop_senders();
	else
		load_slots();
}
