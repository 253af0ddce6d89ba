/*
 * Operations on an index page. Redo names rows by offset and leaves the placement of a new row to
 * the page, so each operation must give the very bytes that InnoDB's does, unused ones included.
 *
 * page.h has the format, and redo.h the invariants and the test.
 */
#include "page.h"

#include <string.h>

enum { PAGE_NEW_INFIMUM = 99, PAGE_NEW_SUPREMUM = 112, PAGE_NEW_SUPREMUM_END = 120 };
enum { PAGE_OLD_INFIMUM = 101, PAGE_OLD_SUPREMUM = 116, PAGE_OLD_SUPREMUM_END = 125 };
enum { PAGE_IS_COMPACT = 0x8000 }; /* in PAGE_N_HEAP */
enum { PAGE_DIR_SLOT_SIZE = 2, PAGE_DIR_SLOT_MIN_N_OWNED = 4, PAGE_DIR_SLOT_MAX_N_OWNED = 8 };
enum { PAGE_MAX_N_RECS = INNODB_PAGE_BYTES / REC_N_NEW_EXTRA_BYTES };

/* The header of each (owns 1 row, heap number, status or field ends, next row), then its name. */
static const char NEW_INFIMUM_SUPREMUM[] = "\x01\x00\x02\x00\x0d"
										   "infimum\0"
										   "\x01\x00\x0b\x00\x00"
										   "supremum";
static const char OLD_INFIMUM_SUPREMUM[] = "\x08\x01\x00\x00\x03\x00\x74"
										   "infimum\0"
										   "\x09\x01\x00\x08\x03\x00\x00"
										   "supremum\0";

_Static_assert(sizeof NEW_INFIMUM_SUPREMUM - 1 == PAGE_NEW_SUPREMUM_END - PAGE_DATA &&
				   sizeof OLD_INFIMUM_SUPREMUM - 1 == PAGE_OLD_SUPREMUM_END - PAGE_DATA,
			   "the infimum and the supremum fill an empty page's heap");

static uint32_t
slot_offset(uint32_t slot)
{
	return FIL_PAGE_TRAILER - PAGE_DIR_SLOT_SIZE * (slot + 1);
}

void
page_create(uint8_t *bytes, bool compact, uint32_t page_type)
{
	uint32_t heap_top = compact ? PAGE_NEW_SUPREMUM_END : PAGE_OLD_SUPREMUM_END;

	mach_write_to_2(bytes + FIL_PAGE_TYPE, page_type);
	memset(bytes + FIL_PAGE_DATA, 0, PAGE_LEVEL - FIL_PAGE_DATA);
	mach_write_to_2(bytes + PAGE_N_DIR_SLOTS, 2);
	mach_write_to_2(bytes + PAGE_HEAP_TOP, heap_top);
	mach_write_to_2(bytes + PAGE_N_HEAP, compact ? PAGE_IS_COMPACT | 2 : 2);
	mach_write_to_2(bytes + PAGE_DIRECTION, PAGE_NO_DIRECTION);
	memcpy(bytes + PAGE_DATA, compact ? NEW_INFIMUM_SUPREMUM : OLD_INFIMUM_SUPREMUM,
		   heap_top - PAGE_DATA);
	memset(bytes + heap_top, 0, FIL_PAGE_TRAILER - heap_top);
	mach_write_to_2(bytes + slot_offset(0), compact ? PAGE_NEW_INFIMUM : PAGE_OLD_INFIMUM);
	mach_write_to_2(bytes + slot_offset(1), compact ? PAGE_NEW_SUPREMUM : PAGE_OLD_SUPREMUM);
}

/* Whether the rows can end at `heap_top` if the directory has that many slots. */
static bool
has_room(uint32_t heap_top, uint32_t n_slots)
{
	return heap_top + PAGE_DIR_SLOT_SIZE * n_slots <= FIL_PAGE_TRAILER;
}

struct index_page
page_open(uint8_t *bytes)
{
	bool compact = mach_read_from_2(bytes + PAGE_N_HEAP) & PAGE_IS_COMPACT;
	uint32_t type = mach_read_from_2(bytes + FIL_PAGE_TYPE);
	uint32_t n_slots = mach_read_from_2(bytes + PAGE_N_DIR_SLOTS);
	uint32_t heap_top = mach_read_from_2(bytes + PAGE_HEAP_TOP);

	return (struct index_page){
		.bytes = bytes,
		.compact = compact,
		.infimum = compact ? PAGE_NEW_INFIMUM : PAGE_OLD_INFIMUM,
		.supremum = compact ? PAGE_NEW_SUPREMUM : PAGE_OLD_SUPREMUM,
		.damaged = type < FIL_PAGE_SDI || type > FIL_PAGE_INDEX || n_slots < 2 ||
				   heap_top < PAGE_NEW_SUPREMUM_END || !has_room(heap_top, n_slots),
	};
}

