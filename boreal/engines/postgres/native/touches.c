/*
 * Which pages plain records change, read out of a run of log. (boreal/engines/postgres/wal/block_refs.py says which
 * records are plain, and hands the others to somebody who takes them apart.)
 *
 * Here is only what touches every byte. Whatever looks odd ends the run before it: the caller's own
 * reader then says what is wrong, or that nothing is. So nothing here reports an error. No bytes,
 * however damaged, make it read or write past what it was given.
 */
#include "touches.h"

enum { NEXT_BLOCK_HEADER = 4 + 4 };	/* of a block of the same relation as the one before */
enum { MAIN_FORK = 0, MAP_FORK = 2 };	/* common/relpath.h */
enum { HEAP_BLOCKS_A_MAP_PAGE = (PAGE_BYTES - 24) * 4 };	/* access/heap/visibilitymap.c */
enum { TOUCHES_A_RECORD = 4 };		/* two blocks at most, and bits of both that are cleared */

/* What to do with a record; as in boreal/engines/postgres/wal/block_refs.py. */
enum { PARSE, PASS, BLOCKS, ENDS };

EXPORT const size_t boreal_scan_bytes = sizeof(struct scan);

/* (DecodeXLogRecord, xlogreader.c.) */
static inline bool
contradicts_itself(const uint8_t *block)
{
	return !(block[1] & HAS_DATA) != !u16(block + 2);
}

static inline struct name
name_of(const uint8_t *key, uint32_t fork)
{
	return (struct name) {u32(key), u32(key + 4), u32(key + 8), fork, u32(key + 12)};
}

static inline bool
same_fork(const struct name *one, const struct name *other)
{
	return one->relation == other->relation && one->fork == other->fork
		&& one->database == other->database && one->tablespace == other->tablespace;
}

static inline uint32_t
hash_of(const struct name *name, uint32_t block)
{
	const uint64_t mixed = ((uint64_t) name->relation << 32 | block) * 0x9E3779B97F4A7C15u;

	return (uint32_t) ((mixed ^ name->database << 2 ^ name->fork) * 0xC2B2AE3D27D4EB4Fu >> 40);
}

static inline void
touch(struct scan *scan, struct named page, uint64_t start, uint32_t cleared)
{
	uint32_t slot = hash_of(&page.name, page.name.block) % SLOTS;

	for (; scan->slot[slot]; slot = (slot + 1) % SLOTS) {
		const struct name *there = &scan->page[scan->slot[slot] - 1].name;

		if (there->block == page.name.block && same_fork(there, &page.name))
			break;
	}
	if (!scan->slot[slot]) {
		scan->page[scan->pages++] = page;
		scan->slot[slot] = (uint16_t) scan->pages;
	}
	scan->touch[scan->touches++] = (struct touch) {start | page.how, scan->slot[slot] - 1u, cleared};
}

/* Forks that share a slot are told of more often than they need be, and never less. */
static inline void
note(struct scan *scan, struct named page, uint64_t start)
{
	uint16_t *furthest = &scan->furthest[hash_of(&page.name, 0) % FORK_SLOTS];
	const struct name *before = *furthest ? &scan->reach[*furthest - 1].name : NULL;

	if (!before || before->block < page.name.block || !same_fork(before, &page.name)) {
		scan->reach[scan->reaches++] = page;
		*furthest = (uint16_t) scan->reaches;
	}
	touch(scan, page, start, 0);
}

/* That makes no map longer. */
static void
note_cleared(struct scan *scan, const uint8_t *heap_key, uint64_t start, uint64_t end, uint8_t bits)
{
	struct name map = name_of(heap_key, MAP_FORK);
	const uint32_t place = map.block % HEAP_BLOCKS_A_MAP_PAGE;

	map.block /= HEAP_BLOCKS_A_MAP_PAGE;
	touch(scan, (struct named) {map, CLEARS, end}, start, place << 2 | bits);
}

