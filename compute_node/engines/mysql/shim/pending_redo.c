#include "pending_redo.h"

#include <sys/queue.h>

#include "hash_table.h"

/* Precedes each record in `page_redo.records`. */
struct __attribute__((packed)) record_prefix
{
	uint64_t lsn;
	uint32_t length;
};

struct entry
{
	struct hash_link link;
	TAILQ_ENTRY(entry) queue; /* in `by_age`, or in `discarded` while it has no records */
	uint64_t first_lsn, last_lsn;
	struct page_redo redo;
};

TAILQ_HEAD(entry_queue, entry);

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct hash_table entries, spaces;
static struct entry_queue by_age = TAILQ_HEAD_INITIALIZER(by_age),
						  discarded = TAILQ_HEAD_INITIALIZER(discarded);

void
pending_lock(void)
{
	pthread_mutex_lock(&lock);
}

void
pending_unlock(void)
{
	pthread_mutex_unlock(&lock);
}

static uint64_t
key_of(uint32_t space, uint32_t number)
{
	return (uint64_t) space << 32 | number;
}

static uint32_t
space_of(const struct entry *entry)
{
	return entry->link.key >> 32;
}

static struct entry *
find(uint32_t space, uint32_t number)
{
	struct hash_link *link = hash_find(&entries, key_of(space, number));

	return link ? CONTAINER_OF(link, struct entry, link) : NULL;
}

bool
pending_has(uint32_t space, uint32_t number)
{
	return find(space, number);
}

/* Frees an entry, but for its redo. */
static struct page_redo
remove_entry(struct entry *entry)
{
	const struct page_redo redo = entry->redo;

	TAILQ_REMOVE(redo.records.length ? &by_age : &discarded, entry, queue);
	hash_remove(&entries, &entry->link);
	free(entry);
	counters->pending_redo_bytes -= redo.records.length;
	return redo;
}

static struct entry *
add_entry(uint64_t key, struct entry_queue *queue)
{
	struct entry *entry = allocate(sizeof *entry);

	hash_insert(&entries, &entry->link, key);
	TAILQ_INSERT_TAIL(queue, entry, queue);
	return entry;
}

void
pending_add(const struct redo_record *record, const uint8_t *bytes, uint32_t length, uint64_t lsn)
{
	const struct record_prefix prefix = {lsn, length};
	const bool initializes = record->target == REDO_PAGE_INIT;
	struct entry *entry = find(record->space, record->page);

	if (!entry || initializes || entry->redo.records.length == 0)
	{
		const struct page_redo former = entry ? remove_entry(entry) : (struct page_redo){0};

		free(former.records.bytes);
		entry = add_entry(key_of(record->space, record->page), &by_age);
		entry->first_lsn = lsn;
		entry->redo.initializes = initializes;
		entry->redo.discarded = former.discarded && !initializes;
	}
	buffer_append(&entry->redo.records, &prefix, sizeof prefix);
	buffer_append(&entry->redo.records, bytes, length);
	entry->last_lsn = lsn;
	counters->pending_redo_bytes += sizeof prefix + length;
}

static struct record_prefix
prefix_at(const struct page_redo *redo, size_t offset)
{
	struct record_prefix prefix;

	memcpy(&prefix, redo->records.bytes + offset, sizeof prefix);
	return prefix;
}

bool
page_redo_apply(const struct page_redo *redo, uint8_t *page)
{
	for (size_t offset = 0; offset < redo->records.length;)
	{
		const struct record_prefix prefix = prefix_at(redo, offset);

		offset += sizeof prefix;
		if (!redo_apply(page, redo->records.bytes + offset, prefix.length))
			return false;
		offset += prefix.length;
	}
	return true;
}

bool
pending_apply(uint32_t space, uint32_t number, uint8_t *page)
{
	const struct entry *entry = find(space, number);

	if (!entry || entry->redo.records.length == 0)
		return true;
	if (!page_redo_apply(&entry->redo, page))
		return false;
	innodb_stamp_page(page, entry->last_lsn);
	return true;
}

/* For a write that bypasses the buffer pool, and so can be older than the page's redo. */
static struct page_redo
take_older(struct entry *entry, uint64_t lsn)
{
	struct page_redo older = {.discarded = entry->redo.discarded};
	size_t length = 0;

	while (prefix_at(&entry->redo, length).lsn <= lsn)
		length += sizeof(struct record_prefix) + prefix_at(&entry->redo, length).length;
	if (length > 0)
	{
		older.initializes = entry->redo.initializes;
		entry->redo.initializes = false;
	}
	buffer_append(&older.records, entry->redo.records.bytes, length);
	buffer_consume(&entry->redo.records, length);
	entry->redo.discarded = false;
	entry->first_lsn = prefix_at(&entry->redo, 0).lsn;
	counters->pending_redo_bytes -= length;
	return older;
}

struct page_redo
pending_take(uint32_t space, uint32_t number, uint64_t lsn)
{
	struct page_redo redo = {0};
	struct entry *entry;

	pending_lock();
	if ((entry = find(space, number)))
		redo = entry->last_lsn <= lsn ? remove_entry(entry) : take_older(entry, lsn);
	pending_unlock();
	return redo;
}

void
pending_checkpoint(uint64_t lsn)
{
	struct entry *entry;

	pending_lock();
	while ((entry = TAILQ_FIRST(&by_age)) && entry->first_lsn < lsn)
	{
		const uint64_t key = entry->link.key;
		const bool space_exists = hash_find(&spaces, space_of(entry));

		free(remove_entry(entry).records.bytes);
		/* An aborted index build drops dirty pages of a tablespace that stays. */
		if (space_exists)
			add_entry(key, &discarded)->redo.discarded = true;
	}
	pending_unlock();
}

void
pending_add_space(uint32_t space)
{
	pending_lock();
	hash_insert(&spaces, allocate(sizeof(struct hash_link)), space);
	pending_unlock();
}

void
pending_forget_space(uint32_t space)
{
	struct hash_link *link;

	pending_lock();
	link = hash_find(&spaces, space);
	hash_remove(&spaces, link);
	free(link);
	for (struct entry *entry = TAILQ_FIRST(&discarded), *next; entry; entry = next)
	{
		next = TAILQ_NEXT(entry, queue);
		if (space_of(entry) == space)
			remove_entry(entry);
	}
	pending_unlock();
}
