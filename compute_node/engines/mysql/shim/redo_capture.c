/*
 * Turns writes to InnoDB's redo files into items. boreal/engines/mysql/redo_file.py has the format
 * of those files, redo.h that of their records, and items.h that of the items.
 *
 * Invariants:
 * - Each byte of redo is logged once and in order, although InnoDB rewrites its last block.
 * - An item holds whole mini-transactions, all of whose records were parsed.
 * - Redo that has a gap, or that storage could not parse, ends mysqld before it is logged.
 *
 * There is no twin in Python. test_mysql_shim_volume.py compares the pages that this redo gives
 * with mysqld's files.
 */
#include "redo_capture.h"

#include <inttypes.h>

#include "pending_redo.h"
#include "wal.h"

/* Offsets in a block's header, which begins with the block's number. */
enum { LOG_BLOCK_HDR_DATA_LEN = 4, LOG_BLOCK_EPOCH_NO = 8 };

/* The checkpoint blocks in a file's header, and the offset of the LSN in each. */
enum { FIRST_CHECKPOINT_AT = 512, SECOND_CHECKPOINT_AT = 1536, LOG_CHECKPOINT_LSN = 8 };

/* Guarded by the lock of pending redo. */
static struct buffer unlogged; /* starts with a mini-transaction */
static uint64_t unlogged_sn;
static size_t parsed; /* bytes of `unlogged` that are whole records, and pending */

void
redo_capture_init(uint64_t sn)
{
	unlogged_sn = sn;
}

/* Appends what a block has beyond the known redo. */
static void
append_block(const uint8_t *block)
{
	/* Block numbers start at 1, and wrap around at 2^30 into the next epoch. */
	const uint64_t number = big_endian(block, 4) & 0x7FFFFFFF;
	const uint64_t epoch = big_endian(block + LOG_BLOCK_EPOCH_NO, 4);
	const uint64_t used = big_endian(block + LOG_BLOCK_HDR_DATA_LEN, 2);
	const uint64_t known_sn = unlogged_sn + unlogged.length;
	const uint64_t first_sn = (((epoch - 1) << 30) + number - 1) * LOG_BLOCK_DATA;
	const uint64_t end_sn = first_sn + MIN(used - LOG_BLOCK_HEADER, LOG_BLOCK_DATA);

	if (used > LOG_BLOCK_BYTES)
		die("InnoDB's redo is encrypted or of an unknown format");
	if (used <= LOG_BLOCK_HEADER || end_sn <= known_sn)
		return;
	if (first_sn > known_sn)
		die("InnoDB's redo jumps from LSN %" PRIu64 " to %" PRIu64, innodb_lsn(known_sn),
			innodb_lsn(first_sn));
	buffer_append(&unlogged, block + LOG_BLOCK_HEADER + (known_sn - first_sn), end_sn - known_sn);
}

static void
log_redo(size_t from, size_t to)
{
	const uint64_t sn = unlogged_sn + from;

	CHECK_INVARIANT(from <= to && to <= parsed && parsed <= unlogged.length,
					"only parsed redo is logged");
	if (from == to)
		return;
	wal_log(WAL_REDO, ITEM_REDO, &sn, sizeof sn, unlogged.bytes + from, to - from);
	COUNT(redo_bytes, to - from);
}

static void
log_whole_mini_transactions(void)
{
	size_t logged = 0, whole = 0;

	while (parsed < unlogged.length)
	{
		struct redo_record record;
		const uint8_t *bytes = unlogged.bytes + parsed;
		const long length = redo_parse(bytes, unlogged.length - parsed, &record);

		if (length == REDO_INCOMPLETE)
			break;
		if (length == REDO_INVALID)
			die("InnoDB wrote a redo record that storage could not apply: type %d at LSN %" PRIu64,
				*bytes & 0x7F, innodb_lsn(unlogged_sn + parsed));
		parsed += length;
		if (record.target == REDO_PAGE_CHANGE || record.target == REDO_PAGE_INIT)
			pending_add(&record, bytes, length, innodb_lsn(unlogged_sn + parsed));
		if (!record.ends_mtr)
			continue;
		if (parsed - logged > REDO_RECORD_BYTES)
		{
			log_redo(logged, whole);
			logged = whole;
		}
		whole = parsed;
	}
	log_redo(logged, whole);
	buffer_consume(&unlogged, whole);
	unlogged_sn += whole;
	parsed -= whole;
}

static void
capture_checkpoint(const uint8_t *block)
{
	const uint64_t lsn = big_endian(block + LOG_CHECKPOINT_LSN, 8);

	if (lsn == 0) /* in the header of a new file */
		return;
	wal_log(WAL_METADATA, ITEM_CHECKPOINT, &lsn, sizeof lsn, NULL, 0);
	pending_checkpoint(lsn);
}

void
redo_capture(const uint8_t *bytes, size_t length, uint64_t offset)
{
	if (offset % LOG_BLOCK_BYTES || length % LOG_BLOCK_BYTES)
		die("InnoDB wrote part of a redo block");
	for (; length > 0 && offset < LOG_FILE_HEADER; offset += LOG_BLOCK_BYTES)
	{
		if (offset == FIRST_CHECKPOINT_AT || offset == SECOND_CHECKPOINT_AT)
			capture_checkpoint(bytes);
		bytes += LOG_BLOCK_BYTES;
		length -= LOG_BLOCK_BYTES;
	}
	pending_lock();
	/* InnoDB pads a write with blocks of zeros. */
	for (size_t at = 0; at < length && big_endian(bytes + at, 4); at += LOG_BLOCK_BYTES)
		append_block(bytes + at);
	log_whole_mini_transactions();
	pending_unlock();
}
