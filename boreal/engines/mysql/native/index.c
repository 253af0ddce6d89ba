/*
 * Lists the pages that records change, for a storage node's page index.
 *
 * items.h has the format. Invariants: a record is added whole or not at all, with one entry for
 * each of its pages. That is a base if any of its changes makes the page's earlier content
 * irrelevant.
 *
 * `MysqlRedo` in redo.py indexes the records that the scan leaves, and
 * test_mysql_items_at_random.py compares the two.
 */
#include "block_refs.h"
#include "changes.h"

enum { MAX_SCANNED_CHANGES = MAX_PAGES / 4 };

/* `Change` in changes.py. */
struct listed_change
{
	struct block_id id;
	uint32_t operation;
};

struct list
{
	struct listed_change *change;
	size_t count, capacity; /* changes beyond the capacity are only counted */
	struct listed_change last;
	bool resizes;
};

static bool
add_to_list(void *context, const struct change *change)
{
	struct list *list = context;
	const struct listed_change listed = {change->id, change->operation};

	if (list->count && !memcmp(&listed, &list->last, sizeof listed))
		return true;
	if (list->count < list->capacity)
		list->change[list->count] = listed;
	list->count++;
	list->last = listed;
	list->resizes |= change->operation >= CHANGE_TRUNCATE;
	return true;
}

/* Stores up to `capacity` changes of a whole record. Returns how many it has; -1 if malformed. */
EXPORT long
boreal_list_changes(const uint8_t *record, struct listed_change *changes, size_t capacity)
{
	struct list list = {.change = changes, .capacity = capacity};

	return visit_changes(record, add_to_list, &list) ? (long) list.count : -1;
}

/* Adds one reference for each page. `newest` has the index of each page's newest reference. */
static void
add_changes(struct scan *scan, uint16_t *newest, const struct list *list, uint64_t start,
			uint64_t end)
{
	for (const struct listed_change *change = list->change; change < list->change + list->count;
		 change++)
	{
		const uint32_t kind = change->operation >= CHANGE_INIT ? KIND_BASE : KIND_CHANGE;
		const uint32_t known = scan->pages;
		const struct page_id name = {change->id.forks, 0, change->id.relation, 0, change->id.block};
		uint32_t page;

		add_block(scan, (struct scanned_page){name, kind, end}, start);
		page = scan->reference[scan->references - 1].page;
		if (page < known && scan->reference[newest[page]].entry >= start)
		{
			scan->reference[newest[page]].entry |= kind;
			scan->references--;
		}
		else
			newest[page] = (uint16_t) (scan->references - 1);
	}
}

static bool
has_room(const struct scan *scan, size_t changes)
{
	return scan->pages + changes <= MAX_PAGES && scan->references + changes <= MAX_REFERENCES &&
		   scan->extensions + changes <= MAX_REFERENCES;
}

/* Like `boreal_scan`. It stops at a record that truncates or drops a fork. */
EXPORT void
boreal_scan_items(const uint8_t *data, size_t length, struct scan *scan)
{
	struct wal_position position = {scan->offset, scan->at, scan->previous, 0};
	struct listed_change changes[MAX_SCANNED_CHANGES];
	uint16_t newest[MAX_PAGES];
	const uint8_t *record;
	size_t occupied;

	begin_batch(scan);
	while ((record = peek_record(&position, data, length, scan->crossing, &occupied)))
	{
		struct list list = {.change = changes, .capacity = MAX_SCANNED_CHANGES};

		if (!visit_changes(record, add_to_list, &list) || list.resizes ||
			list.count > list.capacity || (scan->full = !has_room(scan, list.count)))
			break;
		add_changes(scan, newest, &list, position.at, position.at + occupied);
		pass_record(&position, occupied);
	}
	scan->offset = position.offset;
	scan->at = position.at;
	scan->previous = position.previous;
	scan->position = position.end;
}
