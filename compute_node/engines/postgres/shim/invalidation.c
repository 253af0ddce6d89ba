#include "invalidation.h"

#include "pg_symbols.h"

struct invalidations *invalidations;

void
invalidation_init(void)
{
	invalidations = map_shared_file("losses", sizeof *invalidations, true);
}

uint64_t
eviction_count(void)
{
	return __atomic_load_n(&invalidations->evictions, __ATOMIC_SEQ_CST);
}

/* Both counters only grow, so their sum changes whenever one does. */
uint64_t
invalidation_count(void)
{
	if (!invalidations)
		return 0;
	return eviction_count() + __atomic_load_n(&invalidations->truncations, __ATOMIC_SEQ_CST);
}

bool
take_read_snapshot(struct read_snapshot *snapshot)
{
	if (!*pg.UsedShmemSegAddr)
		return false;
	snapshot->in_recovery = pg.RecoveryInProgress();
	snapshot->invalidations = invalidation_count();
	snapshot->lsn = snapshot->in_recovery ? pg.GetXLogReplayRecPtr(NULL) : pg.GetXLogInsertRecPtr();
	return true;
}
