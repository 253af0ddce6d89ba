/*
 * Applies the redo records of undo log pages. The names are InnoDB's (trx0undo.h).
 *
 * The offsets below are the format. redo.h has the invariants and the test.
 */
#include "apply.h"

#include <string.h>

/* Offsets in the page. Only the first page of a segment has the segment header. */
enum {
	TRX_UNDO_PAGE_TYPE = 38,
	TRX_UNDO_PAGE_START = 40,
	TRX_UNDO_PAGE_FREE = 42,
	TRX_UNDO_PAGE_HDR_END = 56,
	TRX_UNDO_STATE = 56,
	TRX_UNDO_LAST_LOG = 58,
	TRX_UNDO_SEG_HDR_END = 86,
};

/* Offsets in the header of one transaction's undo log. */
enum {
	TRX_UNDO_TRX_ID = 0,
	TRX_UNDO_DEL_MARKS = 16,
	TRX_UNDO_LOG_START = 18,
	TRX_UNDO_FLAGS = 20,
	TRX_UNDO_DICT_TRANS = 21,
	TRX_UNDO_NEXT_LOG = 30,
	TRX_UNDO_PREV_LOG = 32,
	TRX_UNDO_LOG_OLD_HDR_SIZE = 46,
};

enum { TRX_UNDO_ACTIVE = 1 };

static bool
fits(uint32_t offset, size_t length)
{
	return offset >= TRX_UNDO_PAGE_HDR_END && offset + length <= FIL_PAGE_TRAILER;
}

static void
set_start_and_free(uint8_t *page, uint32_t offset)
{
	mach_write_to_2(page + TRX_UNDO_PAGE_START, offset);
	mach_write_to_2(page + TRX_UNDO_PAGE_FREE, offset);
}

/* An undo record lies between the offset of the next one and its own. */
static bool
add_record(uint8_t *page, uint32_t at, struct input record)
{
	size_t length = input_left(&record);
	uint32_t end = at + 2 + length + 2;

	if (!fits(at, end - at))
		return false;
	mach_write_to_2(page + at, end);
	memcpy(page + at + 2, record.at, length);
	mach_write_to_2(page + end - 2, at);
	mach_write_to_2(page + TRX_UNDO_PAGE_FREE, end);
	return true;
}

static void
start_log(uint8_t *page, uint32_t at, uint64_t trx_id)
{
	set_start_and_free(page, at + TRX_UNDO_LOG_OLD_HDR_SIZE);
	mach_write_to_2(page + TRX_UNDO_STATE, TRX_UNDO_ACTIVE);
	mach_write(page + at + TRX_UNDO_TRX_ID, 8, trx_id);
	mach_write_to_2(page + at + TRX_UNDO_LOG_START, at + TRX_UNDO_LOG_OLD_HDR_SIZE);
	page[at + TRX_UNDO_FLAGS] = 0;
	page[at + TRX_UNDO_DICT_TRANS] = 0;
}

static bool
append_log(uint8_t *page, uint32_t at, uint64_t trx_id)
{
	uint32_t previous = mach_read_from_2(page + TRX_UNDO_LAST_LOG);

	if (!fits(at, TRX_UNDO_LOG_OLD_HDR_SIZE) ||
		(previous != 0 && !fits(previous, TRX_UNDO_LOG_OLD_HDR_SIZE)))
		return false;
	if (previous != 0)
		mach_write_to_2(page + previous + TRX_UNDO_NEXT_LOG, at);
	start_log(page, at, trx_id);
	mach_write_to_2(page + TRX_UNDO_LAST_LOG, at);
	mach_write_to_2(page + at + TRX_UNDO_DEL_MARKS, true);
	mach_write_to_2(page + at + TRX_UNDO_NEXT_LOG, 0);
	mach_write_to_2(page + at + TRX_UNDO_PREV_LOG, previous);
	return true;
}

bool
trx_undo_apply(uint8_t *page, enum mlog_type type, const struct mlog_body *body)
{
	uint32_t first_free = mach_read_from_2(page + TRX_UNDO_PAGE_FREE);

	if (type == MLOG_UNDO_INIT)
	{
		mach_write_to_2(page + FIL_PAGE_TYPE, FIL_PAGE_UNDO_LOG);
		mach_write_to_2(page + TRX_UNDO_PAGE_TYPE, body->value);
		set_start_and_free(page, TRX_UNDO_PAGE_HDR_END);
		return true;
	}
	if (mach_read_from_2(page + FIL_PAGE_TYPE) != FIL_PAGE_UNDO_LOG || !fits(first_free, 0))
		return false;
	switch (type)
	{
		case MLOG_UNDO_INSERT:
			return add_record(page, first_free, body->data);
		case MLOG_UNDO_ERASE_END:
			memset(page + first_free, 0xFF, FIL_PAGE_TRAILER - first_free);
			return true;
		case MLOG_UNDO_HDR_CREATE:
			return append_log(page, first_free, body->value);
		case MLOG_UNDO_HDR_REUSE:
			start_log(page, TRX_UNDO_SEG_HDR_END, body->value);
			return true;
		default:
			return false;
	}
}
