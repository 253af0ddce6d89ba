/*
 * Finds the size of a row and the place of a field in it, and overwrites fields.
 *
 * rec.h has the format, and redo.h the invariants and the test.
 */
#include "rec.h"

#include <string.h>

enum { REC_STATUS_ORDINARY, REC_STATUS_NODE_PTR, REC_STATUS_INFIMUM, REC_STATUS_SUPREMUM };
enum { REC_NODE_PTR_SIZE = 4, INFIMUM_SUPREMUM_SIZE = 8 };
enum { REC_OLD_N_FIELDS_MASK = 0x7FE, REC_OLD_SQL_NULL = 0x80 };

/* A logged field length: fixed, or one of two kinds of variable. */
enum { FIELD_NOT_NULL = 0x8000, FIELD_UP_TO_255 = 0, FIELD_BIG = 0x7FFF };
enum { NO_FIELD = 0xFFFF };

bool
dict_index_decode(const struct mlog_index *logged, struct dict_index *index)
{
	struct input versioned = logged->versioned_fields, lengths = logged->lengths;
	uint32_t n = logged->n_fields;
	bool taken[REC_MAX_N_FIELDS];

	index->compact = logged->compact;
	index->n_fields = n;
	index->n_uniq = logged->n_uniq;
	index->n_instant_fields = logged->n_instant_fields;
	memset(index->fields, 0, n * sizeof index->fields[0]);
	memset(index->phy_pos, 0xFF, n * sizeof index->phy_pos[0]);
	memset(taken, false, n);
	while (input_left(&versioned) > 0)
	{
		struct mlog_versioned_field field = mlog_parse_versioned_field(&versioned);

		if (field.logical_pos >= n || index->phy_pos[field.logical_pos] != NO_FIELD ||
			field.phy_pos >= n || taken[field.phy_pos])
			return false;
		taken[field.phy_pos] = true;
		index->phy_pos[field.logical_pos] = field.phy_pos;
		index->fields[field.phy_pos].version_added = field.version_added;
		index->fields[field.phy_pos].version_dropped = field.version_dropped;
	}

	/* The fields that are not listed fill the other places, in order. There are as many of each. */
	for (uint32_t number = 0, place = 0; number < n; number++)
	{
		if (index->phy_pos[number] == NO_FIELD)
		{
			while (taken[place])
				place++;
			index->phy_pos[number] = place++;
		}
		if (index->compact)
			index->fields[index->phy_pos[number]].length = input_fixed(&lengths, 2);
	}
	return true;
}

static bool
is_stored(const struct dict_field *field, uint32_t row_version)
{
	return field->version_added <= row_version &&
		   (field->version_dropped == 0 || field->version_dropped > row_version);
}

/* The measuring of one row, and of one of its fields. */
struct walk
{
	struct rec rec;
	bool out_of_bounds;
	struct rec_size size;

	uint32_t wanted; /* a physical position, or NO_FIELD */
	bool found;		 /* the row has a place for that field */
	uint32_t field_start, field_end;
	uint32_t null_flag; /* old format: the distance back to the byte with the field's flag */
};

static uint32_t
byte_before(struct walk *walk, uint32_t distance)
{
	if (distance > (size_t) (walk->rec.origin - walk->rec.start))
	{
		walk->out_of_bounds = true;
		return 0;
	}
	return *(walk->rec.origin - distance);
}

static uint32_t
next_extra_byte(struct walk *walk)
{
	return byte_before(walk, ++walk->size.extra);
}

static uint32_t
new_field_length(struct walk *walk, const struct dict_field *field)
{
	uint32_t logged = field->length & ~FIELD_NOT_NULL;

	if (logged != FIELD_UP_TO_255 && logged != FIELD_BIG)
		return logged;

	uint32_t length = next_extra_byte(walk);

	if (logged == FIELD_BIG && length & 0x80) /* the next bit says that the rest is off the page */
		length = (length & 0x3F) << 8 | next_extra_byte(walk);
	return length;
}

