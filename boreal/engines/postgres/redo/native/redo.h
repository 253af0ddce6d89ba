/*
 * Declarations shared by the C redo. The formats are PostgreSQL's: log.h has that of records, and
 * the sections below name the offsets of pages and tuples. A page is a header, line pointers up to
 * pd_lower, free space up to pd_upper, items up to pd_special, and the special area.
 *
 * Invariants of every file in this directory:
 * - No record or page, however damaged, causes an access outside of them. It gives MISMATCH.
 * - A page that was changed has valid bounds: pd_lower, pd_upper and pd_special ascend within it.
 *
 * These records have no redo in Python, so PostgreSQL is the reference. test_oracle.py compares the
 * pages with its own, and test_native_redo.py damages records under AddressSanitizer.
 */
#ifndef BOREAL_REDO_H
#define BOREAL_REDO_H

#include "log.h"

/* A record, as far as one of its blocks is concerned. */
struct change
{
	const uint8_t *main, *data; /* the record's data, and the block's */
	size_t main_bytes, data_bytes;
	uint32_t xid;
	int64_t blocks[2];		 /* the page numbers of its blocks 0 and 1; -1: it has none */
	uint8_t rmgr, info, id;	 /* id: of the block */
	bool prunes_and_freezes; /* see majors.py */
	char why[112];			 /* what does not fit */
};

enum outcome {
	MISMATCH, /* see `why`; the page is invalid now */
	CHANGED,
	UNCHANGED,	 /* it keeps its LSN */
	UNSUPPORTED, /* no such record is redone here */
};

/* MISFIT, with a reason as printf makes it. */
enum outcome mismatch(struct change *change, const char *why, ...)
	__attribute__((format(printf, 2, 3)));

/* --- pages (storage/bufpage.h) --------------------------------------------------------------- */

enum {
	LSN_HIGH_AT = 0,
	LSN_LOW_AT = 4,
	FLAGS_AT = 10,
	LOWER_AT = 12,
	UPPER_AT = 14,
	SPECIAL_AT = 16,
	VERSION_AT = 18,
	PRUNE_XID_AT = 20,
	PAGE_HEADER = 24,
	POINTER = 4,
	PAGE_VERSION = PAGE_BYTES | 4,
	HAS_FREE_LINES = 0x0001,
	PAGE_ALL_VISIBLE = 0x0004,
	MAX_HEAP_TUPLES = 291,
};
enum { LP_UNUSED, LP_NORMAL, LP_REDIRECT, LP_DEAD };

_Static_assert(PRUNE_XID_AT + sizeof(uint32_t) == PAGE_HEADER, "pd_prune_xid ends a page's header");

static inline void
put16(uint8_t *at, uint16_t value)
{
	memcpy(at, &value, sizeof value);
}

static inline void
put32(uint8_t *at, uint32_t value)
{
	memcpy(at, &value, sizeof value);
}

/* MAXALIGN */
static inline size_t
aligned(size_t length)
{
	return (length + 7) & ~(size_t) 7;
}

/* A line pointer (ItemIdData), and its parts. */
static inline uint32_t
pointer_to(uint32_t offset, uint32_t flags, uint32_t length)
{
	return offset | flags << 15 | length << 17;
}

static inline uint32_t
offset_of(uint32_t pointer)
{
	return pointer & 0x7FFF;
}

static inline uint32_t
flags_of(uint32_t pointer)
{
	return pointer >> 15 & 3;
}

static inline uint32_t
length_of(uint32_t pointer)
{
	return pointer >> 17;
}

/* Whether the page was never initialized (PageIsNew). */
static inline bool
is_new(const uint8_t *page)
{
	return u16(page + UPPER_AT) == 0;
}

/* Whether pd_lower, pd_upper and pd_special are valid. Check this before using them. */
bool has_valid_bounds(const uint8_t *page);

/* Make it an empty page without a special area (PageInit). */
void init_page(uint8_t *page);

/* The number of line pointers (PageGetMaxOffsetNumber). */
static inline uint32_t
item_count(const uint8_t *page)
{
	return (u16(page + LOWER_AT) - PAGE_HEADER) / POINTER;
}

/* Where the line pointer of that number is, or would be. */
static inline uint8_t *
pointer_at(uint8_t *page, uint32_t number)
{
	return page + PAGE_HEADER + (number - 1) * POINTER;
}

/*
 * Room for an item of so many bytes at `number`, which must be the next one, or with `overwrite` an
 * unused one; else those from `number` on move up (PageAddItemExtended). NULL: see `change->why`.
 */