static uint32_t
damage(struct index_page *page)
{
	page->damaged = true;
	return page->supremum;
}

static void
header_add(struct index_page *page, enum page_field field, uint32_t amount)
{
	page_header_set(page, field, page_header_get(page, field) + amount);
}

/* ---- The list of rows ---- */

uint32_t
page_rec_at(struct index_page *page, uint32_t offset)
{
	bool inside = offset >= page->infimum && offset <= page_header_get(page, PAGE_HEAP_TOP);

	return inside ? offset : damage(page);
}

/* 0 at the end of a list. The new format stores a distance, the old one an offset. */
static uint32_t
next_offset(const struct index_page *page, uint32_t rec)
{
	uint32_t stored = mach_read_from_2(page->bytes + rec - REC_NEXT);

	return page->compact && stored != 0 ? (rec + stored) % INNODB_PAGE_BYTES : stored;
}

static void
set_next(struct index_page *page, uint32_t rec, uint32_t next)
{
	mach_write_to_2(page->bytes + rec - REC_NEXT, page->compact && next != 0 ? next - rec : next);
}

uint32_t
page_rec_get_next(struct index_page *page, uint32_t rec)
{
	return page_rec_at(page, next_offset(page, rec));
}

struct rec_size
page_rec_get_size(struct index_page *page, const struct dict_index *index, uint32_t rec)
{
	struct rec_size size;

	if (rec_get_size(index, page_rec(page, rec), &size))
		return size;
	damage(page);
	return (struct rec_size){0, 0};
}

static uint32_t
total(struct rec_size size)
{
	return size.extra + size.data;
}

static uint8_t *
heap_no_field(struct index_page *page, uint32_t rec)
{
	return page->bytes + rec - (page->compact ? REC_NEW_HEAP_NO : REC_OLD_HEAP_NO);
}

/* ---- The directory ---- */

static uint32_t
n_owned(const struct index_page *page, uint32_t rec)
{
	return *page_rec_info(page, rec) & REC_N_OWNED_MASK;
}

static void
set_n_owned(struct index_page *page, uint32_t rec, uint32_t count)
{
	uint8_t *info = page_rec_info(page, rec);

	*info = (*info & REC_INFO_BITS_MASK) | (count & REC_N_OWNED_MASK);
}

static uint32_t
slot_get_rec(struct index_page *page, uint32_t slot)
{
	return page_rec_at(page, mach_read_from_2(page->bytes + slot_offset(slot)));
}

static void
slot_set(struct index_page *page, uint32_t slot, uint32_t rec, uint32_t count)
{
	mach_write_to_2(page->bytes + slot_offset(slot), rec);
	set_n_owned(page, rec, count);
}

static uint32_t
find_owner_rec(struct index_page *page, uint32_t rec)
{
	for (int steps = 0; steps <= PAGE_DIR_SLOT_MAX_N_OWNED; steps++)
	{
		if (n_owned(page, rec) > 0)
			return rec;
		rec = page_rec_get_next(page, rec);
	}
	return damage(page);
}

/* Never slot 0, which owns only the infimum. */
static uint32_t
find_owner_slot(struct index_page *page, uint32_t rec)
{
	uint32_t owner = find_owner_rec(page, rec);
	uint32_t last = page_header_get(page, PAGE_N_DIR_SLOTS) - 1;

	/* Rows are mostly added at the end and purged from the start, so search from both. */
	for (uint32_t low = 1, high = last; low <= high; low++, high--)
	{
		if (mach_read_from_2(page->bytes + slot_offset(high)) == owner)
			return high;
		if (mach_read_from_2(page->bytes + slot_offset(low)) == owner)
			return low;
	}
	damage(page);
	return last;
}

static uint32_t
prev_in_slot(struct index_page *page, uint32_t slot, uint32_t rec)
{
	uint32_t previous = slot_get_rec(page, slot - 1);

	for (int steps = 0; steps <= PAGE_DIR_SLOT_MAX_N_OWNED; steps++)
	{
		if (next_offset(page, previous) == rec)
			return previous;
		previous = page_rec_get_next(page, previous);
	}
	return damage(page);
}

uint32_t
page_rec_get_prev(struct index_page *page, uint32_t rec)
{
	return prev_in_slot(page, find_owner_slot(page, rec), rec);
}

