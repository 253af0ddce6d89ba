/*
 * WAL framing and CRC-32C. The format is PostgreSQL's (access/xlog_internal.h,
 * access/xlogrecord.h), and MySQL's volumes use it too. Integers are little-endian.
 *
 * The WAL is cut into segments of WAL_SEGMENT_BYTES, and those into pages of PAGE_BYTES. Each page
 * begins with a header, which is longer in a segment's first page. A record begins at a multiple of
 * 8, and may continue after the next page's header. Its parts are, in this order:
 *
 *   record header      RECORD_HEADER bytes; the CRC covers the rest, then the header up to CRC_AT
 *   block headers      each: id, flags and data length; an image header if HAS_IMAGE; the relation
 *                      unless SAME_RELATION; the block number
 *   other headers      ORIGIN and TOPLEVEL_XID, which redo ignores
 *   main data header   MAIN_DATA_SHORT or MAIN_DATA_LONG, and the length
 *   data               each block's image and data, then the main data
 */
#ifndef BOREAL_LOG_H
#define BOREAL_LOG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "invariant.h"

#define EXPORT __attribute__((visibility("default")))

enum {
	PAGE_BYTES = 8192,
	WAL_SEGMENT_BYTES = 16 * 1024 * 1024,
	XLOG_PAGE_MAGIC = 0xD113, /* PostgreSQL 16's, which MySQL's WAL has too */
	WAL_PAGE_HEADER = 24,
	RECORD_HEADER = 24,
	KEY_BYTES = 16, /* a page as records name it: tablespace, database, relation, block */
	BLOCK_HEADER = 4 + KEY_BYTES, /* one that names its relation */
	MAX_BLOCK_ID = 32,
	FORK_MASK = 0x0F,
	HAS_IMAGE = 0x10,
	HAS_DATA = 0x20,
	WILL_INIT = 0x40,
	SAME_RELATION = 0x80,
	TOPLEVEL_XID = 252,
	ORIGIN = 253,
	MAIN_DATA_LONG = 254,
	MAIN_DATA_SHORT = 255,
	/* Of records that cross pages; longer ones are left to Python. InnoDB's BLOBs need 90 KiB. */
	LONGEST_CROSSING = 16 * PAGE_BYTES,
};

/* Offsets in a page's header (XLogPageHeaderData), which begins with the magic. */
enum { XLP_INFO_AT = 2, XLP_TLI_AT = 4, XLP_PAGEADDR_AT = 8, XLP_REM_LEN_AT = 16 };

/* Offsets in a record's header (XLogRecord), which begins with the record's length. */
enum { XL_XID_AT = 4, XL_PREV_AT = 8, XL_INFO_AT = 16, XL_RMID_AT = 17, CRC_AT = 20 };

/* XLogRecordBlockHeader, which begins with the id, and XLogRecordBlockImageHeader. */
enum { BLOCK_FLAGS_AT = 1, BLOCK_LENGTH_AT = 2, BLOCK_FIXED_BYTES = 4 };
enum { IMAGE_HOLE_AT = 2, IMAGE_INFO_AT = 4, IMAGE_HEADER = 5 };

/* RelFileLocator, which begins with the tablespace. */
enum { LOCATOR_DATABASE_AT = 4, LOCATOR_RELATION_AT = 8, LOCATOR_BYTES = 12 };

/* The sizes of the other headers, each with its id. */
enum { ORIGIN_HEADER = 3, TOPLEVEL_XID_HEADER = 5, MAIN_SHORT_HEADER = 2, MAIN_LONG_HEADER = 5 };

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "stored integers are read in place");
_Static_assert(CRC_AT + sizeof(uint32_t) == RECORD_HEADER, "the CRC ends a record's header");
_Static_assert(BLOCK_FIXED_BYTES + LOCATOR_BYTES + sizeof(uint32_t) == BLOCK_HEADER,
			   "the parts of a block header");