uint8_t *add_item(struct change *change, uint8_t *page, uint32_t number, size_t length,
				  bool overwrite);

/* Change a line pointer that must be there. */
bool set_item(struct change *change, uint8_t *page, uint32_t number, uint32_t pointer);

/* Close all gaps and drop unused line pointers at the end (PageRepairFragmentation). */
enum outcome repair_fragmentation(struct change *change, uint8_t *page);

/* Drop unused line pointers at the end, but keep one (PageTruncateLinePointerArray). */
void truncate_line_pointers(uint8_t *page);

/* --- heap tuples (access/htup_details.h) ----------------------------------------------------- */

enum {
	XMIN_AT = 0,
	XMAX_AT = 4,
	COMMAND_AT = 8,
	CTID_AT = 12,
	CTID_BLOCK_LOW_AT = 14,
	CTID_NUMBER_AT = 16,
	INFOMASK2_AT = 18,
	INFOMASK_AT = 20,
	HOFF_AT = 22,
	MIN_TUPLE = 23,
	LOGGED_HEADER = 5, /* xl_heap_header: t_infomask2, t_infomask, t_hoff, as they end the header */
};

_Static_assert(INFOMASK2_AT + LOGGED_HEADER == MIN_TUPLE, "xl_heap_header ends a tuple's header");

/* The tuple of that number, and its length; NULL: that item is none. */
uint8_t *find_tuple(struct change *change, uint8_t *page, uint32_t number, size_t *length);

/* ... whose number is in the record's main data, at `at`; that must have so many bytes. */
uint8_t *named_tuple(struct change *change, uint8_t *page, size_t at, size_t main_bytes,
					 size_t *length);

struct piece
{
	const uint8_t *data;
	size_t length;
};

/* Add a tuple whose t_ctid points to itself. `pieces` hold it from t_infomask2 on. */
bool add_tuple(struct change *change, uint8_t *page, uint32_t number, uint32_t xmax,
			   const struct piece *pieces, size_t count);

/* Set xmax and the infomask bits given by `infobits` (fix_infomask_from_infobits). */
void set_xmax(uint8_t *tuple, uint32_t xmax, uint8_t infobits);

void set_ctid(uint8_t *tuple, uint32_t block, uint16_t number);

/* Lower pd_prune_xid to `xid` (PageSetPrunable). */
void set_prunable(uint8_t *page, uint32_t xid);

/* --- pages of the visibility map (access/heap/visibilitymap.c) ------------------------------- */

enum { HEAPBLOCKS_PER_PAGE = (PAGE_BYTES - PAGE_HEADER) * 4 };

/* The byte that has the bits of a heap block, and where in it they begin. */
static inline uint8_t *
map_byte(uint8_t *page, uint32_t heap_block, int *shift)
{
	heap_block %= HEAPBLOCKS_PER_PAGE;
	*shift = heap_block % 4 * 2;
	return page + PAGE_HEADER + heap_block / 4;
}

/* --- records --------------------------------------------------------------------------------- */

enum { MAX_BLOCKS = 8 };

struct block
{
	uint8_t id, flags, image_info;
	const uint8_t *key; /* its relation, tablespace and database first; its page is `number` */
	uint32_t number;
	const uint8_t *data, *image;
	uint16_t data_bytes, image_bytes, hole_at;
};

struct parts
{
	struct block block[MAX_BLOCKS];
	size_t blocks;
	const uint8_t *main;
	size_t main_bytes;
};

/* Decode a complete record; false if it is malformed or has more than MAX_BLOCKS blocks. */
bool decode_record(const uint8_t *record, struct parts *parts);

/* NULL: it has none of that id. */
const struct block *block_of_id(const struct parts *parts, uint8_t id);

/* --- the resource managers ------------------------------------------------------------------- */

/*
 * Apply the record to the page, except for its LSN. The page has valid bounds, unless it is new and
 * the record allows that.
 */
enum outcome redo_heap(uint8_t *page, struct change *change);
enum outcome redo_heap2(uint8_t *page, struct change *change);
enum outcome insert_gin_entry(uint8_t *page, struct change *change);
enum outcome insert_into_btree(uint8_t *page, struct change *change);

/* Whether a BTREE record puts a tuple on the page of this block, and does nothing else to it. */
bool is_btree_insertion(const struct change *change);

enum { RMGR_GIN = 13 };
bool is_gin_entry_insertion(const struct change *change);

#endif
