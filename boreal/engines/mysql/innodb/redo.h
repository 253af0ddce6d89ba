/*
 * InnoDB's redo records (MySQL 8.4, 16 KiB pages): where one ends, and what it does to its page.
 * The storage nodes and the shim both compile this.
 *
 * A record is a type byte, for most types a space id and a page number, and a body that depends on
 * the type (parse.c). It has no length. mach.h has the encodings of integers, mlog.h the types and
 * the fields of every page, page.h the index page, rec.h the row, and undo.c the undo page.
 *
 * Invariants of every file in this directory:
 * - No record or page, however damaged, causes an access outside of them. It gives REDO_INVALID or
 *   false.
 * - A record is applied only after all of it was parsed.
 * - A page gets the very bytes that InnoDB gives it, unused ones included.
 *
 * There is no such redo in Python, so MySQL is the reference. test_innodb_redo.py compares the
 * pages with those that it flushed, and then damages records and pages under AddressSanitizer.
 */
#ifndef BOREAL_INNODB_REDO_H
#define BOREAL_INNODB_REDO_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { INNODB_PAGE_BYTES = 16384 };

/* A block of a redo file: a header, data, and a checksum. */
enum { LOG_BLOCK_BYTES = 512, LOG_BLOCK_HEADER = 12, LOG_BLOCK_DATA = 496 };

enum redo_target {
	REDO_NO_TARGET,
	REDO_PAGE_CHANGE,
	REDO_PAGE_INIT,		 /* the page's earlier content does not matter */
	REDO_TABLE_METADATA, /* such as AUTO_INCREMENT, which is in no page until the next checkpoint */
};

struct redo_record
{
	uint8_t type;
	enum redo_target target;
	bool ends_mtr; /* the last record of its mini-transaction */
	uint32_t space, page;
	uint64_t table;		   /* REDO_TABLE_METADATA: the table's id */
	uint8_t metadata_kind; /* REDO_TABLE_METADATA: what it says about the table */
};

enum { REDO_INCOMPLETE = 0, REDO_INVALID = -1 };

/* The length of the record at `bytes`; REDO_INCOMPLETE; REDO_INVALID if unknown or malformed. */
long redo_parse(const uint8_t *bytes, size_t available, struct redo_record *record);

/* Applies one whole record. False if it does not fit the page, which is then undefined. */
bool redo_apply(uint8_t *page, const uint8_t *bytes, size_t length);

/* InnoDB's LSN of a position that counts no block headers and trailers. */
static inline uint64_t
innodb_lsn(uint64_t sn)
{
	return sn / LOG_BLOCK_DATA * LOG_BLOCK_BYTES + sn % LOG_BLOCK_DATA + LOG_BLOCK_HEADER;
}

/* Sets the page's LSN and checksums, as InnoDB does before it writes a page. */
void innodb_stamp_page(uint8_t *page, uint64_t lsn);

/* Whether two pages are equal but for their LSN and checksums. */
bool innodb_pages_equal(const uint8_t *one, const uint8_t *other);

#endif
