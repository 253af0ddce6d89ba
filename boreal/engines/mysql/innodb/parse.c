/*
 * Decodes redo records. A record has no length field, so finding its end takes all of this.
 *
 * mlog.h has the format, and redo.h the invariants and the test.
 */
#include "mlog.h"

enum { MLOG_SINGLE_REC_FLAG = 0x80 };
enum { INDEX_LOG_VERSION = 1 };
enum { COMPACT_FLAG = 1, VERSION_FLAG = 2, INSTANT_FLAG = 4 };
enum { PHY_POS_ADDED = 0x8000, PHY_POS_DROPPED = 0x4000 };
enum { PM_INDEX_CORRUPTED = 1, PM_TABLE_AUTO_INC = 2, INDEX_ID_LENGTH = 12 };
enum { BTR_KEEP_SYS_FLAG = 4 };
enum { LONGEST_ROW_LIST = 4 * INNODB_PAGE_BYTES }; /* a page of rows, and a header for each */

#define UNIV_SQL_NULL 0xFFFFFFFFu

struct mlog_versioned_field
mlog_parse_versioned_field(struct input *in)
{
	struct mlog_versioned_field field = {.logical_pos = input_fixed(in, 2)};
	uint32_t flagged_pos = input_fixed(in, 2);

	field.phy_pos = flagged_pos & ~(PHY_POS_ADDED | PHY_POS_DROPPED);
	if (flagged_pos & PHY_POS_ADDED)
		field.version_added = input_fixed(in, 1);
	if (flagged_pos & PHY_POS_DROPPED)
		field.version_dropped = input_fixed(in, 1);
	return field;
}

static struct input
parse_versioned_fields(struct input *in)
{
	uint32_t count = input_fixed(in, 2);
	const uint8_t *start = in->at;

	input_require(in, count <= REC_MAX_N_FIELDS);
	for (; count > 0 && in->state == INPUT_OK; count--)
		mlog_parse_versioned_field(in);
	return (struct input){start, in->at, in->state};
}

static void
parse_index(struct input *in, struct mlog_index *index)
{
	uint32_t version = input_fixed(in, 1);
	uint32_t flags = input_fixed(in, 1);

	input_require(in, version == INDEX_LOG_VERSION);
	input_require(in, !(flags & ~(COMPACT_FLAG | VERSION_FLAG | INSTANT_FLAG)));
	index->compact = flags & COMPACT_FLAG;
	index->n_fields = flags & (COMPACT_FLAG | VERSION_FLAG) ? input_fixed(in, 2) : 0;
	index->n_instant_fields = index->compact && flags & INSTANT_FLAG ? input_fixed(in, 2) : 0;
	index->n_uniq = index->compact ? input_fixed(in, 2) : 0;
	input_require(in, index->n_fields <= REC_MAX_N_FIELDS && index->n_uniq <= index->n_fields &&
						  index->n_instant_fields <= index->n_fields);
	index->lengths = input_take(in, index->compact ? 2 * index->n_fields : 0);
	index->versioned_fields = flags & VERSION_FLAG ? parse_versioned_fields(in) : input_take(in, 0);
}

static uint32_t
parse_offset(struct input *in)
{
	uint32_t offset = input_fixed(in, 2);

	input_require(in, offset < INNODB_PAGE_BYTES);
	return offset;
}

static struct input
parse_string(struct input *in)
{
	uint32_t length = input_fixed(in, 2);

	input_require(in, length <= INNODB_PAGE_BYTES);
	return input_take(in, length);
}

struct mlog_insert
mlog_parse_insert(struct input *in)
{
	uint32_t flagged_length = input_compressed(in);
	struct mlog_insert insert = {.has_header = flagged_length & 1};

	if (insert.has_header)
	{
		insert.info_and_status_bits = input_fixed(in, 1);
		insert.origin_offset = input_compressed(in);
		insert.mismatch_index = input_compressed(in);
	}
	input_require(in, flagged_length / 2 < INNODB_PAGE_BYTES &&
						  insert.origin_offset < INNODB_PAGE_BYTES &&
						  insert.mismatch_index < INNODB_PAGE_BYTES);
	insert.end_seg = input_take(in, flagged_length / 2);
	return insert;
}