/* Gives the first half of the rows of a slot that owns too many to a new slot. */
static void
split_slot(struct index_page *page, uint32_t slot)
{
	uint32_t n_slots = page_header_get(page, PAGE_N_DIR_SLOTS);
	uint32_t owner = slot_get_rec(page, slot), middle = slot_get_rec(page, slot - 1);
	uint32_t count = n_owned(page, owner);

	if (!has_room(page_header_get(page, PAGE_HEAP_TOP), n_slots + 1))
	{
		damage(page);
		return;
	}
	for (uint32_t i = 0; i < count / 2; i++)
		middle = page_rec_get_next(page, middle);
	memmove(page->bytes + slot_offset(n_slots), page->bytes + slot_offset(n_slots - 1),
			PAGE_DIR_SLOT_SIZE * (n_slots - slot));
	page_header_set(page, PAGE_N_DIR_SLOTS, n_slots + 1);
	slot_set(page, slot, middle, count / 2);
	set_n_owned(page, owner, count - count / 2);
}

/* A slot that owns too few rows takes one from the next slot, or is merged into it. */
static void
balance_slot(struct index_page *page, uint32_t slot)
{
	uint32_t last = page_header_get(page, PAGE_N_DIR_SLOTS) - 1;

	if (slot == last)
		return;

	uint32_t owner = slot_get_rec(page, slot), upper = slot_get_rec(page, slot + 1);
	uint32_t count = n_owned(page, owner), upper_count = n_owned(page, upper);

	set_n_owned(page, owner, 0);
	if (upper_count > PAGE_DIR_SLOT_MIN_N_OWNED)
	{
		slot_set(page, slot, page_rec_get_next(page, owner), count + 1);
		set_n_owned(page, upper, upper_count - 1);
		return;
	}
	set_n_owned(page, upper, upper_count + count);
	memmove(page->bytes + slot_offset(last - 1), page->bytes + slot_offset(last),
			PAGE_DIR_SLOT_SIZE * (last - slot));
	mach_write_to_2(page->bytes + slot_offset(last), 0);
	page_header_set(page, PAGE_N_DIR_SLOTS, last);
}

/* ---- Inserting ---- */

struct allocation
{
	uint32_t start, heap_no;
};

/* The space of the row that was deleted last if it is large enough, or else unused space. */
static struct allocation
allocate(struct index_page *page, const struct dict_index *index, uint32_t size)
{
	uint32_t heap_top = page_header_get(page, PAGE_HEAP_TOP);
	uint32_t heap_no = page_header_get(page, PAGE_N_HEAP) & ~PAGE_IS_COMPACT;

	if (page_header_get(page, PAGE_FREE) != 0)
	{
		uint32_t deleted = page_rec_at(page, page_header_get(page, PAGE_FREE));
		struct rec_size room = page_rec_get_size(page, index, deleted);

		if (total(room) >= size)
		{
			heap_no = mach_read_from_2(heap_no_field(page, deleted)) >> REC_HEAP_NO_SHIFT;
			page_header_set(page, PAGE_FREE, next_offset(page, deleted));
			header_add(page, PAGE_GARBAGE, -size);
			return (struct allocation){deleted - room.extra, heap_no};
		}
	}
	if (has_room(heap_top + size, page_header_get(page, PAGE_N_DIR_SLOTS)))
	{
		header_add(page, PAGE_HEAP_TOP, size);
		header_add(page, PAGE_N_HEAP, 1);
	}
	else
		damage(page);
	return (struct allocation){heap_top, heap_no};
}

/* InnoDB counts inserts that go in one direction, to choose where to split the page. */
static void
update_direction(struct index_page *page, uint32_t previous, uint32_t next)
{
	uint32_t last_insert = page_header_get(page, PAGE_LAST_INSERT);
	uint32_t before = page_header_get(page, PAGE_DIRECTION), now = PAGE_NO_DIRECTION;

	if (last_insert == previous && before != PAGE_LEFT)
		now = PAGE_RIGHT;
	else if (last_insert == next && before != PAGE_RIGHT)
		now = PAGE_LEFT;
	page_header_set(page, PAGE_DIRECTION, now);
	page_header_set(page, PAGE_N_DIRECTION,
					now == PAGE_NO_DIRECTION ? 0 : page_header_get(page, PAGE_N_DIRECTION) + 1);
}

uint32_t
page_insert_rec(struct index_page *page, const struct dict_index *index, uint32_t previous,
				struct rec row)
{
	struct rec_size size;

	if (!rec_get_size(index, row, &size))
		return damage(page);

	uint32_t next = page_rec_get_next(page, previous);
	struct allocation place = allocate(page, index, total(size));
	uint32_t rec = place.start + size.extra;

	if (page->damaged)
		return page->supremum;
	memcpy(page->bytes + place.start, row.origin - size.extra, total(size));

