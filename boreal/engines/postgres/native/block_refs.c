/*
 * The WAL scanner: extracts the block references of plain records, in batches. wal/block_refs.py
 * defines which records are plain, and decodes the others.
 *
 * Anything unusual ends the batch, and the Python decoder reports the error if there is one. No
 * input, however damaged, causes an access outside the given buffers.
 *
 * log.h has the format of records. Invariants: a record is added whole or not at all, only after
 * its CRC and its link to the previous one were verified, and only if the batch has room for all
 * its references.
 *
 * test_block_refs.py and test_block_refs_at_random.py compare the scanner with Python's decoder.
 */
#include "block_refs.h"

enum { NEXT_BLOCK_HEADER = BLOCK_HEADER - LOCATOR_BYTES }; /* with SAME_RELATION */
enum { MAIN_FORK = 0, MAP_FORK = 2 };					   /* common/relpath.h */
enum { HEAPBLOCKS_PER_PAGE = (PAGE_BYTES - 24) * 4 };	   /* access/heap/visibilitymap.c */
enum { REFERENCES_PER_RECORD = 4 }; /* two blocks at most, and bits of both that are cleared */

/* What to do with a record; as in boreal/engines/postgres/wal/block_refs.py. */
enum { PARSE, PASS, BLOCKS, ENDS, IMAGE, CREATES };

#define NO_BLOCK UINT32_MAX /* boreal/engines/interface.py */

EXPORT const size_t boreal_scan_bytes = sizeof(struct scan);

/* (DecodeXLogRecord, xlogreader.c.) */
static inline bool
has_inconsistent_data_flag(const uint8_t *block)
{
	return !(block[BLOCK_FLAGS_AT] & HAS_DATA) != !u16(block + BLOCK_LENGTH_AT);
}

static inline struct page_id
page_id_of(const uint8_t *key, uint32_t fork)
{
	return (struct page_id){u32(key), u32(key + LOCATOR_DATABASE_AT),
							u32(key + LOCATOR_RELATION_AT), fork, u32(key + LOCATOR_BYTES)};
}

/* Clearing bits does not extend the visibility map. */
static void
add_cleared(struct scan *scan, const uint8_t *heap_key, uint64_t start, uint64_t end, uint8_t bits)
{
	struct page_id map = page_id_of(heap_key, MAP_FORK);
	const uint32_t place = map.block % HEAPBLOCKS_PER_PAGE;

	map.block /= HEAPBLOCKS_PER_PAGE;
	add_reference(scan, (struct scanned_page){map, KIND_MAP_CLEAR, end}, start, place << 2 | bits);
}

/* From 18.6, a heap record ends its block references with the map's pages whose bits it clears. */
static inline bool
is_cleared_map(const uint8_t *record, const uint8_t *at)
{
	return (record[XL_RMID_AT] == RMGR_HEAP || record[XL_RMID_AT] == RMGR_HEAP2) &&
		   record + u32(record) - at >= NEXT_BLOCK_HEADER + MAIN_SHORT_HEADER &&
		   at[0] <= MAX_BLOCK_ID && at[BLOCK_FLAGS_AT] == (SAME_RELATION | MAP_FORK) &&
		   !u16(at + BLOCK_LENGTH_AT);
}

/*
 * Whether no block header follows from `at` on, and the record's parts add up to its length.
 * `data_bytes` are those of its blocks. The main data ends the record.
 */
static inline bool
ends_headers(const uint8_t *record, const uint8_t *at, uint32_t data_bytes, uint32_t *main_bytes)
{
	int64_t left = (int64_t) u32(record) - data_bytes - (at - record);

	while (left >= TOPLEVEL_XID_HEADER && (at[0] == ORIGIN || at[0] == TOPLEVEL_XID))
	{
		const int part_bytes = at[0] == ORIGIN ? ORIGIN_HEADER : TOPLEVEL_XID_HEADER;

		at += part_bytes;
		left -= part_bytes;
	}
	if (left >= MAIN_SHORT_HEADER && at[0] == MAIN_DATA_SHORT)
		return (*main_bytes = at[1]) == left - MAIN_SHORT_HEADER;
	if (left >= MAIN_LONG_HEADER && at[0] == MAIN_DATA_LONG)
		return (*main_bytes = u32(at + 1)) == left - MAIN_LONG_HEADER;
	*main_bytes = 0;
	return left == 0;
}

