/* Interposers for the libc functions with which PostgreSQL accesses files. */
#include "common.h"

#include <fcntl.h>
#include <stdarg.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/uio.h>

#include "agent_client.h"
#include "cache_reuse.h"
#include "decoding.h"
#include "handover.h"
#include "relation_file.h"
#include "wal_copy.h"

EXPORT int
open(const char *path, int flags, ...)
{
	mode_t mode = 0;
	int fd;

	if (flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE)
	{
		va_list rest;

		va_start(rest, flags);
		mode = (mode_t) va_arg(rest, int);
		va_end(rest);
	}
	fd = NEXT(open)(path, flags, mode);
	if (shim_enabled() && fd < 0 && errno == ENOENT && restore_wal_segment(path, flags))
		fd = NEXT(open)(path, flags, mode);
	if (!shim_enabled() || fd < 0)
		return fd;
	if (!relation_on_open(fd, path, flags))
	{
		NEXT(close)(fd);
		errno = EMFILE;
		return -1;
	}
	decoding_on_open(fd, path, flags);
	wal_copy_on_open(fd, path, flags);
	return fd;
}

EXPORT int
close(int fd)
{
	relation_on_close(fd);
	handover_on_close(fd);
	wal_copy_on_close(fd);
	return NEXT(close)(fd);
}

EXPORT ssize_t
pread(int fd, void *buffer, size_t length, off_t offset)
{
	const struct relation_file *file = relation_of(fd);
	ssize_t got;

	if (!file && !wait_before_wal_read(fd, offset, length))
		return -1;
	if (!file)
		return NEXT(pread)(fd, buffer, length, offset);
	got = relation_read(fd, buffer, length, offset);
	for (ssize_t at = 0; file->writable && at + BLCKSZ <= got; at += BLCKSZ)
		clear_dead_hints((char *) buffer + at);
	return got;
}

/* From version 17, a scan can read several blocks at once. */
EXPORT ssize_t
preadv(int fd, const struct iovec *parts, int count, off_t offset)
{
	ssize_t total = 0;

	if (!relation_of(fd))
		return NEXT(preadv)(fd, parts, count, offset);
	for (const struct iovec *part = parts; part < parts + count; part++)
	{
		const ssize_t got = pread(fd, part->iov_base, part->iov_len, offset + total);

		if (got < 0)
			return -1;
		total += got;
		if ((size_t) got < part->iov_len)
			break;
	}
	return total;
}

/* A read that the shim does not fill would take a hole for an empty page, and lose its rows. */
static bool
refuses_read(int fd, const char *function)
{
	if (!relation_of(fd))
		return false;
	dprintf(STDERR_FILENO, "boreal: %s() cannot read a relation file, which has holes\n", function);
	errno = ENOTSUP;
	return true;
}

EXPORT ssize_t
readv(int fd, const struct iovec *parts, int count)
{
	return refuses_read(fd, __func__) ? -1 : NEXT(readv)(fd, parts, count);
}

EXPORT ssize_t
preadv2(int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
	return refuses_read(fd, __func__) ? -1 : NEXT(preadv2)(fd, parts, count, offset, flags);
}

EXPORT ssize_t
copy_file_range(int fd, off64_t *from, int target, off64_t *to, size_t length, unsigned flags)
{
	return refuses_read(fd, __func__) ? -1
									  : NEXT(copy_file_range)(fd, from, target, to, length, flags);
}

EXPORT ssize_t
sendfile(int target, int fd, off_t *offset, size_t length)
{
	return refuses_read(fd, __func__) ? -1 : NEXT(sendfile)(target, fd, offset, length);
}

EXPORT void *
mmap(void *address, size_t length, int protection, int flags, int fd, off_t offset)
{
	return refuses_read(fd, __func__) ? MAP_FAILED
									  : NEXT(mmap)(address, length, protection, flags, fd, offset);
}

EXPORT ssize_t
read(int fd, void *buffer, size_t length)
{
	off_t offset;
	ssize_t got;

	if (!relation_of(fd))
		return NEXT(read)(fd, buffer, length);
	offset = lseek(fd, 0, SEEK_CUR);
	got = relation_read(fd, buffer, length, offset);
	if (got > 0)
		lseek(fd, offset + got, SEEK_SET);
	return got;
}

