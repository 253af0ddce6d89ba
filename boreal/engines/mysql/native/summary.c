/*
 * Reduces WAL to what changes the volume state, as a sequence of items for summary.py. Items about
 * files, directories and checkpoints are copied. Between two of those, the writes to a file become
 * one extent, and a table's AUTO_INCREMENT records become the highest of them.
 *
 * With `file_contents`, the writes to files are copied too, and redo is not read.
 *
 * items.h has the format of the input and of the copied items. The body of a SUMMARY_EXTENT is a
 * file's number and its end, and that of a SUMMARY_METADATA is `struct metadata` and the redo
 * record.
 *
 * Invariant: replaying the summary gives the same state as the records would, however the WAL is
 * divided between calls. test_mysql_volume_state.py compares that state with a model.
 */
#include "mach.h"
#include "records.h"

enum { SUMMARY_EXTENT = 64, SUMMARY_METADATA = 65 };
enum { EXTENT_END_AT = 4, EXTENT_BYTES = 12, AUTO_INCREMENT = 2, TABLE_SLOTS = 256 };

struct summary
{
	struct wal_position position;
	uint64_t redo_sn;
	uint64_t used, capacity;
	uint8_t *output;
	bool file_contents;
};

/* The start of a SUMMARY_METADATA item's body. The redo record follows. */
struct metadata
{
	uint64_t table, kind, version, value, sn;
};

_Static_assert(sizeof(struct metadata) == 40, "the layout of _METADATA in summary.py");

/* The bodies in the output that later items may be merged into. */
struct mergeable
{
	uint8_t *extent, *table[TABLE_SLOTS];
};

/* Appends an item's header, and returns the room for its body; NULL if the output is full. */
static uint8_t *
append(struct summary *summary, uint8_t kind, uint32_t length)
{
	uint8_t *item = summary->output + summary->used;

	if (summary->capacity - summary->used < ITEM_HEADER + (uint64_t) length)
		return NULL;
	item[0] = kind;
	memcpy(item + ITEM_LENGTH_AT, &length, sizeof length);
	summary->used += ITEM_HEADER + (uint64_t) length;
	return item + ITEM_HEADER;
}

/* `record` is a type, the table's id, the version of its metadata, a kind and the value. */
static struct metadata
read_metadata(struct cursor record, uint64_t sn)
{
	struct input in = {record.at + 1, record.end, INPUT_OK};
	struct metadata metadata = {.sn = sn};

	metadata.table = input_u64_much_compressed(&in);
	metadata.version = input_u64_much_compressed(&in);
	metadata.kind = input_fixed(&in, 1);
	if (metadata.kind == AUTO_INCREMENT)
		metadata.value = input_u64_much_compressed(&in);
	return metadata;
}

static bool
add_metadata(struct summary *summary, struct mergeable *mergeable, struct cursor record,
			 uint64_t sn)
{
	struct metadata new = read_metadata(record, sn), old = {0};
	uint8_t **slot = &mergeable->table[new.table % TABLE_SLOTS];
	const uint32_t length = (uint32_t) (sizeof new + remaining(record));
	bool merges;

	if (*slot)
		memcpy(&old, *slot, sizeof old);
	merges = new.kind == AUTO_INCREMENT && old.kind == new.kind && old.table == new.table &&
			 old.version == new.version && u32(*slot - sizeof length) == length;
	if (merges && old.value > new.value)
	{
		memcpy(*slot + offsetof(struct metadata, sn), &sn, sizeof sn);
		return true;
	}
	if (!merges && !(*slot = append(summary, SUMMARY_METADATA, length)))
		return false;
	memcpy(*slot, &new, sizeof new);
	memcpy(*slot + sizeof new, record.at, remaining(record));
	return true;
}

static bool
add_redo(struct summary *summary, struct mergeable *mergeable, struct item item)
{
	const uint64_t end_sn = item.position + remaining(item.data);

	while (remaining(item.data))
	{
		const uint8_t *start = item.data.at;
		struct redo_record record;

		if (!next_redo(&item.data, &record))
			return false;
		if (record.target == REDO_TABLE_METADATA &&
			!add_metadata(summary, mergeable, (struct cursor){start, item.data.at}, end_sn))
			return false;
	}
	if (summary->redo_sn < end_sn)
		summary->redo_sn = end_sn;
	return true;
}

static bool
add_extent(struct summary *summary, struct mergeable *mergeable, const struct item *item)
{
	const uint64_t end = item->position + remaining(item->data);

	if (!mergeable->extent || u32(mergeable->extent) != item->file)
		mergeable->extent = append(summary, SUMMARY_EXTENT, EXTENT_BYTES);
	else if (u64(mergeable->extent + EXTENT_END_AT) >= end)
		return true;
	if (!mergeable->extent)
		return false;
	memcpy(mergeable->extent, &item->file, sizeof item->file);
	memcpy(mergeable->extent + EXTENT_END_AT, &end, sizeof end);
	return true;
}

static bool
add_copy(struct summary *summary, struct mergeable *mergeable, const uint8_t *item)
{
	uint8_t *body = append(summary, item[0], u32(item + ITEM_LENGTH_AT));

	if (body)
		memcpy(body, item + ITEM_HEADER, u32(item + ITEM_LENGTH_AT));
	memset(mergeable, 0, sizeof *mergeable);
	return body != NULL;
}

/* False if the record is malformed, or the output is full. */
static bool
add_record(struct summary *summary, struct mergeable *mergeable, const uint8_t *record)
{
	struct cursor items;
	bool added = items_of(record, &items);

	while (added && remaining(items))
	{
		const uint8_t *start = items.at;
		struct item item;

		if (!next_item(&items, &item))
			return false;
		if (item.kind == ITEM_REDO)
			added = summary->file_contents || add_redo(summary, mergeable, item);
		else if (item.kind == ITEM_BYTES && !summary->file_contents)
			added = !remaining(item.data) || add_extent(summary, mergeable, &item);
		else if (item.kind != ITEM_PAGE)
			added = add_copy(summary, mergeable, start);
	}
	return added;
}

/* Summarizes one whole record, whose CRC was checked. */
EXPORT bool
boreal_summarize_record(struct summary *summary, const uint8_t *record)
{
	struct mergeable mergeable = {0};

	summary->used = 0;
	return add_record(summary, &mergeable, record);
}

/*
 * Summarizes records from `summary->position` on, up to one that it cannot add. What that one has
 * merged into earlier items stays: it is summarized again next, which merges the same.
 */
EXPORT void
boreal_summarize_wal(struct summary *summary, const uint8_t *data, size_t length)
{
	struct mergeable mergeable = {0};
	uint8_t buffer[LONGEST_CROSSING];
	const uint8_t *record;
	size_t occupied;

	summary->used = 0;
	while ((record = peek_record(&summary->position, data, length, buffer, &occupied)))
	{
		const uint64_t used = summary->used;

		if (!add_record(summary, &mergeable, record))
		{
			summary->used = used;
			return;
		}
		pass_record(&summary->position, occupied);
	}
}