	uint8_t *heap_no = heap_no_field(page, rec);

	mach_write_to_2(heap_no, place.heap_no << REC_HEAP_NO_SHIFT |
								 (heap_no[1] & ((1 << REC_HEAP_NO_SHIFT) - 1)));
	set_n_owned(page, rec, 0);
	set_next(page, rec, next);
	set_next(page, previous, rec);
	header_add(page, PAGE_N_RECS, 1);
	if (mach_read_from_2(page->bytes + FIL_PAGE_TYPE) != FIL_PAGE_RTREE)
		update_direction(page, previous, next);
	page_header_set(page, PAGE_LAST_INSERT, rec);

	uint32_t owner = find_owner_rec(page, rec);

	set_n_owned(page, owner, n_owned(page, owner) + 1);
	if (n_owned(page, owner) > PAGE_DIR_SLOT_MAX_N_OWNED)
		split_slot(page, find_owner_slot(page, owner));
	return rec;
}

/* ---- Deleting ---- */

/* Puts the linked rows from `first` to `last` at the head of the list of deleted rows. */
static void
free_recs(struct index_page *page, uint32_t first, uint32_t last, uint32_t count, uint32_t size)
{
	set_next(page, last, page_header_get(page, PAGE_FREE));
	page_header_set(page, PAGE_FREE, first);
	page_header_set(page, PAGE_LAST_INSERT, 0);
	header_add(page, PAGE_GARBAGE, size);
	header_add(page, PAGE_N_RECS, -count);
}

void
page_delete_rec(struct index_page *page, const struct dict_index *index, uint32_t rec)
{
	uint32_t slot = find_owner_slot(page, rec), previous = prev_in_slot(page, slot, rec);
	uint32_t owner = slot_get_rec(page, slot), remaining = n_owned(page, owner) - 1;

	set_next(page, previous, page_rec_get_next(page, rec));
	slot_set(page, slot, owner == rec ? previous : owner, remaining);
	free_recs(page, rec, rec, 1, total(page_rec_get_size(page, index, rec)));
	if (remaining < PAGE_DIR_SLOT_MIN_N_OWNED)
		balance_slot(page, slot);
}

void
page_delete_rec_list_end(struct index_page *page, const struct dict_index *index, uint32_t rec)
{
	if (rec == page->supremum)
		return;

	uint32_t slot = find_owner_slot(page, rec), previous = prev_in_slot(page, slot, rec);
	uint32_t owner = slot_get_rec(page, slot), remaining = n_owned(page, owner);
	uint32_t last = rec, count = 0, size = 0;

	for (uint32_t at = rec; at != page->supremum; at = page_rec_get_next(page, at))
	{
		if (at == owner) /* the supremum takes its place in the slot */
			remaining -= count;
		size += total(page_rec_get_size(page, index, at));
		last = at;
		if (++count > PAGE_MAX_N_RECS)
		{
			damage(page);
			return;
		}
	}
	if (owner == page->supremum)
		remaining -= count;
	slot_set(page, slot, page->supremum, remaining);
	page_header_set(page, PAGE_N_DIR_SLOTS, slot + 1);
	set_next(page, previous, page->supremum);
	free_recs(page, rec, last, count, size);
}

void
page_delete_rec_list_start(struct index_page *page, const struct dict_index *index, uint32_t rec)
{
	if (rec == page->infimum)
		return;
	for (int count = 0; count < PAGE_MAX_N_RECS && !page->damaged; count++)
	{
		uint32_t first = page_rec_get_next(page, page->infimum);

		if (first == rec)
			return;
		page_delete_rec(page, index, first);
	}
	damage(page);
}

void
page_reorganize(struct index_page *page, const struct dict_index *index)
{
	uint8_t copy[INNODB_PAGE_BYTES];
	struct index_page old = *page;
	uint32_t previous = page->infimum;

	old.bytes = memcpy(copy, page->bytes, sizeof copy);
	page_create(page->bytes, page->compact, mach_read_from_2(copy + FIL_PAGE_TYPE));

	/* A cycle in the list ends when the page is full. */
	for (uint32_t rec = page_rec_get_next(&old, old.infimum); rec != old.supremum && !page->damaged;
		 rec = page_rec_get_next(&old, rec))
		previous = page_insert_rec(page, index, previous, page_rec(&old, rec));
	page->damaged |= old.damaged;

	/* Only the leaves of secondary indexes have this set. */
	if (page_header_get(page, PAGE_LEVEL) == 0)
		memcpy(page->bytes + PAGE_MAX_TRX_ID, copy + PAGE_MAX_TRX_ID, 8);
}
