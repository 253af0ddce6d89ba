/*
 * The WAL of a MySQL volume. The framing is PostgreSQL's: 8 KiB WAL pages, 16 MiB segments, records
 * with a CRC and a link to the previous one. A volume's LSN is a position in this WAL and is
 * unrelated to InnoDB's LSN. There are two kinds of record:
 *
 * - RMGR_MYSQL: its main data is a sequence of whole items. A record is atomic.
 * - PostgreSQL's commit record, which holds only a time. One precedes every write to the binlog.
 *
 * An item is a kind (1 byte), the length of its body (4 bytes) and the body. Integers are
 * little-endian. Storage keeps a tablespace as the fork (1, 0, space id, main), and any other file
 * as (2, 0, file number, main), in blocks of 16 KiB. A block that does not exist reads as zeros.
 */
#ifndef BOREAL_ITEMS_H
#define BOREAL_ITEMS_H

enum {
	RMGR_MYSQL = 128,
	ITEM_LENGTH_AT = 1,
	ITEM_HEADER = 5,
	TABLESPACE_FORKS = 1,
	FILE_FORKS = 2,
};

/* The space id of a file that is not a tablespace, or whose first page is not written yet. */
#define NO_SPACE 0xFFFFFFFFu

enum item_kind {
	/* u64 position in InnoDB's redo (its `sn`, which counts no block headers); whole
	   mini-transactions */
	ITEM_REDO = 1,
	/* u32 space, u32 page, u16 start and u16 end of a run of zeros; the page without that run */
	ITEM_PAGE = 2,
	/* u32 file, u64 offset; bytes. For files that are not tablespaces; it may extend the file */
	ITEM_BYTES = 3,
	/* u32 file; its path in the data directory. The file was created or renamed */
	ITEM_NAME = 4,
	/* u32 file, u32 space. A rename over a file is this and ITEM_NAME in one record */
	ITEM_GONE = 5,
	/* u32 file, u32 space, u64 size in bytes. Blocks wholly beyond the size are dropped */
	ITEM_SIZE = 6,
	/* u32 file, u32 space, u32 its former space, which is dropped */
	ITEM_SPACE = 7,
	/* A path in the data directory */
	ITEM_MKDIR = 8,
	ITEM_RMDIR = 9,
	/* u64 InnoDB's checkpoint LSN */
	ITEM_CHECKPOINT = 10,
};

#endif
