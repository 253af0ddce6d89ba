/* A decoded redo record. The names are InnoDB's (mtr0types.h, fil0types.h). */
#ifndef BOREAL_INNODB_MLOG_H
#define BOREAL_INNODB_MLOG_H

#include "mach.h"

/* Every type that a release build of MySQL 8.4 can apply to a table that is not compressed, except
   the formats of 8.0.27, which it no longer writes. */
enum mlog_type {
	MLOG_1BYTE = 1,
	MLOG_2BYTES = 2,
	MLOG_4BYTES = 4,
	MLOG_8BYTES = 8,
	MLOG_REC_SEC_DELETE_MARK = 11,
	MLOG_PAGE_CREATE = 19,
	MLOG_UNDO_INSERT = 20,
	MLOG_UNDO_ERASE_END = 21,
	MLOG_UNDO_INIT = 22,
	MLOG_UNDO_HDR_REUSE = 24,
	MLOG_UNDO_HDR_CREATE = 25,
	MLOG_REC_MIN_MARK = 26,
	MLOG_IBUF_BITMAP_INIT = 27,
	MLOG_INIT_FILE_PAGE = 29,
	MLOG_WRITE_STRING = 30,
	MLOG_MULTI_REC_END = 31,
	MLOG_DUMMY_RECORD = 32,
	MLOG_FILE_CREATE = 33,
	MLOG_FILE_RENAME = 34,
	MLOG_FILE_DELETE = 35,
	MLOG_COMP_REC_MIN_MARK = 36,
	MLOG_COMP_PAGE_CREATE = 37,
	MLOG_PAGE_CREATE_RTREE = 57,
	MLOG_COMP_PAGE_CREATE_RTREE = 58,
	MLOG_INIT_FILE_PAGE2 = 59,
	MLOG_INDEX_LOAD = 61,
	MLOG_TABLE_DYNAMIC_META = 62,
	MLOG_PAGE_CREATE_SDI = 63,
	MLOG_COMP_PAGE_CREATE_SDI = 64,
	MLOG_FILE_EXTEND = 65,
	MLOG_REC_INSERT = 67,
	MLOG_REC_CLUST_DELETE_MARK = 68,
	MLOG_REC_DELETE = 69,
	MLOG_REC_UPDATE_IN_PLACE = 70,
	MLOG_LIST_END_COPY_CREATED = 71,
	MLOG_PAGE_REORGANIZE = 72,
	MLOG_LIST_END_DELETE = 75,
	MLOG_LIST_START_DELETE = 76,
};

/* What every page begins and ends with. */
enum {
	FIL_PAGE_SPACE_OR_CHKSUM = 0,
	FIL_PAGE_OFFSET = 4,
	FIL_PAGE_LSN = 16,
	FIL_PAGE_TYPE = 24,
	FIL_PAGE_FILE_FLUSH_LSN = 26,
	FIL_PAGE_SPACE_ID = 34,
	FIL_PAGE_DATA = 38,
	FIL_PAGE_TRAILER = INNODB_PAGE_BYTES - 8,	  /* the checksum again */
	FIL_PAGE_TRAILER_LSN = INNODB_PAGE_BYTES - 4, /* the low half of the LSN */
};

/* Values of FIL_PAGE_TYPE. */
enum {
	FIL_PAGE_UNDO_LOG = 2,
	FIL_PAGE_IBUF_BITMAP = 5,
	FIL_PAGE_SDI = 17853,
	FIL_PAGE_RTREE = 17854,
	FIL_PAGE_INDEX = 17855,
};

enum { REC_MAX_N_FIELDS = 1023 };
enum { DATA_TRX_ID_LEN = 6, DATA_ROLL_PTR_LEN = 7 };

/* The description of its index that a B-tree record carries. Only applying it decodes the lists. */
struct mlog_index
{
	bool compact;
	uint32_t n_fields; /* with dropped ones; 0 for ROW_FORMAT=REDUNDANT without versions */
	uint32_t n_uniq;   /* the fields of a node pointer */
	uint32_t
		n_instant_fields; /* the fields before an instant ADD COLUMN by MySQL 8.0.28 or older */
	struct input lengths;
	struct input versioned_fields;
};

/* A column that was added, dropped or moved instantly. Version 0: it was not added, or dropped. */
struct mlog_versioned_field
{
	uint32_t logical_pos, phy_pos;
	uint8_t version_added, version_dropped;
};

/* A row to insert: the first `mismatch_index` bytes of the row before it, and then `end_seg`. */
struct mlog_insert
{
	bool
		has_header; /* if not, the next three follow from the row before, which has the same size */
	uint32_t info_and_status_bits, origin_offset, mismatch_index;
	struct input end_seg;
};

/* One field of an update in place. */
struct mlog_update_field
{
	uint32_t field_no;
	bool is_virtual, is_null;
	struct input value;
};

/* New values of DB_TRX_ID and DB_ROLL_PTR. */
struct mlog_sys_fields
{
	bool keep;	  /* the row keeps its old values */
	uint32_t pos; /* DB_TRX_ID's field number; 0 in a secondary index, which has none */
	uint64_t roll_ptr, trx_id;
};

/* What follows the page number. Each type sets only the members that it needs. */
struct mlog_body
{
	uint32_t offset;
	uint64_t value;
	struct input data;
	struct mlog_index index;
	struct mlog_sys_fields sys;
	struct mlog_insert insert;
};

/* Reads one record. The results are valid only if `in` has not failed afterwards. */
void mlog_parse(struct input *in, struct redo_record *record, struct mlog_body *body);

/* Each reads one element of a list within a record. */
struct mlog_versioned_field mlog_parse_versioned_field(struct input *in);
struct mlog_insert mlog_parse_insert(struct input *in);
struct mlog_update_field mlog_parse_update_field(struct input *in);

#endif