/* The main data of a well-formed record without blocks; NULL if it is under `min_bytes`. */
static const uint8_t *
blockless_data(const uint8_t *record, uint32_t min_bytes)
{
	uint32_t main_bytes;

	if (!ends_headers(record, record + RECORD_HEADER, 0, &main_bytes) || main_bytes < min_bytes)
		return NULL;
	return record + u32(record) - main_bytes;
}

/* Add a complete record's block references; false if it is not plain. */
static bool
scan_record(struct scan *scan, const uint8_t *record, uint64_t start, uint64_t end)
{
	uint32_t length = u32(record);
	const uint8_t *at = record + RECORD_HEADER, *key = at + BLOCK_FIXED_BYTES;
	uint8_t other[KEY_BYTES];
	uint32_t data_bytes, main_bytes = 0, kind = KIND_CHANGE;
	bool has_other = false, sets_map;
	struct cleared cleared;

	if (length < RECORD_HEADER + BLOCK_HEADER + MAIN_SHORT_HEADER || at[0] > MAX_BLOCK_ID ||
		has_inconsistent_data_flag(at))
		return false;
	sets_map = record[XL_RMID_AT] == RMGR_HEAP2 && record[XL_INFO_AT] == HEAP2_VISIBLE &&
			   at[BLOCK_FLAGS_AT] == MAP_FORK;
	if (!sets_map && at[BLOCK_FLAGS_AT] & ~HAS_DATA)
	{
		if ((at[BLOCK_FLAGS_AT] & ~HAS_DATA) != WILL_INIT)
			return false;
		kind = KIND_BASE;
	}
	data_bytes = u16(at + BLOCK_LENGTH_AT);
	at += BLOCK_HEADER;
	/* The headers end where only data is left: a generic record has no main data. */
	if ((size_t) (at - record) + data_bytes < length && at[0] <= MAX_BLOCK_ID &&
		!is_cleared_map(record, at))
	{
		const uint8_t flags = at[BLOCK_FLAGS_AT] & ~HAS_DATA;
		const int header_bytes = flags ? NEXT_BLOCK_HEADER : BLOCK_HEADER;

		if (record + length - at < header_bytes + MAIN_SHORT_HEADER ||
			(flags != SAME_RELATION && flags) || has_inconsistent_data_flag(at))
			return false;
		has_other = true;
		data_bytes += u16(at + BLOCK_LENGTH_AT);
		memcpy(other, flags ? key : at + BLOCK_FIXED_BYTES, KEY_BYTES);
		if (flags)
			memcpy(other + LOCATOR_BYTES, at + BLOCK_FIXED_BYTES, sizeof(uint32_t));
		at += header_bytes;
	}
	while ((size_t) (at - record) + data_bytes < length && is_cleared_map(record, at))
		at += NEXT_BLOCK_HEADER;
	if (!ends_headers(record, at, data_bytes, &main_bytes))
		return false;
	if (!clears_visibility(record[XL_RMID_AT], record[XL_INFO_AT], record + length - main_bytes,
						   main_bytes, has_other, &cleared))
		return false;
	if (cleared.bits[1])
		add_cleared(scan, other, start, end, cleared.bits[1]);
	if (cleared.bits[0])
		add_cleared(scan, key, start, end, cleared.bits[0]);
	add_block(scan,
			  (struct scanned_page){page_id_of(key, sets_map ? MAP_FORK : MAIN_FORK), kind, end},
			  start);
	if (has_other)
		add_block(scan, (struct scanned_page){page_id_of(other, MAIN_FORK), KIND_CHANGE, end},
				  start);
	return true;
}

