/*
 * Line pointers and items, the same as PostgreSQL's to the byte (storage/page/bufpage.c).
 *
 * redo.h has the formats, the invariants and the tests.
 */
#include <stdarg.h>
#include <stdio.h>

#include "redo.h"

enum outcome
mismatch(struct change *change, const char *why, ...)
{
	va_list values;

	va_start(values, why);
	vsnprintf(change->why, sizeof change->why, why, values);
	va_end(values);
	return MISMATCH;
}

bool
has_valid_bounds(const uint8_t *page)
{
	uint16_t lower = u16(page + LOWER_AT), upper = u16(page + UPPER_AT);
	uint16_t special = u16(page + SPECIAL_AT);

	return PAGE_HEADER <= lower && lower <= upper && upper <= special && special <= PAGE_BYTES;
}

void
init_page(uint8_t *page)
{
	memset(page, 0, PAGE_BYTES);
	put16(page + LOWER_AT, PAGE_HEADER);
	put16(page + UPPER_AT, PAGE_BYTES);
	put16(page + SPECIAL_AT, PAGE_BYTES);
	put16(page + VERSION_AT, PAGE_VERSION);
}

bool
set_item(struct change *change, uint8_t *page, uint32_t number, uint32_t pointer)
{
	if (number < 1 || number > item_count(page))
		return mismatch(change, "there is no item %u", number);
	put32(pointer_at(page, number), pointer);
	return true;
}

uint8_t *
add_item(struct change *change, uint8_t *page, uint32_t number, size_t length, bool overwrite)
{
	uint32_t beyond = item_count(page) + 1, lower = u16(page + LOWER_AT);
	uint32_t upper = u16(page + UPPER_AT), new_lower = lower;
	uint8_t *pointer = pointer_at(page, number);

	if (number < 1 || number > beyond)
	{
		mismatch(change, "item %u does not follow on the %u there are", number, beyond - 1);
		return NULL;
	}
	if (number == beyond || !overwrite)
		new_lower += POINTER;
	else if (flags_of(u32(pointer)) != LP_UNUSED || length_of(u32(pointer)))
	{
		mismatch(change, "item %u is in use", number);
		return NULL;
	}
	if (new_lower + aligned(length) > upper)
	{
		mismatch(change, "an item of %zu bytes does not fit", length);
		return NULL;
	}
	upper -= (uint32_t) aligned(length);
	if (new_lower != lower && number < beyond)
		memmove(pointer + POINTER, pointer, (size_t) (page + lower - pointer));
	put32(pointer, pointer_to(upper, LP_NORMAL, (uint32_t) length));
	put16(page + LOWER_AT, (uint16_t) new_lower);
	put16(page + UPPER_AT, (uint16_t) upper);
	return page + upper;
}

static void
set_has_free_lines(uint8_t *page, bool has)
{
	put16(page + FLAGS_AT,
		  (uint16_t) ((u16(page + FLAGS_AT) & ~HAS_FREE_LINES) | (has ? HAS_FREE_LINES : 0)));
}

/* Keep so many line pointers. */
static void
keep_items(uint8_t *page, uint32_t count)
{
	put16(page + LOWER_AT, (uint16_t) (PAGE_HEADER + count * POINTER));
}

/* Items are packed against the special area in the order of their numbers (compactify_tuples). */
enum outcome
repair_fragmentation(struct change *change, uint8_t *page)
{
	uint8_t before[PAGE_BYTES];
	uint32_t count = item_count(page), upper = u16(page + SPECIAL_AT);
	const uint32_t special = upper;
	bool free_lines = false;

	while (count && flags_of(u32(pointer_at(page, count))) == LP_UNUSED)
		count--;
	keep_items(page, count);
	memcpy(before, page, sizeof before);
	for (uint32_t number = 1; number <= count; number++)
	{
		uint32_t pointer = u32(pointer_at(page, number)), offset = offset_of(pointer);
		uint32_t size = (uint32_t) aligned(length_of(pointer));

		if (flags_of(pointer) == LP_UNUSED)
		{
			put32(pointer_at(page, number), 0);
			free_lines = true;
			continue;
		}
		if (!size)
			continue;
		if (offset < PAGE_HEADER || offset + size > special)
			return mismatch(change, "item %u lies outside of its page", number);
		if (upper < u16(page + LOWER_AT) + size)
			return mismatch(change, "its items overlap one another");
		upper -= size;
		memcpy(page + upper, before + offset, size);
		put32(pointer_at(page, number), pointer - offset + upper);
	}
	put16(page + UPPER_AT, (uint16_t) upper);
	set_has_free_lines(page, free_lines);
	return CHANGED;
}

void
truncate_line_pointers(uint8_t *page)
{
	uint32_t count = item_count(page);
	bool free_lines = false;

	while (count > 1 && flags_of(u32(pointer_at(page, count))) == LP_UNUSED)
		count--;
	keep_items(page, count);
	for (uint32_t number = 1; number <= count; number++)
		free_lines |= flags_of(u32(pointer_at(page, number))) == LP_UNUSED;
	set_has_free_lines(page, free_lines);
}