static void
parse_sys_fields(struct input *in, uint32_t flags, struct mlog_sys_fields *sys)
{
	sys->keep = flags & BTR_KEEP_SYS_FLAG;
	sys->pos = input_compressed(in);
	sys->roll_ptr = input_fixed(in, DATA_ROLL_PTR_LEN);
	sys->trx_id = input_u64_compressed(in);
}

struct mlog_update_field
mlog_parse_update_field(struct input *in)
{
	uint32_t number = input_compressed(in);
	uint32_t length = input_compressed(in);
	struct mlog_update_field field = {.is_virtual = number >= REC_MAX_N_FIELDS,
									  .is_null = length == UNIV_SQL_NULL};

	field.field_no = field.is_virtual ? number - REC_MAX_N_FIELDS : number;
	input_require(in, field.is_null || field.is_virtual || length < INNODB_PAGE_BYTES);
	field.value = input_take(in, field.is_null ? 0 : length);
	return field;
}

/* `value` becomes the row's info bits, and `data` its changed fields. */
static void
parse_update_in_place(struct input *in, struct mlog_body *body)
{
	parse_sys_fields(in, input_fixed(in, 1), &body->sys);
	body->offset = parse_offset(in);
	body->value = input_fixed(in, 1);

	uint32_t count = input_compressed(in);
	const uint8_t *start = in->at;

	input_require(in, count <= 2 * REC_MAX_N_FIELDS); /* stored and virtual ones */
	for (; count > 0 && in->state == INPUT_OK; count--)
		mlog_parse_update_field(in);
	body->data = (struct input){start, in->at, in->state};
}

static void
parse_clust_delete_mark(struct input *in, struct mlog_body *body)
{
	uint32_t flags = input_fixed(in, 1);

	body->value = input_fixed(in, 1);
	parse_sys_fields(in, flags, &body->sys);
	body->offset = parse_offset(in);
}

/* The types that begin with a description of their index. */
static void
parse_index_record(struct input *in, enum mlog_type type, struct mlog_body *body)
{
	parse_index(in, &body->index);
	switch (type)
	{
		case MLOG_REC_INSERT:
			body->offset = parse_offset(in);
			body->insert = mlog_parse_insert(in);
			break;
		case MLOG_REC_CLUST_DELETE_MARK:
			parse_clust_delete_mark(in, body);
			break;
		case MLOG_REC_UPDATE_IN_PLACE:
			parse_update_in_place(in, body);
			break;
		case MLOG_LIST_END_COPY_CREATED:
			body->value = input_fixed(in, 4);
			input_require(in, body->value <= LONGEST_ROW_LIST);
			body->data = input_take(in, body->value);
			break;
		case MLOG_PAGE_REORGANIZE:
			break;
		default: /* the three deletions */
			body->offset = parse_offset(in);
	}
}

/* The type of a write of 1, 2, 4 or 8 bytes is its width. */
static void
parse_nbytes(struct input *in, uint32_t width, struct mlog_body *body)
{
	body->offset = input_fixed(in, 2);
	body->value = width == 8 ? input_u64_compressed(in) : input_compressed(in);
	input_require(in, body->offset + width <= INNODB_PAGE_BYTES);
	input_require(in, width == 8 || body->value >> 8 * width == 0);
}