/* Add a record that is one uncompressed full-page image of a main fork; false if it is not. */
static bool
scan_image(struct scan *scan, const uint8_t *record, uint64_t start, uint64_t end)
{
	enum { HAS_HOLE = 0x01, APPLY = 0x02 };
	enum { HEADERS = RECORD_HEADER + BLOCK_HEADER + IMAGE_HEADER };
	const uint8_t *block = record + RECORD_HEADER, *image = block + BLOCK_FIXED_BYTES;
	uint16_t image_bytes, hole_at;

	if (u32(record) <= HEADERS || block[0] || block[BLOCK_FLAGS_AT] != (HAS_IMAGE | MAIN_FORK) ||
		u16(block + BLOCK_LENGTH_AT))
		return false;
	image_bytes = u16(image);
	hole_at = u16(image + IMAGE_HOLE_AT);
	if (u32(record) != (uint32_t) HEADERS + image_bytes ||
		!(image[IMAGE_INFO_AT] == APPLY
			  ? image_bytes == PAGE_BYTES && !hole_at
			  : image[IMAGE_INFO_AT] == (APPLY | HAS_HOLE) && image_bytes < PAGE_BYTES && hole_at &&
					hole_at <= image_bytes))
		return false;
	add_block(scan,
			  (struct scanned_page){page_id_of(image + IMAGE_HEADER, MAIN_FORK), KIND_BASE, end},
			  start);
	return true;
}

/* Whether a commit or abort record with xinfo lists no relations (access/xact.h). */
static bool
lists_no_relations(const uint8_t *record)
{
	enum { TIME_BYTES = 8, XINFO_BYTES = 4, HAS_RELATIONS = 1 << 2 };
	const uint8_t *data = blockless_data(record, TIME_BYTES + XINFO_BYTES);

	return data && !(u32(data + TIME_BYTES) & HAS_RELATIONS);
}

/* Add the creation of a main fork (xl_smgr_create); false if the record is anything else. */
static bool
scan_creation(struct scan *scan, const uint8_t *record, uint64_t end)
{
	enum { FORK_AT = LOCATOR_BYTES };
	const uint8_t *data = blockless_data(record, KEY_BYTES);
	struct scanned_page created = {.end = end};

	if (!data || u32(data + FORK_AT) != MAIN_FORK)
		return false;
	created.name = page_id_of(data, MAIN_FORK);
	created.name.block = NO_BLOCK;
	scan->extension[scan->extensions++] = created;
	return true;
}

/* Scan `data` from `scan->offset` up to the first record that is not plain. */
EXPORT void
boreal_scan(const uint8_t *kinds, const uint8_t *data, size_t length, struct scan *scan)
{
	begin_batch(scan);
	while (scan->offset < length)
	{
		const uint8_t *here = data + scan->offset, *record;
		size_t available = length - scan->offset, occupied;
		uint64_t end;
		uint8_t kind;

		if (scan->at % PAGE_BYTES == 0)
		{
			if (available < WAL_PAGE_HEADER || !ordinary_page(here, scan->at, scan->timeline, 0))
				break;
			scan->offset += WAL_PAGE_HEADER;
			scan->at += WAL_PAGE_HEADER;
			continue;
		}
		if (scan->pages + REFERENCES_PER_RECORD > MAX_PAGES ||
			scan->extensions + REFERENCES_PER_RECORD > MAX_REFERENCES ||
			scan->references + REFERENCES_PER_RECORD > MAX_REFERENCES)
		{
			scan->full = 1;
			break;
		}
		record = whole_record(here, available, scan->at, scan->timeline, scan->crossing, &occupied);
		if (!record || u64(record + XL_PREV_AT) != scan->previous)
			break;
		kind = kinds[record[XL_RMID_AT] << 4 | record[XL_INFO_AT] >> 4];
		end = scan->at + occupied;
		if (kind == PARSE || !intact(record) || (kind == PASS && !blockless_data(record, 0)) ||
			(kind == CREATES && !scan_creation(scan, record, end)) ||
			(kind == BLOCKS && !scan_record(scan, record, scan->at, end)) ||
			(kind == IMAGE && !scan_image(scan, record, scan->at, end)) ||
			(kind == ENDS && !lists_no_relations(record)))
			break;
		scan->previous = scan->at;
		scan->offset += occupied;
		scan->at = scan->position = end;
	}
}