/* Note a whole record that is not to be passed; false if it is not plain. */
static bool
note_record(struct scan *scan, const uint8_t *record, uint64_t start, uint64_t end)
{
	uint32_t length = u32(record);
	const uint8_t *at = record + RECORD_HEADER, *key = at + 4;
	uint8_t other[KEY_BYTES];
	uint32_t data_bytes, main_bytes, how = CHANGES;
	bool has_other = false, sets_map;
	struct cleared cleared;

	if (length < RECORD_HEADER + BLOCK_HEADER + 2 || at[0] > MAX_BLOCK_ID || contradicts_itself(at))
		return false;
	sets_map = record[17] == RMGR_HEAP2 && record[16] == HEAP2_VISIBLE && at[1] == MAP_FORK;
	if (!sets_map && at[1] & ~HAS_DATA) {
		if ((at[1] & ~HAS_DATA) != WILL_INIT)
			return false;
		how = BUILDS;
	}
	data_bytes = u16(at + 2);
	at += BLOCK_HEADER;
	if (at[0] <= MAX_BLOCK_ID) {
		const uint8_t flags = at[1] & ~HAS_DATA;
		const int header_bytes = flags ? NEXT_BLOCK_HEADER : BLOCK_HEADER;

		if (record + length - at < header_bytes + 2 || (flags != SAME_RELATION && flags)
			|| contradicts_itself(at))
			return false;
		has_other = true;
		data_bytes += u16(at + 2);
		memcpy(other, flags ? key : at + 4, KEY_BYTES);
		if (flags)
			memcpy(other + 12, at + 4, 4);
		at += header_bytes;
	}
	if (at[0] != MAIN_DATA_SHORT)
		return false;
	main_bytes = at[1];
	if ((size_t) (at + 2 - record) + data_bytes + main_bytes != length)
		return false;
	if (!clears_visibility(record[17], record[16], record + length - main_bytes, main_bytes,
						   has_other, &cleared))
		return false;
	if (cleared.bits[1])
		note_cleared(scan, other, start, end, cleared.bits[1]);
	if (cleared.bits[0])
		note_cleared(scan, key, start, end, cleared.bits[0]);
	note(scan, (struct named) {name_of(key, sets_map ? MAP_FORK : MAIN_FORK), how, end}, start);
	if (has_other)
		note(scan, (struct named) {name_of(other, MAIN_FORK), CHANGES, end}, start);
	return true;
}

/* Whether a transaction's end, which says more than its time, names no relations (access/xact.h). */
static bool
ends_plainly(const uint8_t *record)
{
	enum { TIME_BYTES = 8, XINFO_BYTES = 4, HAS_RELATIONS = 1 << 2, MAIN_DATA_LONG = 254 };
	uint32_t length = u32(record), main_bytes;
	const uint8_t *at = record + RECORD_HEADER;

	if (length < RECORD_HEADER + 5 + TIME_BYTES + XINFO_BYTES)
		return false;
	if (at[0] == MAIN_DATA_SHORT) {
		main_bytes = at[1];
		at += 2;
	} else if (at[0] == MAIN_DATA_LONG) {
		main_bytes = u32(at + 1);
		at += 5;
	} else
		return false;
	return (size_t) (at - record) + main_bytes == length && !(u32(at + TIME_BYTES) & HAS_RELATIONS);
}

/* Go through `data` from `scan->offset` on, up to the first record that is not plain. */
EXPORT void
boreal_scan(const uint8_t *kinds, const uint8_t *data, size_t length, struct scan *scan)
{
	scan->pages = scan->reaches = scan->touches = scan->full = 0;
	scan->position = 0;
	memset(scan->slot, 0, sizeof scan->slot);
	memset(scan->furthest, 0, sizeof scan->furthest);
	while (scan->offset < length) {
		const uint8_t *here = data + scan->offset, *record;
		size_t available = length - scan->offset, occupied;
		uint64_t end;
		uint8_t kind;

		if (scan->at % PAGE_BYTES == 0) {
			if (available < LOG_PAGE_HEADER || !ordinary_page(here, scan->at, scan->timeline, 0))
				break;
			scan->offset += LOG_PAGE_HEADER;
			scan->at += LOG_PAGE_HEADER;
			continue;
		}
		if (scan->pages + TOUCHES_A_RECORD > MOST_PAGES
			|| scan->touches + TOUCHES_A_RECORD > MOST_TOUCHES) {
			scan->full = 1;
			break;
		}
		record = whole_record(here, available, scan->at, scan->timeline, scan->crossing, &occupied);
		if (!record || u64(record + 8) != scan->previous)
			break;
		kind = kinds[record[17] << 4 | record[16] >> 4];
		end = scan->at + occupied;
		if (kind == PARSE || !intact(record)
			|| (kind == BLOCKS && !note_record(scan, record, scan->at, end))
			|| (kind == ENDS && !ends_plainly(record)))
			break;
		scan->previous = scan->at;
		scan->offset += occupied;
		scan->at = scan->position = end;
	}
}
