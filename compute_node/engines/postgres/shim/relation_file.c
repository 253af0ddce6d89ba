#include "relation_file.h"

#include <fcntl.h>

#include "agent_client.h"
#include "cache_reuse.h"
#include "disk_space.h"
#include "interrupts.h"
#include "invalidation.h"
#include "last_written.h"
#include "page_miss.h"
#include "pg_symbols.h"
#include "prefetch_hints.h"

enum { MAX_FILES = 65536, BACKPRESSURE_US = 2000 };
enum { DEFAULTTABLESPACE_OID = 1663, GLOBALTABLESPACE_OID = 1664 };
enum { VISIBILITYMAP_FORKNUM = 2, INIT_FORKNUM = 3 };

static struct relation_file files[MAX_FILES]; /* by descriptor; forked children inherit both */
static bool eviction_enabled;

EXPORT const struct placeholder_hooks *boreal_placeholder_hooks;

void
relation_file_init(void)
{
	eviction_enabled = getenv("BOREAL_CACHE_LIMITED") != NULL;
	if (eviction_enabled && !invalidations)
		die("BOREAL_CACHE_LIMITED is set, but the invalidation counter file is missing");
}

/* ---- paths and descriptors ------------------------------------------------------------------- */

static bool
skip_prefix(const char **at, const char *prefix)
{
	size_t length = strlen(prefix);

	if (strncmp(*at, prefix, length) != 0)
		return false;
	*at += length;
	return true;
}

static bool
parse_number(const char **at, uint32_t *number)
{
	uint64_t value = 0;
	const char *digit = *at;

	for (; *digit >= '0' && *digit <= '9' && value <= UINT32_MAX; digit++)
		value = value * 10 + (uint64_t) (*digit - '0');
	if (digit == *at || value > UINT32_MAX)
		return false;
	*at = digit;
	*number = (uint32_t) value;
	return true;
}

/* base/DATABASE/RELATION[_vm|_init][.SEGMENT] or global/RELATION..., relative to PGDATA. */
bool
parse_relation_path(const char *at, struct relation_file *file)
{
	struct page_tag *start = &file->start;
	uint32_t segment = 0;

	*file = (struct relation_file){.start.tablespace = GLOBALTABLESPACE_OID, .tracked = true};
	skip_prefix(&at, "./");
	if (skip_prefix(&at, "base/"))
	{
		start->tablespace = DEFAULTTABLESPACE_OID;
		if (!parse_number(&at, &start->database) || !skip_prefix(&at, "/"))
			return false;
	}
	else if (!skip_prefix(&at, "global/"))
		return false;
	if (!parse_number(&at, &start->relation))
		return false;
	if (skip_prefix(&at, "_vm"))
		start->fork = VISIBILITYMAP_FORKNUM;
	else if (skip_prefix(&at, "_init"))
		start->fork = INIT_FORKNUM;
	if (skip_prefix(&at, ".") && !parse_number(&at, &segment))
		return false;
	start->block = segment * RELSEG_SIZE;
	return *at == '\0';
}

bool
relation_on_open(int fd, const char *path, int flags)
{
	struct relation_file file;
	const bool is_relation = parse_relation_path(path, &file);

	if (fd >= MAX_FILES)
		return !is_relation;
	file.tracked = is_relation;
	file.writable = (flags & O_ACCMODE) == O_RDWR;
	files[fd] = file;
	return true;
}

void
relation_on_close(int fd)
{
	if (relation_of(fd))
		files[fd].tracked = false;
}

const struct relation_file *
relation_of(int fd)
{
	return fd >= 0 && fd < MAX_FILES && files[fd].tracked ? &files[fd] : NULL;
}

static struct page_tag
tag_at(const struct relation_file *file, off_t offset)
{
	struct page_tag tag = file->start;

	tag.block += (uint32_t) (offset / BLCKSZ);
	return tag;
}

/* ---- reads and writes ------------------------------------------------------------------------ */

static bool
is_shared_buffer(const void *address)
{
	return (uintptr_t) address - (uintptr_t) *pg.BufferBlocks < (uintptr_t) *pg.NBuffers * BLCKSZ;
}

/* Whether the files have grown by more than the agent allowed when it last measured them. */
static bool
eviction_lags(void)
{
	const uint64_t limit =
		eviction_enabled ? __atomic_load_n(&invalidations->growth_limit, __ATOMIC_RELAXED) : 0;

	return limit && __atomic_load_n(&invalidations->grown_bytes, __ATOMIC_RELAXED) > limit;
}

static void
count_growth(size_t length)
{
	if (eviction_enabled)
		__atomic_fetch_add(&invalidations->grown_bytes, length, __ATOMIC_RELAXED);
}

/* Backpressure acts like a slow disk, and ends: eviction may need a lock that the caller holds. */
void
before_growth(size_t length)
{
	count_growth(length);
	for (size_t done = 0; done < length && eviction_lags(); done += BLCKSZ)
		usleep(BACKPRESSURE_US);
}

static bool
may_cache(void)
{
	enum { PAGES_PER_CHECK = 64 };
	static unsigned pages;
	static bool allowed;

	if (pages++ % PAGES_PER_CHECK == 0)
		allowed = has_space_for_cache();
	return allowed && !eviction_lags();
}

