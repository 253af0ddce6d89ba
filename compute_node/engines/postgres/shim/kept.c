/*
 * What it takes for relation files to serve the instance's next life, however this one ends.
 * compute_node/engines/postgres/cache_reuse/__init__.py has the argument.
 */
#include <string.h>

#include "shim.h"

/* In a file that all processes map. compute_node/engines/postgres/cache_reuse/record.py reads it once they are gone. */
static struct {
	uint64_t unfinished;		/* writes that began, and did not end well */
	uint64_t reach;				/* nothing in the files rests on log past this LSN */
} *writes;

void
map_writes(const char *socket_path)
{
	writes = map_beside(socket_path, "writes", sizeof *writes);
}

void
files_reach(uint64_t lsn)
{
	uint64_t known = writes ? __atomic_load_n(&writes->reach, __ATOMIC_SEQ_CST) : lsn;

	while (known < lsn
		   && !__atomic_compare_exchange_n(&writes->reach, &known, lsn, true, __ATOMIC_SEQ_CST,
										   __ATOMIC_SEQ_CST))
		continue;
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

enum {							/* storage/bufpage.h, storage/itemid.h, access/nbtree.h */
	LOWER_AT = 12, SPECIAL_AT = 16, ITEMS_AT = 24, BTREE_SPECIAL = 8176,
	LP_NORMAL = 1, LP_DEAD = 3, BTP_LEAF = 1, BTP_DELETED = 4, MAX_BT_CYCLE_ID = 0xFF7F
};

/*
 * A writer marks index tuples as dead without logging it. The next writer does not know, and may put
 * a living row into such a posting list. Redo would do the same here, under the mark: after a
 * promotion the row would not be found. Stock PostgreSQL loses the marks with a full-page image.
 */
void
revive_index_tuples(void *page)
{
	char *const bytes = page;
	struct { uint32_t previous, next, level; uint16_t flags, cycle; } special;
	struct { unsigned offset:15, state:2, length:15; } item;
	uint16_t lower, special_at;

	memcpy(&lower, bytes + LOWER_AT, sizeof lower);
	memcpy(&special_at, bytes + SPECIAL_AT, sizeof special_at);
	memcpy(&special, bytes + BTREE_SPECIAL, sizeof special);
	if (special_at != BTREE_SPECIAL || lower > BTREE_SPECIAL || special.cycle > MAX_BT_CYCLE_ID
		|| special.level != 0 || (special.flags & (BTP_LEAF | BTP_DELETED)) != BTP_LEAF)
		return;
	for (size_t at = ITEMS_AT; at + sizeof item <= lower; at += sizeof item) {
		memcpy(&item, bytes + at, sizeof item);
		if (item.state == LP_DEAD && item.length) {
			item.state = LP_NORMAL;
			memcpy(bytes + at, &item, sizeof item);
		}
	}
}