/* Which fields a row has: those of the first `n_fields` that are stored in `version`. */
struct row_shape
{
	uint32_t n_fields, version;
};

static struct row_shape
new_row_shape(const struct dict_index *index, struct walk *walk, uint32_t info_bits)
{
	struct row_shape shape = {index->n_fields, 0};

	if (info_bits & REC_INFO_VERSION_FLAG)
		shape.version = next_extra_byte(walk);
	else if (info_bits & REC_INFO_INSTANT_FLAG)
	{
		uint32_t count = next_extra_byte(walk);

		count = count & 0x80 ? (count & 0x7F) << 8 | next_extra_byte(walk) : count;
		if (count > index->n_fields)
			walk->out_of_bounds = true;
		else
			shape.n_fields = count;
	}
	else if (index->n_instant_fields > 0)
		shape.n_fields = index->n_instant_fields;
	return shape;
}

/* After the fixed header and the version come a bit for each nullable field, then the lengths. */
static void
walk_new_fields(const struct dict_index *index, struct walk *walk, struct row_shape shape,
				uint32_t n_fields)
{
	uint32_t nulls = walk->size.extra + 1, n_nullable = 0;

	for (uint32_t i = 0; i < shape.n_fields; i++)
		n_nullable += !(index->fields[i].length & FIELD_NOT_NULL) &&
					  is_stored(&index->fields[i], shape.version);
	walk->size.extra += (n_nullable + 7) / 8;
	for (uint32_t i = 0, bit = 0; i < n_fields; i++)
	{
		const struct dict_field *field = &index->fields[i];
		uint32_t start = walk->size.data;

		if (!is_stored(field, shape.version))
			continue;
		if (!(field->length & FIELD_NOT_NULL))
		{
			bool is_null = byte_before(walk, nulls + bit / 8) >> bit % 8 & 1;

			bit++;
			if (is_null)
				continue;
		}
		walk->size.data += new_field_length(walk, field);
		if (i == walk->wanted)
		{
			walk->found = true;
			walk->field_start = start;
			walk->field_end = walk->size.data;
		}
	}
}

static void
walk_new(const struct dict_index *index, struct walk *walk)
{
	uint32_t status = byte_before(walk, REC_NEW_STATUS) & REC_NEW_STATUS_MASK;

	walk->size.extra = REC_N_NEW_EXTRA_BYTES;
	if (status == REC_STATUS_ORDINARY)
	{
		struct row_shape shape =
			new_row_shape(index, walk, byte_before(walk, REC_N_NEW_EXTRA_BYTES));

		walk_new_fields(index, walk, shape, shape.n_fields);
	}
	else if (status == REC_STATUS_NODE_PTR)
	{
		/* It has only the key, but as many bits for NULL as a row of the table's first version. */
		walk_new_fields(index, walk, new_row_shape(index, walk, 0), index->n_uniq);
		walk->size.data += REC_NODE_PTR_SIZE;
	}
	else
		walk->size.data = INFIMUM_SUPREMUM_SIZE;
}

/* The end of the nth stored field, from the list of `width` bytes each that follows `header`. */
static uint32_t
old_field_end(struct walk *walk, uint32_t header, uint32_t width, uint32_t n)
{
	uint32_t distance = header + width * (n + 1);

	if (width == 1)
		return byte_before(walk, distance) & 0x7F;
	return (byte_before(walk, distance) & 0x3F) << 8 | byte_before(walk, distance - 1);
}

