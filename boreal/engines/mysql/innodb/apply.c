/*
 * Applies a redo record to its page: the simple types here, the others in btr.c and undo.c.
 *
 * mlog.h has the format, and redo.h the invariants and the test.
 */
#include "apply.h"
#include "invariant.h"
#include "page.h"

#include <string.h>

enum { IBUF_BITMAP = PAGE_DATA, IBUF_BITMAP_BYTES = INNODB_PAGE_BYTES / 2 }; /* 4 bits a page */

static bool
apply(uint8_t *page, const struct redo_record *record, const struct mlog_body *body)
{
	enum mlog_type type = record->type;

	switch (type)
	{
		case MLOG_1BYTE:
		case MLOG_2BYTES:
		case MLOG_4BYTES:
		case MLOG_8BYTES:
			CHECK_INVARIANT(body->offset + type <= INNODB_PAGE_BYTES,
							"a parsed integer lies within its page");
			mach_write(page + body->offset, type, body->value);
			return true;
		case MLOG_WRITE_STRING:
			CHECK_INVARIANT(body->offset + input_left(&body->data) <= INNODB_PAGE_BYTES,
							"a parsed string lies within its page");
			memcpy(page + body->offset, body->data.at, input_left(&body->data));
			return true;
		case MLOG_INIT_FILE_PAGE:
		case MLOG_INIT_FILE_PAGE2:
			memset(page, 0, INNODB_PAGE_BYTES);
			mach_write(page + FIL_PAGE_OFFSET, 4, record->page);
			mach_write(page + FIL_PAGE_SPACE_ID, 4, record->space);
			return true;
		case MLOG_IBUF_BITMAP_INIT:
			mach_write_to_2(page + FIL_PAGE_TYPE, FIL_PAGE_IBUF_BITMAP);
			memset(page + IBUF_BITMAP, 0, IBUF_BITMAP_BYTES);
			return true;
		case MLOG_PAGE_CREATE:
		case MLOG_COMP_PAGE_CREATE:
			page_create(page, type == MLOG_COMP_PAGE_CREATE, FIL_PAGE_INDEX);
			return true;
		case MLOG_PAGE_CREATE_RTREE:
		case MLOG_COMP_PAGE_CREATE_RTREE:
			page_create(page, type == MLOG_COMP_PAGE_CREATE_RTREE, FIL_PAGE_RTREE);
			return true;
		case MLOG_PAGE_CREATE_SDI:
		case MLOG_COMP_PAGE_CREATE_SDI:
			page_create(page, type == MLOG_COMP_PAGE_CREATE_SDI, FIL_PAGE_SDI);
			return true;
		case MLOG_UNDO_INSERT:
		case MLOG_UNDO_ERASE_END:
		case MLOG_UNDO_INIT:
		case MLOG_UNDO_HDR_REUSE:
		case MLOG_UNDO_HDR_CREATE:
			return trx_undo_apply(page, type, body);
		default:
			return btr_apply(page, type, body);
	}
}

bool
redo_apply(uint8_t *page, const uint8_t *bytes, size_t length)
{
	struct input in = {bytes, bytes + length, INPUT_OK};
	struct redo_record record;
	struct mlog_body body;

	mlog_parse(&in, &record, &body);
	if (in.state != INPUT_OK || input_left(&in) > 0)
		return false;
	if (record.target != REDO_PAGE_CHANGE && record.target != REDO_PAGE_INIT)
		return true;
	return apply(page, &record, &body);
}