/* The low bits of an index entry: EntryKind in boreal/engines/interface.py. */
enum { KIND_CHANGE, KIND_BASE, KIND_UNKNOWN, KIND_MAP_CLEAR, KIND_MASK = 7 };

/* access/rmgrlist.h; and of xl_info what is the resource manager's. */
enum { RMGR_XLOG = 0, RMGR_HEAP2 = 9, RMGR_HEAP = 10, RMGR_BTREE = 11 };
enum { INFO_MASK = 0xF0, HEAP_OPERATION = 0x70, HEAP_INIT_PAGE = 0x80 };
enum {
	HEAP_INSERT = 0x00,
	HEAP_DELETE = 0x10,
	HEAP_UPDATE = 0x20,
	HEAP_HOT_UPDATE = 0x40,
	HEAP_CONFIRM = 0x50,
	HEAP_LOCK = 0x60,
	HEAP_INPLACE = 0x70,
	HEAP2_PRUNE = 0x10,
	HEAP2_VACUUM = 0x20,
	HEAP2_FREEZE_PAGE = 0x30,
	HEAP2_VISIBLE = 0x40,
	HEAP2_MULTI_INSERT = 0x50,
	HEAP2_LOCK_UPDATED = 0x60,
};

/* Offsets in the main data of heap records (access/heapam_xlog.h). */
enum { XLH_INSERT_FLAGS_AT = 2, XLH_INSERT_BYTES = 3, XLH_MULTI_INSERT_FLAGS_AT = 0 };
/* xl_heap_delete, xl_heap_update and both lock records begin with xmax, and then have these. */
enum { XLH_OFFNUM_AT = 4, XLH_INFOBITS_AT = 6, XLH_FLAGS_AT = 7, XLH_COMMON_BYTES = 8 };

/* Bits of the visibility map (access/visibilitymapdefs.h). */
enum { ALL_VISIBLE = 0x01, ALL_FROZEN = 0x02, MAP_BITS = ALL_VISIBLE | ALL_FROZEN };

/* Little-endian, like the WAL of every platform that Boreal supports. */
static inline uint16_t
u16(const uint8_t *at)
{
	uint16_t value;

	memcpy(&value, at, sizeof value);
	return value;
}

/* Whether a WAL page begins with the magic of any major version (majors.py). */
static inline bool
has_page_magic(const uint8_t *header)
{
	return u16(header) == XLOG_PAGE_MAGIC || u16(header) == 0xD116 || u16(header) == 0xD118;
}

static inline uint32_t
u32(const uint8_t *at)
{
	uint32_t value;

	memcpy(&value, at, sizeof value);
	return value;
}

static inline uint64_t
u64(const uint8_t *at)
{
	uint64_t value;

	memcpy(&value, at, sizeof value);
	return value;
}

/* CRC-32C without the inversions around it: begin with ~0, and invert what comes out. */
extern uint32_t (*crc32c)(uint32_t crc, const uint8_t *data, size_t length);

/*
 * The record at `data`, whose LSN is `at`, as contiguous bytes: in place, or copied to `buffer` of
 * LONGEST_CROSSING bytes. NULL if it is malformed or incomplete. `*occupied` is its size with page
 * headers and padding. Continuation pages must have `timeline`; 0 accepts any.
 */
const uint8_t *whole_record(const uint8_t *data, size_t available, uint64_t at, uint32_t timeline,
							uint8_t *buffer, size_t *occupied);

/* Whether `header` begins an ordinary page at LSN `at`, which continues a record by that much. */
bool ordinary_page(const uint8_t *header, uint64_t at, uint32_t timeline, uint32_t remaining);

/* Whether a whole record's CRC is right. */
bool intact(const uint8_t *record);

/* Which bits of the visibility map a record of HEAP or HEAP2 clears: for its blocks 0 and 1. */
struct cleared
{
	uint8_t bits[2];
};

/* False if its main data is too short to tell. */
bool clears_visibility(uint8_t rmgr, uint8_t info, const uint8_t *main, size_t main_bytes,
					   bool two_blocks, struct cleared *cleared);

#endif