/* Failure is harmless, but a partial page would later be taken for a whole one. */
static void
cache_page(int fd, const struct page_tag *tag, const char *page, off_t offset)
{
	ssize_t written;

	count_growth(BLCKSZ);
	advance_max_lsn_to(last_written_lsn(tag));
	written = counted_write(fd, page, BLCKSZ, offset);
	note_file_write(tag);
	if (written <= 0 || written == BLCKSZ)
		return;
	if (NEXT(pwrite)(fd, zero_page, (size_t) written, offset) != written)
		die("cannot undo a partial page write to a relation file");
}

static bool
is_hole(int fd, off_t offset)
{
	static char block[BLCKSZ];

	return NEXT(pread)(fd, block, BLCKSZ, offset) == BLCKSZ && is_zeros(block, BLCKSZ);
}

/* Replaces the missing pages in `length` bytes that were read at `offset`. */
static bool
fill_holes(int fd, char *buffer, size_t length, off_t offset)
{
	const off_t end = offset + (off_t) length;
	const struct placeholder_hooks *placeholders =
		is_shared_buffer(buffer) ? boreal_placeholder_hooks : NULL;

	for (off_t block_start = offset - offset % BLCKSZ; block_start < end; block_start += BLCKSZ)
	{
		const off_t from = offset > block_start ? offset : block_start;
		const off_t to = end < block_start + BLCKSZ ? end : block_start + BLCKSZ;
		const size_t part = (size_t) (to - from);
		const struct page_tag tag = tag_at(&files[fd], block_start);
		char *const place = buffer + (from - offset);
		const char *page;

		if (!is_zeros(place, part) || (part < BLCKSZ && !is_hole(fd, block_start)))
			continue;
		if (placeholders && placeholders->fill(place))
			continue;
		is_reading_buffer = is_shared_buffer(buffer);
		page =
			get_missing_page(fd, block_start, &tag, placeholders ? placeholders->await(place) : 0);
		is_reading_buffer = false;
		if (!page)
			return false;
		if (is_zeros(page, BLCKSZ))
			continue;
		memcpy(place, page + (from - block_start), part);
		if (files[fd].writable && is_shared_buffer(buffer) && may_cache())
			cache_page(fd, &tag, page, block_start);
	}
	return true;
}

/* Blocks eviction of these bytes (F_RDLCK, F_WRLCK), or allows it again (F_UNLCK). */
static bool
lock_range(int fd, short type, off_t offset, size_t length)
{
	struct flock range = {
		.l_type = type, .l_whence = SEEK_SET, .l_start = offset, .l_len = (off_t) length};
	const int error = errno;

	while (fcntl(fd, F_OFD_SETLKW, &range) < 0)
		if (errno != EINTR)
			return false;
	errno = error;
	return true;
}

ssize_t
relation_read(int fd, void *buffer, size_t length, off_t offset)
{
	const uint64_t before = eviction_enabled ? eviction_count() : 0;
	ssize_t got = NEXT(pread)(fd, buffer, length, offset);

	/* As in a seqlock: Arm could otherwise load the count before the bytes that were read. */
	__atomic_thread_fence(__ATOMIC_ACQUIRE);
	if (eviction_enabled && got > 0 && (before % 2 || eviction_count() != before))
	{
		if (!lock_range(fd, F_RDLCK, offset, length))
			return -1;
		got = NEXT(pread)(fd, buffer, length, offset);
		lock_range(fd, F_UNLCK, offset, length);
	}
	return got <= 0 || fill_holes(fd, buffer, (size_t) got, offset) ? got : -1;
}

ssize_t
relation_write(int fd, const void *buffer, size_t length, off_t offset)
{
	const int error = errno;
	ssize_t written;

	/* PostgreSQL gives every write its offset, so this may move the file's position. */
	if (eviction_enabled && lseek(fd, offset, SEEK_DATA) != offset)
		before_growth(length);
	errno = error; /* PostgreSQL takes a short write without one for ENOSPC */
	if (eviction_enabled && !lock_range(fd, F_WRLCK, offset, length))
		return -1;
	advance_max_lsn();
	written = counted_write(fd, buffer, length, offset);
	for (off_t at = offset - offset % BLCKSZ; at < offset + (off_t) length; at += BLCKSZ)
	{
		const struct page_tag tag = tag_at(&files[fd], at);

		note_file_write(&tag);
	}
	if (eviction_enabled)
		lock_range(fd, F_UNLCK, offset, length);
	return written;
}

bool
relation_prefetch(int fd, off_t offset)
{
	const struct page_tag tag = tag_at(&files[fd], offset);

	if (!invalidations || next_data(fd, offset) <= offset)
		return false;
	add_hint(&tag);
	return true;
}

/* ---- truncations ----------------------------------------------------------------------------- */

bool
before_truncation(const struct relation_file *file, off_t length)
{
	const struct page_tag first_lost = tag_at(file, length + BLCKSZ - 1);

	advance_max_lsn();
	return agent_call(TRUNCATE, &first_lost);
}

/* Invalidates prefetched pages before PostgreSQL can put a new block where an old one was. */
int
after_truncation(int result)
{
	boreal_note_file_change();
	if (invalidations)
		__atomic_fetch_add(&invalidations->truncations, 1, __ATOMIC_SEQ_CST);
	return result;
}