static void
walk_old(const struct dict_index *index, struct walk *walk)
{
	uint32_t flags = byte_before(walk, REC_OLD_SHORT);
	uint32_t n_fields =
		((byte_before(walk, REC_OLD_N_FIELDS) << 8 | flags) & REC_OLD_N_FIELDS_MASK) >> 1;
	uint32_t width = flags & 1 ? 1 : 2;
	bool versioned = byte_before(walk, REC_N_OLD_EXTRA_BYTES) & REC_INFO_VERSION_FLAG;
	uint32_t header = REC_N_OLD_EXTRA_BYTES + versioned;
	uint32_t version = versioned ? byte_before(walk, header) : 0;
	uint32_t n = walk->wanted;

	walk->size.extra = header + width * n_fields;
	walk->size.data = n_fields > 0 ? old_field_end(walk, header, width, n_fields - 1) : 0;
	if (n == NO_FIELD)
		return;

	/* A column that was dropped before the row was written has no entry in the list. */
	for (uint32_t i = 0; i < walk->wanted && i < index->n_fields; i++)
		n -= !is_stored(&index->fields[i], version);
	if (n >= n_fields)
		return;
	walk->field_start = n > 0 ? old_field_end(walk, header, width, n - 1) : 0;
	walk->field_end = old_field_end(walk, header, width, n);
	walk->null_flag = header + width * (n + 1);
	walk->found = walk->field_start <= walk->field_end && walk->field_end <= walk->size.data;
}

static bool
measure(const struct dict_index *index, struct rec rec, uint32_t wanted, struct walk *walk)
{
	*walk = (struct walk){.rec = rec, .wanted = wanted};
	if (index->compact)
		walk_new(index, walk);
	else
		walk_old(index, walk);
	return !walk->out_of_bounds && walk->size.extra <= (size_t) (rec.origin - rec.start) &&
		   walk->size.data <= (size_t) (rec.end - rec.origin);
}

bool
rec_get_size(const struct dict_index *index, struct rec rec, struct rec_size *size)
{
	struct walk walk;
	bool fits = measure(index, rec, NO_FIELD, &walk);

	*size = walk.size;
	return fits;
}

/* False if the row is damaged. A field that is NULL in the new format is not `found`. */
static bool
find_field(const struct dict_index *index, struct rec rec, uint32_t field_no, struct walk *walk)
{
	if (index->n_fields == 0) /* the old format describes itself */
		return field_no < REC_MAX_N_FIELDS && measure(index, rec, field_no, walk);
	return field_no < index->n_fields && measure(index, rec, index->phy_pos[field_no], walk);
}

/* An update in place never changes a field's size. In the old format NULL can have a size. */
bool
rec_set_field(const struct dict_index *index, struct rec rec, const struct mlog_update_field *field)
{
	struct walk walk;

	if (!find_field(index, rec, field->field_no, &walk))
		return false;
	if (!walk.found)
		return field->is_null;

	uint8_t *bytes = rec.origin + walk.field_start, *null_flag = rec.origin - walk.null_flag;
	size_t length = walk.field_end - walk.field_start;

	if (field->is_null)
	{
		if (index->compact)
			return false;
		if (!(*null_flag & REC_OLD_SQL_NULL))
			memset(bytes, 0, length);
		*null_flag |= REC_OLD_SQL_NULL;
		return true;
	}
	if (input_left(&field->value) != length)
		return false;
	memcpy(bytes, field->value.at, length);
	if (!index->compact)
		*null_flag &= ~REC_OLD_SQL_NULL;
	return true;
}

bool
rec_set_sys_fields(const struct dict_index *index, struct rec rec,
				   const struct mlog_sys_fields *sys)
{
	struct walk walk;

	if (sys->keep)
		return true;
	if (!find_field(index, rec, sys->pos, &walk) || !walk.found ||
		walk.field_end - walk.field_start != DATA_TRX_ID_LEN ||
		walk.field_end + DATA_ROLL_PTR_LEN > walk.size.data)
		return false;
	mach_write(rec.origin + walk.field_start, DATA_TRX_ID_LEN, sys->trx_id);
	mach_write(rec.origin + walk.field_end, DATA_ROLL_PTR_LEN, sys->roll_ptr);
	return true;
}
