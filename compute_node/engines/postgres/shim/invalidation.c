#include "invalidation.h"

#include <sys/mman.h>

#include "last_written.h"
#include "pg_symbols.h"

struct invalidations *invalidations;
EXPORT struct last_written *boreal_last_written;

void
invalidation_init(void)
{
	invalidations = map_shared_file("losses", sizeof *invalidations, true);
	boreal_last_written = mmap(NULL, sizeof *boreal_last_written, PROT_READ | PROT_WRITE,
							   MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	if (boreal_last_written == MAP_FAILED)
		die("cannot allocate the table of last-written LSNs");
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

uint64_t
last_written_lsn(const struct page_tag *tag)
{
	const uint32_t slot = last_written_slot(tag->database, tag->relation, tag->fork, tag->block);

	return __atomic_load_n(&boreal_last_written->slots[slot], __ATOMIC_ACQUIRE);
}

void
note_file_write(const struct page_tag *tag)
{
	const uint32_t slot = write_counter_slot(tag->database, tag->relation, tag->block);

	__atomic_fetch_add(&boreal_last_written->file_writes[slot], 1, __ATOMIC_SEQ_CST);
}

/* A skipped record is published before PostgreSQL counts it as replayed. */
static uint64_t
standby_lsn(void)
{
	const uint64_t replayed = pg.GetXLogReplayRecPtr(NULL);
	const uint64_t skipped = __atomic_load_n(&boreal_last_written->skipped_end, __ATOMIC_ACQUIRE);

	return skipped > replayed ? skipped : replayed;
}

bool
take_read_snapshot(struct read_snapshot *snapshot)
{
	if (!*pg.UsedShmemSegAddr)
		return false;
	snapshot->in_recovery = pg.RecoveryInProgress();
	snapshot->invalidations = invalidation_count();
	snapshot->lsn = snapshot->in_recovery ? standby_lsn() : pg.GetXLogInsertRecPtr();
	return true;
}
