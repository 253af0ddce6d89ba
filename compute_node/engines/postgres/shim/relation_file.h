/*
 * Relation files as a cache of the volume. They are sparse files of the right length, and a block
 * that reads as all zeros is missing: it is fetched and returned in place of the zeros.
 *
 *  - A fetched page is stored in the file only if it is read into a shared buffer. Then no other
 *    process writes that block meanwhile, and no WAL record for it is skipped. Other reads bypass
 *    the buffer manager (copydir, init forks, base backups, pg_prewarm's `read` mode). Storing
 *    their page could leave a stale one in the file, so only the caller gets it.
 *  - In recovery a page is read at the replay LSN, never from the future. For a writer the agent
 * knows the LSN to read at, but not what was truncated since. So the agent acknowledges every
 * truncation and unlink before it happens; without the acknowledgement the file stays as it is.
 *  - A page that cannot be fetched is an error: never zeros, never a short read.
 *  - Eviction (pages/cache.py) punches holes into open files under a byte-range lock, which every
 *    write takes too. A read that may have seen a half-punched hole is repeated under that lock.
 */
#pragma once
#include "common.h"

struct relation_file
{
	struct page_tag start; /* the first block of this segment */
	bool tracked, writable;
};

void relation_file_init(void);

/* False for other files, including temporary relations and free space maps. */
bool parse_relation_path(const char *path, struct relation_file *file);

/* False if it is a relation file and `fd` is too high to be tracked. */
bool relation_on_open(int fd, const char *path, int flags);
void relation_on_close(int fd);

/* NULL unless `fd` is an open relation file. */
const struct relation_file *relation_of(int fd);

/* For descriptors of relation files only. */
ssize_t relation_read(int fd, void *buffer, size_t length, off_t offset);
ssize_t relation_write(int fd, const void *buffer, size_t length, off_t offset);

/* Call before a relation file gets `length` more bytes on disk. It waits while eviction lags. */
void before_growth(size_t length);

/* Hints that the block at `offset` will be read; false if it is not missing. */
bool relation_prefetch(int fd, off_t offset);

/* Call around a truncation to `length` bytes, or an unlink. after_truncation returns `result`. */
bool before_truncation(const struct relation_file *file, off_t length);
int after_truncation(int result);
