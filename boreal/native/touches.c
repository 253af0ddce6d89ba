/*
 * Which pages plain records change, read out of a run of log. (boreal/wal/touches.py says which
 * records are plain, and hands the others to somebody who takes them apart.)
 *
 * Here is only what touches every byte. Whatever looks odd ends the run before it: the caller's own
 * reader then says what is wrong, or that nothing is. So nothing here reports an error. No bytes,
 * however damaged, make it read or write past what it was given.
 */
#include "log.h"

enum { NEXT_BLOCK_HEADER = 4 + 4 };	/* of a block of the same relation as the one before */
enum { MAP_FORK = 2 };				/* common/relpath.h */

/* What to do with a record; as in boreal/wal/touches.py. */
enum { PARSE, PASS, BLOCKS, ENDS };

/* As in boreal/native/scanner.py. */
enum { MOST_PAGES = 4096, MOST_ENTRIES = 2 * MOST_PAGES, MOST_CLEARS = MOST_PAGES };
enum { SLOTS = 2 * MOST_PAGES };

struct page {
	uint8_t key[KEY_BYTES];
	uint64_t end;				/* of the first record that changes it */
	uint32_t count, until;		/* its entries; where they end among all */
};

/* Bits of the heap page `key` are cleared. With none, `key` is a map's page that is changed. */
struct clear {
	uint8_t key[KEY_BYTES];
	uint64_t start;
	uint32_t bits, record_bytes;
};

struct scan {
	/* Where the run is: in and out. */
	uint64_t offset, at, previous;
	uint64_t position;			/* the end of the last record noted; 0: none was */
	uint32_t timeline, anew;	/* in */
	uint32_t pages, entries, clears, full;
	struct page page[MOST_PAGES];
	uint64_t entry[MOST_ENTRIES];	/* by page */
	struct clear clear[MOST_CLEARS];
	/* What follows is nobody else's. */
	uint64_t noted[MOST_ENTRIES];	/* in the log's order */
	uint16_t owner[MOST_ENTRIES];
	uint16_t slot[SLOTS];			/* a page's number + 1, found by its key; 0: free */
	uint8_t crossing[LONGEST_CROSSING];
};

/* As boreal/native/scanner.py reads it. */
_Static_assert(offsetof(struct scan, page) == 56 && sizeof(struct page) == 32
			   && sizeof(struct clear) == 32, "the layout of a scan");
EXPORT const size_t boreal_scan_bytes = sizeof(struct scan);

/* (DecodeXLogRecord, xlogreader.c.) */
static inline bool
contradicts_itself(const uint8_t *block)
{
	return !(block[1] & HAS_DATA) != !u16(block + 2);
}

static void
note(struct scan *scan, const uint8_t *key, uint64_t entry, uint64_t end)
{
	uint64_t hash = (u64(key) ^ u64(key + 8) * 0x9E3779B97F4A7C15u) * 0xC2B2AE3D27D4EB4Fu;
	uint32_t slot = (uint32_t) (hash >> 40) % SLOTS;
	struct page *page;

	while (scan->slot[slot] && memcmp(scan->page[scan->slot[slot] - 1].key, key, KEY_BYTES))
		slot = (slot + 1) % SLOTS;
	if (!scan->slot[slot]) {
		page = &scan->page[scan->pages++];
		memcpy(page->key, key, KEY_BYTES);
		page->end = end;
		page->count = 0;
		scan->slot[slot] = (uint16_t) scan->pages;
	}
	page = &scan->page[scan->slot[slot] - 1];
	page->count++;
	scan->owner[scan->entries] = scan->slot[slot] - 1;
	scan->noted[scan->entries++] = entry;
}

static void
note_cleared(struct scan *scan, const uint8_t *key, uint64_t start, uint64_t end, uint8_t bits)
{
	struct clear *clear = &scan->clear[scan->clears++];

	memcpy(clear->key, key, KEY_BYTES);
	clear->start = start;
	clear->bits = bits;
	clear->record_bytes = (uint32_t) (end - start);
}

/* Note a whole record that is not to be passed; false if it is not plain. */
static bool
note_record(struct scan *scan, const uint8_t *record, uint64_t start, uint64_t end)
{
	uint32_t length = u32(record);
	const uint8_t *at = record + RECORD_HEADER, *key = at + 4;
	uint8_t other[KEY_BYTES];
	uint32_t data_bytes, main_bytes;
	uint64_t mark = 0;
	bool has_other = false, sets_map;
	struct cleared cleared;

	if (length < RECORD_HEADER + BLOCK_HEADER + 2 || at[0] > MAX_BLOCK_ID || contradicts_itself(at))
		return false;
	sets_map = record[17] == RMGR_HEAP2 && record[16] == HEAP2_VISIBLE && at[1] == MAP_FORK;
	if (!sets_map && at[1] & ~HAS_DATA) {
		if ((at[1] & ~HAS_DATA) != WILL_INIT)
			return false;
		mark = scan->anew;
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
	if (sets_map)
		note_cleared(scan, key, start, end, 0);
	else
		note(scan, key, start | mark, end);
	if (has_other)
		note(scan, other, start, end);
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

/* Bring the entries into the order of their pages. */
static void
group(struct scan *scan)
{
	uint32_t until = 0;

	for (uint32_t number = 0; number < scan->pages; number++) {
		scan->page[number].until = until;
		until += scan->page[number].count;
	}
	for (uint32_t number = 0; number < scan->entries; number++)
		scan->entry[scan->page[scan->owner[number]].until++] = scan->noted[number];
}

/* Go through `data` from `scan->offset` on, up to the first record that is not plain. */
EXPORT void
boreal_scan(const uint8_t *kinds, const uint8_t *data, size_t length, struct scan *scan)
{
	scan->pages = scan->entries = scan->clears = scan->full = 0;
	scan->position = 0;
	memset(scan->slot, 0, sizeof scan->slot);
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
		/* A record has at most two blocks here, and clears bits of both. */
		if (scan->pages + 2 > MOST_PAGES || scan->entries + 2 > MOST_ENTRIES
			|| scan->clears + 2 > MOST_CLEARS) {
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
	group(scan);
}
