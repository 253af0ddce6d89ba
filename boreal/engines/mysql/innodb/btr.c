/*
 * Applies the redo records that insert, change and delete the rows of an index page.
 *
 * page.h has the format, and redo.h the invariants and the test.
 */
#include "apply.h"
#include "page.h"

#include <string.h>

static void
set_bits(uint8_t *byte, uint32_t mask, uint32_t bits)
{
	*byte = (*byte & ~mask) | (bits & mask);
}

/* Builds the row from its difference to `previous`, inserts it and returns it. */
static uint32_t
insert(struct index_page *page, const struct dict_index *index, uint32_t previous,
	   struct mlog_insert logged)
{
	uint8_t buffer[INNODB_PAGE_BYTES];
	size_t end_seg_len = input_left(&logged.end_seg);
	struct rec_size model = {0, 0};

	if (!logged.has_header || logged.mismatch_index > 0)
		model = page_rec_get_size(page, index, previous);
	if (!logged.has_header)
	{
		logged.origin_offset = model.extra;
		logged.mismatch_index = model.extra + model.data - end_seg_len;
		logged.info_and_status_bits =
			(*page_rec_info(page, previous) & REC_INFO_BITS_MASK) |
			(page->bytes[previous - REC_NEW_STATUS] & REC_NEW_STATUS_MASK);
	}

	size_t size = logged.mismatch_index + end_seg_len;
	uint32_t fixed_extra = rec_fixed_extra_bytes(page->compact);

	if (logged.mismatch_index > model.extra + model.data || size > sizeof buffer ||
		logged.origin_offset < fixed_extra || logged.origin_offset > size)
	{
		page->damaged = true;
		return page->supremum;
	}

	struct rec row = {buffer, buffer + logged.origin_offset, buffer + size};

	memcpy(buffer, page->bytes + previous - model.extra, logged.mismatch_index);
	memcpy(buffer + logged.mismatch_index, logged.end_seg.at, end_seg_len);
	set_bits(row.origin - fixed_extra, REC_INFO_BITS_MASK, logged.info_and_status_bits);
	if (page->compact)
		set_bits(row.origin - REC_NEW_STATUS, REC_NEW_STATUS_MASK, logged.info_and_status_bits);
	return page_insert_rec(page, index, previous, row);
}

/* Fills an empty page with rows of another one, as a page split does. */
static bool
append_rows(struct index_page *page, const struct dict_index *index, struct input rows)
{
	uint32_t previous = page_rec_get_prev(page, page->supremum);

	while (input_left(&rows) > 0 && !page->damaged)
	{
		struct mlog_insert logged = mlog_parse_insert(&rows);

		if (rows.state != INPUT_OK)
			return false;
		previous = insert(page, index, previous, logged);
	}
	page_header_set(page, PAGE_LAST_INSERT, 0);
	page_header_set(page, PAGE_DIRECTION, PAGE_NO_DIRECTION);
	page_header_set(page, PAGE_N_DIRECTION, 0);
	return true;
}

static bool
update_in_place(struct index_page *page, const struct dict_index *index, uint32_t rec,
				const struct mlog_body *body)
{
	bool clustered = body->sys.pos != 0;

	/* The other two bits say how the row is laid out, which does not change. */
	set_bits(page_rec_info(page, rec), REC_INFO_MIN_REC_FLAG | REC_INFO_DELETED_FLAG, body->value);
	if (!rec_set_sys_fields(index, page_rec(page, rec), &body->sys))
		return false;
	for (struct input fields = body->data; input_left(&fields) > 0;)
	{
		struct mlog_update_field field = mlog_parse_update_field(&fields);

		/* A secondary index stores the virtual columns of its key, and a running server updates
		   them. We follow the server, although its own crash recovery skips them. */
		if (field.is_virtual && clustered)
			continue;
		if (!rec_set_field(index, page_rec(page, rec), &field))
			return false;
	}
	return true;
}

static void
set_delete_mark(struct index_page *page, uint32_t rec, bool deleted)
{
	set_bits(page_rec_info(page, rec), REC_INFO_DELETED_FLAG, deleted ? REC_INFO_DELETED_FLAG : 0);
}

static bool
apply_with_index(struct index_page *page, enum mlog_type type, const struct mlog_body *body)
{
	struct dict_index index;

	if (body->index.compact != page->compact || !dict_index_decode(&body->index, &index))
		return false;
	if (type == MLOG_LIST_END_COPY_CREATED)
		return append_rows(page, &index, body->data);
	if (type == MLOG_PAGE_REORGANIZE)
	{
		page_reorganize(page, &index);
		return true;
	}

	uint32_t rec = page_rec_at(page, body->offset);

	switch (type)
	{
		case MLOG_REC_INSERT:
			insert(page, &index, rec, body->insert);
			return true;
		case MLOG_REC_UPDATE_IN_PLACE:
			return update_in_place(page, &index, rec, body);
		case MLOG_REC_CLUST_DELETE_MARK:
			set_delete_mark(page, rec, body->value);
			return rec_set_sys_fields(&index, page_rec(page, rec), &body->sys);
		case MLOG_REC_DELETE:
			page_delete_rec(page, &index, rec);
			return true;
		case MLOG_LIST_END_DELETE:
			page_delete_rec_list_end(page, &index, rec);
			return true;
		case MLOG_LIST_START_DELETE:
			page_delete_rec_list_start(page, &index, rec);
			return true;
		default:
			return false;
	}
}

bool
btr_apply(uint8_t *bytes, enum mlog_type type, const struct mlog_body *body)
{
	struct index_page page = page_open(bytes);

	if (page.damaged)
		return false;
	if (type == MLOG_REC_SEC_DELETE_MARK)
		set_delete_mark(&page, page_rec_at(&page, body->offset), body->value);
	else if (type == MLOG_REC_MIN_MARK || type == MLOG_COMP_REC_MIN_MARK)
		*page_rec_info(&page, page_rec_at(&page, body->offset)) |= REC_INFO_MIN_REC_FLAG;
	else if (!apply_with_index(&page, type, body))
		return false;
	return !page.damaged;
}
