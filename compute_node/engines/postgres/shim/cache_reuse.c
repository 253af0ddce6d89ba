#include "cache_reuse.h"

#include "pg_symbols.h"

/* Shared by all processes. cache_reuse/record.py reads it after they have exited. */
static struct
{
	uint64_t unfinished; /* writes that started and did not complete */
	uint64_t max_lsn;	 /* nothing in the files depends on WAL past this LSN */
} *writes;

void
cache_reuse_init(void)
{
	writes = map_shared_file("writes", sizeof *writes, true);
}

void
advance_max_lsn_to(uint64_t lsn)
{
	uint64_t known;

	if (!writes)
		return;
	known = __atomic_load_n(&writes->max_lsn, __ATOMIC_SEQ_CST);
	while (known < lsn && !__atomic_compare_exchange_n(&writes->max_lsn, &known, lsn, true,
													   __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
		continue;
}

void
advance_max_lsn(void)
{
	if (*pg.UsedShmemSegAddr)
		advance_max_lsn_to(pg.RecoveryInProgress() ? pg.GetCurrentReplayRecPtr(NULL)
												   : pg.GetXLogInsertRecPtr());
}

ssize_t
counted_write(int fd, const void *buffer, size_t length, off_t offset)
{
	ssize_t written;

	if (writes)
		__atomic_fetch_add(&writes->unfinished, 1, __ATOMIC_SEQ_CST);
	written = NEXT(pwrite)(fd, buffer, length, offset);
	if (writes && written == (ssize_t) length)
		__atomic_fetch_sub(&writes->unfinished, 1, __ATOMIC_SEQ_CST);
	return written;
}

enum { /* storage/bufpage.h, storage/itemid.h, access/nbtree.h */
	   PD_LOWER = 12,
	   PD_SPECIAL = 16,
	   PD_LINP = 24,
	   BTREE_SPECIAL = 8176,
	   LP_NORMAL = 1,
	   LP_DEAD = 3,
	   BTP_LEAF = 1,
	   BTP_DELETED = 4,
	   MAX_BT_CYCLE_ID = 0xFF7F
};

/*
 * A writer sets LP_DEAD without WAL. The next writer does not know of it, and may add a live row to
 * that posting list. Redo would do the same here, under the hint, and after a promotion the row
 * would not be found. Stock PostgreSQL loses the hints with the next full-page image.
 */
void
clear_dead_hints(void *page)
{
	char *const bytes = page;
	struct
	{
		uint32_t previous, next, level;
		uint16_t flags, cycle;
	} special;
	struct
	{
		unsigned offset : 15, state : 2, length : 15;
	} item;
	uint16_t lower, special_at;

	if (!*pg.UsedShmemSegAddr || !pg.RecoveryInProgress())
		return;
	memcpy(&lower, bytes + PD_LOWER, sizeof lower);
	memcpy(&special_at, bytes + PD_SPECIAL, sizeof special_at);
	memcpy(&special, bytes + BTREE_SPECIAL, sizeof special);
	if (special_at != BTREE_SPECIAL || lower > BTREE_SPECIAL || special.cycle > MAX_BT_CYCLE_ID ||
		special.level != 0 || (special.flags & (BTP_LEAF | BTP_DELETED)) != BTP_LEAF)
		return;
	for (size_t at = PD_LINP; at + sizeof item <= lower; at += sizeof item)
	{
		memcpy(&item, bytes + at, sizeof item);
		if (item.state == LP_DEAD && item.length)
		{
			item.state = LP_NORMAL;
			memcpy(bytes + at, &item, sizeof item);
		}
	}
}