static enum redo_target
parse_body(struct input *in, enum mlog_type type, struct mlog_body *body)
{
	switch (type)
	{
		case MLOG_1BYTE:
		case MLOG_2BYTES:
		case MLOG_4BYTES:
		case MLOG_8BYTES:
			parse_nbytes(in, type, body);
			return REDO_PAGE_CHANGE;
		case MLOG_WRITE_STRING:
			body->offset = parse_offset(in);
			body->data = parse_string(in);
			input_require(in, body->offset + input_left(&body->data) <= INNODB_PAGE_BYTES);
			return REDO_PAGE_CHANGE;
		case MLOG_REC_INSERT:
		case MLOG_REC_CLUST_DELETE_MARK:
		case MLOG_REC_DELETE:
		case MLOG_REC_UPDATE_IN_PLACE:
		case MLOG_LIST_END_COPY_CREATED:
		case MLOG_PAGE_REORGANIZE:
		case MLOG_LIST_END_DELETE:
		case MLOG_LIST_START_DELETE:
			parse_index_record(in, type, body);
			return REDO_PAGE_CHANGE;
		case MLOG_REC_SEC_DELETE_MARK:
			body->value = input_fixed(in, 1);
			body->offset = parse_offset(in);
			return REDO_PAGE_CHANGE;
		case MLOG_REC_MIN_MARK:
		case MLOG_COMP_REC_MIN_MARK:
			body->offset = parse_offset(in);
			return REDO_PAGE_CHANGE;
		case MLOG_UNDO_INSERT:
			body->data = parse_string(in);
			return REDO_PAGE_CHANGE;
		case MLOG_UNDO_INIT:
			body->value = input_compressed(in);
			return REDO_PAGE_CHANGE;
		case MLOG_UNDO_HDR_REUSE:
		case MLOG_UNDO_HDR_CREATE:
			body->value = input_u64_compressed(in);
			return REDO_PAGE_CHANGE;
		case MLOG_UNDO_ERASE_END:
		case MLOG_IBUF_BITMAP_INIT:
		case MLOG_PAGE_CREATE: /* not REDO_PAGE_INIT: these keep a part of the header */
		case MLOG_COMP_PAGE_CREATE:
		case MLOG_PAGE_CREATE_RTREE:
		case MLOG_COMP_PAGE_CREATE_RTREE:
		case MLOG_PAGE_CREATE_SDI:
		case MLOG_COMP_PAGE_CREATE_SDI:
			return REDO_PAGE_CHANGE;
		case MLOG_INIT_FILE_PAGE:
		case MLOG_INIT_FILE_PAGE2:
			return REDO_PAGE_INIT;

		/* The shim logs what happens to files when it happens, so these are only skipped. */
		case MLOG_FILE_CREATE:
			input_take(in, 4); /* the tablespace's flags */
			parse_string(in);
			return REDO_NO_TARGET;
		case MLOG_FILE_RENAME:
			parse_string(in);
			parse_string(in);
			return REDO_NO_TARGET;
		case MLOG_FILE_DELETE:
			parse_string(in);
			return REDO_NO_TARGET;
		case MLOG_FILE_EXTEND:
			input_take(in, 16); /* offset and size */
			return REDO_NO_TARGET;
		case MLOG_INDEX_LOAD:
			input_take(in, 8); /* the index's id */
			return REDO_NO_TARGET;
		default:
			input_fail(in, INPUT_INVALID);
			return REDO_NO_TARGET;
	}
}

static void
parse_table_metadata(struct input *in, struct redo_record *record)
{
	record->target = REDO_TABLE_METADATA;
	record->table = input_u64_much_compressed(in);
	input_u64_much_compressed(in); /* the version of the table's metadata */
	record->metadata_kind = input_fixed(in, 1);
	if (record->metadata_kind == PM_TABLE_AUTO_INC)
		input_u64_much_compressed(in);
	else if (record->metadata_kind == PM_INDEX_CORRUPTED)
		input_take(in, INDEX_ID_LENGTH * input_fixed(in, 1));
	else
		input_fail(in, INPUT_INVALID);
}

void
mlog_parse(struct input *in, struct redo_record *record, struct mlog_body *body)
{
	uint8_t first = input_fixed(in, 1);

	*record = (struct redo_record){.type = first & ~MLOG_SINGLE_REC_FLAG,
								   .ends_mtr = first & MLOG_SINGLE_REC_FLAG};
	if (first == MLOG_MULTI_REC_END || first == MLOG_DUMMY_RECORD)
		record->ends_mtr = true;
	else if (record->type == MLOG_TABLE_DYNAMIC_META)
		parse_table_metadata(in, record);
	else
	{
		record->space = input_compressed(in);
		record->page = input_compressed(in);
		record->target = parse_body(in, record->type, body);
	}
}

/* Flattened so that the cursor stays in registers and the unused body is never stored. */
__attribute__((flatten)) long
redo_parse(const uint8_t *bytes, size_t available, struct redo_record *record)
{
	struct input in = {bytes, bytes + available, INPUT_OK};
	struct mlog_body body;

	mlog_parse(&in, record, &body);
	if (in.state != INPUT_OK)
		return in.state == INPUT_INCOMPLETE ? REDO_INCOMPLETE : REDO_INVALID;
	return in.at - bytes;
}
