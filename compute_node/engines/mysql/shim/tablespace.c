/*
 * Logs the flushed pages that redo does not explain, as ITEM_PAGE (items.h has the format).
 *
 * Invariant: after a flush, storage's page is the flushed one with its pending redo applied
 * (pending_redo.h). test_mysql_shim_files.py compares the two.
 */
#include "tablespace.h"

#include "local_file.h"
#include "mysqld_symbols.h"
#include "pending_redo.h"
#include "wal.h"

enum {
	PAGE_LSN_AT = 16,
	PAGE_SPACE_AT = 34,
	SPACE_FLAGS_AT = 54, /* in the first page */
	COMPRESSED_SIZE_FLAGS = 0x1E,
	ENCRYPTION_FLAG = 0x2000,
};

/* The longest run of zero words: usually the page's free space. */
static void
find_zeros(const uint8_t *page, uint16_t *start, uint16_t *end)
{
	uint64_t word;

	*start = *end = 0;
	for (uint16_t at = 0, run = 0; at < BLOCK_BYTES; at += sizeof word)
	{
		memcpy(&word, page + at, sizeof word);
		if (word != 0)
			run = at + sizeof word;
		else if (at - run >= *end - *start)
		{
			*start = run;
			*end = at + sizeof word;
		}
	}
}

static void
log_page(uint32_t space, uint32_t number, const uint8_t *flushed, uint8_t *page)
{
	struct
	{
		uint32_t space, number;
		uint16_t zeros_start, zeros_end;
	} head = {.space = space, .number = number};

	_Static_assert(sizeof head == 12, "the fixed fields of ITEM_PAGE");
	memcpy(page, flushed, BLOCK_BYTES);
	pending_lock();
	/* The item replaces all earlier redo of the page, also any that is newer than this write. */
	if (!pending_apply(space, number, page))
		die("page %u of tablespace %u does not fit its redo", number, space);
	find_zeros(page, &head.zeros_start, &head.zeros_end);
	CHECK_INVARIANT(head.zeros_start <= head.zeros_end && head.zeros_end <= BLOCK_BYTES,
					"a run of zeros lies within its page");
	memmove(page + head.zeros_start, page + head.zeros_end, BLOCK_BYTES - head.zeros_end);
	wal_log(WAL_PAGE, ITEM_PAGE, &head, sizeof head, page,
			BLOCK_BYTES - (head.zeros_end - head.zeros_start));
	pending_unlock();
	COUNT(pages_logged, 1);
}

/* Computes storage's version of a page as of `lsn`. False if it is not known. */
static bool
stored_page(const struct file *file, int fd, uint32_t number, uint64_t lsn, uint8_t *page)
{
	const struct page_redo redo = pending_take(file->space, number, lsn);
	bool known = redo.initializes;

	if (known)
		memset(page, 0, BLOCK_BYTES);
	else if (!redo.discarded && !is_hole(file, number))
		known = NEXT(pread)(fd, page, BLOCK_BYTES, (off_t) number * BLOCK_BYTES) == BLOCK_BYTES;
	known = known && page_redo_apply(&redo, page);
	free(redo.records.bytes);
	return known;
}

static void
check_page(const struct file *file, int fd, uint32_t number, const uint8_t *flushed)
{
	uint8_t page[BLOCK_BYTES];

	COUNT(pages_flushed, 1);
	if (!stored_page(file, fd, number, big_endian(flushed + PAGE_LSN_AT, 8), page) ||
		!innodb_pages_equal(page, flushed))
		log_page(file->space, number, flushed, page);
}

/* The first page that is written tells which tablespace a new file holds. */
static void
assign_space(struct file *file, const uint8_t *page)
{
	const uint32_t head[] = {file->number, big_endian(page + PAGE_SPACE_AT, 4), NO_SPACE};

	file->space = head[1];
	pending_add_space(file->space);
	wal_log(WAL_METADATA, ITEM_SPACE, head, sizeof head, NULL, 0);
}

static void
write_page(struct file *file, int fd, uint32_t number, const uint8_t *page)
{
	/* Per page, so that a removal or a fetch never comes between the check and the write. */
	pthread_mutex_lock(&file->lock);
	if (!file->removed && file->space == NO_SPACE && !is_zeros(page, BLOCK_BYTES))
		assign_space(file, page);
	if (!file->removed && file->space != NO_SPACE)
	{
		if (big_endian(page + PAGE_SPACE_AT, 4) != file->space && !is_zeros(page, BLOCK_BYTES))
			die("InnoDB wrote a page of another tablespace to %s", file->name);
		if (wal_attached())
			check_page(file, fd, number, page);
	}
	write_locally(file, fd, page, BLOCK_BYTES, (uint64_t) number * BLOCK_BYTES);
	pthread_mutex_unlock(&file->lock);
}

static bool
is_compressed_or_encrypted(const uint8_t *first_page, size_t length)
{
	return length >= SPACE_FLAGS_AT + 4 &&
		   big_endian(first_page + SPACE_FLAGS_AT, 4) & (COMPRESSED_SIZE_FLAGS | ENCRYPTION_FLAG);
}

bool
tablespace_write(struct file *file, int fd, const uint8_t *pages, size_t length, uint64_t offset)
{
	/* A new file's first page precedes all its redo, so only the statement fails. */
	if (offset == 0 && is_compressed_or_encrypted(pages, length))
	{
		session_report_unsupported("compressed or encrypted tables on a Boreal volume");
		return refuse("a compressed or encrypted tablespace", file->name) == 0;
	}
	if (offset % BLOCK_BYTES || length % BLOCK_BYTES)
		die("InnoDB wrote part of a page to %s; page compression is not supported", file->name);
	pthread_mutex_lock(&file->lock);
	if (offset + length > file->size)
		resize_file(file, fd, offset + length);
	pthread_mutex_unlock(&file->lock);
	for (size_t done = 0; done < length; done += BLOCK_BYTES)
		write_page(file, fd, (offset + done) / BLOCK_BYTES, pages + done);
	pace_writeback(file, fd, length);
	return true;
}

bool
tablespace_resize(struct file *file, int fd, uint64_t size)
{
	/* Pending redo would outlive the pages. InnoDB truncates by replacing the file. */
	if (size < file_size(file) && file->space != NO_SPACE)
		return refuse("shrinking a tablespace", file->name) == 0;
	pthread_mutex_lock(&file->lock);
	resize_file(file, fd, size);
	pthread_mutex_unlock(&file->lock);
	return true;
}