/* Safe in a signal handler: the postmaster resolves NEXT when it writes its lock file. */
EXPORT ssize_t
write(int fd, const void *buffer, size_t length)
{
	if (wal_copy_append_hole(fd, buffer, length))
		return (ssize_t) length;
	return NEXT(write)(fd, buffer, length);
}

EXPORT ssize_t
pwrite(int fd, const void *buffer, size_t length, off_t offset)
{
	if (!relation_of(fd))
		return NEXT(pwrite)(fd, buffer, length, offset);
	wait_before_page_write();
	return relation_write(fd, buffer, length, offset);
}

static bool
are_zeros(const struct iovec *parts, int count)
{
	for (const struct iovec *part = parts; part < parts + count; part++)
		if (part->iov_len && !is_zeros(part->iov_base, part->iov_len))
			return false;
	return true;
}

/* mdzeroextend adds a few blocks of zeros with this, and more with posix_fallocate. */
EXPORT ssize_t
pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
	ssize_t total = 0;

	if (!relation_of(fd) || are_zeros(parts, count))
	{
		for (const struct iovec *part = parts; relation_of(fd) && part < parts + count; part++)
			before_growth(part->iov_len);
		total = NEXT(pwritev)(fd, parts, count, offset);
		if (relation_of(fd))
			boreal_note_file_change();
		return total;
	}
	for (const struct iovec *part = parts; part < parts + count; part++)
	{
		const ssize_t written = pwrite(fd, part->iov_base, part->iov_len, offset + total);

		if (written < 0)
			return -1;
		total += written;
		if ((size_t) written < part->iov_len)
			break;
	}
	return total;
}

EXPORT int
posix_fallocate(int fd, off_t offset, off_t length)
{
	int error;

	if (!relation_of(fd))
		return NEXT(posix_fallocate)(fd, offset, length);
	before_growth((size_t) length);
	error = NEXT(posix_fallocate)(fd, offset, length);
	boreal_note_file_change();
	return error;
}

EXPORT int
posix_fadvise(int fd, off_t offset, off_t length, int advice)
{
	bool all_missing = relation_of(fd) && advice == POSIX_FADV_WILLNEED && length > 0 &&
					   length <= MAX_WINDOW * BLCKSZ;

	for (off_t at = 0, end = all_missing ? length : 0; at < end; at += BLCKSZ)
		all_missing &= relation_prefetch(fd, offset + at);
	return all_missing ? 0 : NEXT(posix_fadvise)(fd, offset, length, advice);
}

EXPORT int
ftruncate(int fd, off_t length)
{
	const struct relation_file *file = relation_of(fd);

	if (!file)
		return NEXT(ftruncate)(fd, length);
	return before_truncation(file, length) ? after_truncation(NEXT(ftruncate)(fd, length)) : -1;
}

/* A drop truncates and unlinks each possible fork. Most are absent or empty, and lose no block. */
static bool
before_path_truncation(const char *path, const struct relation_file *file, off_t length)
{
	struct stat status;

	if (stat(path, &status) == 0 ? status.st_size > length : errno != ENOENT)
		return before_truncation(file, length);
	advance_max_lsn();
	return true;
}

EXPORT int
truncate(const char *path, off_t length)
{
	struct relation_file file;

	if (!shim_enabled() || !parse_relation_path(path, &file))
		return NEXT(truncate)(path, length);
	if (!before_path_truncation(path, &file, length))
		return -1;
	return after_truncation(NEXT(truncate)(path, length));
}

EXPORT int
unlink(const char *path)
{
	struct relation_file file;

	if (!shim_enabled() || !parse_relation_path(path, &file))
		return NEXT(unlink)(path);
	return before_path_truncation(path, &file, 0) ? after_truncation(NEXT(unlink)(path)) : -1;
}

/*
 * PostgreSQL saves a replication slot's state before it releases the catalog rows and the WAL that
 * the older state needs. Local files are not durable, so this returns once the volume has the
 * state. Dropping a slot succeeds whatever the agent responds.
 */
EXPORT int
rename(const char *from, const char *to)
{
	static const char slots[] = "pg_replslot/", state[] = "/state";
	static const struct page_tag none;
	const int result = NEXT(rename)(from, to);

	if (result != 0 || !shim_enabled() || strncmp(to, slots, sizeof slots - 1) != 0)
		return result;
	return agent_call(SLOTS_CHANGED, &none) ||
				   strcmp(to + strlen(to) - (sizeof state - 1), state) != 0
			   ? 0
			   : -1;
}
