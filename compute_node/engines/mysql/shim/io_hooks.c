/* Interposers for the libc functions that read, write, resize and sync open files. */
#include "common.h"

#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/uio.h>

#include "binlog_sync.h"
#include "group_commit.h"
#include "lease.h"
#include "local_file.h"
#include "page_miss.h"
#include "plain_file.h"
#include "redo_capture.h"
#include "tablespace.h"
#include "wal.h"

/* All supported platforms have a 64-bit off_t, so these are the same functions. */
#define ALIAS_64(name) EXPORT __typeof__(name##64) name##64 __attribute__((alias(#name)))

enum { TEMPORARY_TABLESPACE_BYTES = 12 << 20 }; /* at a start (innodb_temp_data_file_path) */

static bool redo_omitted;

/* Makes the local file right for a read. */
static bool
prepare_read(struct file *file, int fd, uint64_t offset, uint64_t length)
{
	if (file->kind == FILE_REDO && offset + length > LOG_FILE_HEADER &&
		__atomic_load_n(&redo_omitted, __ATOMIC_RELAXED))
		die("InnoDB reads its redo back, which is not kept locally");
	if (file->kind == FILE_BINLOG)
		binlog_note_read(file, offset + length);
	return fill_holes(file, fd, offset, length);
}

EXPORT ssize_t
pread(int fd, void *buffer, size_t length, off_t offset)
{
	struct file *file = descriptor_get(fd).file;
	ssize_t got = -1;

	if (!file || offset < 0)
		return NEXT(pread)(fd, buffer, length, offset);
	pthread_rwlock_rdlock(&file->eviction_lock);
	if (read_uncached(file, buffer, offset, length))
		got = length;
	else if (prepare_read(file, fd, offset, length))
		got = NEXT(pread)(fd, buffer, length, offset);
	pthread_rwlock_unlock(&file->eviction_lock);
	return got;
}
ALIAS_64(pread);

EXPORT ssize_t
read(int fd, void *buffer, size_t length)
{
	struct file *file = descriptor_get(fd).file;
	ssize_t got = -1;

	if (!file)
		return hold_for_lease(fd, NEXT(read)(fd, buffer, length));
	pthread_rwlock_rdlock(&file->eviction_lock);
	if (prepare_read(file, fd, lseek(fd, 0, SEEK_CUR), length))
		got = NEXT(read)(fd, buffer, length);
	pthread_rwlock_unlock(&file->eviction_lock);
	return got;
}

/* What _FORTIFY_SOURCE makes of those. */
EXPORT ssize_t
__pread64_chk(int fd, void *buffer, size_t length, off_t offset, size_t capacity)
{
	if (length > capacity)
		abort();
	return pread(fd, buffer, length, offset);
}

EXPORT ssize_t
__read_chk(int fd, void *buffer, size_t length, size_t capacity)
{
	if (length > capacity)
		abort();
	return read(fd, buffer, length);
}

static bool
write_file(struct file *file, int fd, const void *bytes, size_t length, uint64_t offset)
{
	if (file->kind == FILE_TABLESPACE)
		return tablespace_write(file, fd, bytes, length, offset);
	if (file->kind != FILE_REDO)
		return plain_write(file, fd, bytes, length, offset);
	if (wal_attached())
		redo_capture(bytes, length, offset);
	/* Every start gets a new redo file, so only the headers are worth a write. */
	if (offset < LOG_FILE_HEADER)
		write_locally(file, fd, bytes, length, offset);
	else
		__atomic_store_n(&redo_omitted, true, __ATOMIC_RELAXED);
	return true;
}

/*
 * Each start fills a new temporary tablespace with zeros, which need no space. Its later growth is
 * written, so that a full disk fails the statement that causes it.
 */
static bool
appends_initial_zeros(int fd, const void *bytes, size_t length, off_t offset)
{
	struct stat written, temporary;

	return shim_enabled() && length >= BLOCK_BYTES &&
		   offset + length <= TEMPORARY_TABLESPACE_BYTES && is_zeros(bytes, length) &&
		   fstat(fd, &written) == 0 && written.st_size == offset &&
		   stat("ibtmp1", &temporary) == 0 && temporary.st_dev == written.st_dev &&
		   temporary.st_ino == written.st_ino;
}

EXPORT ssize_t
pwrite(int fd, const void *bytes, size_t length, off_t offset)
{
	struct file *file = descriptor_get(fd).file;

	if (!file && appends_initial_zeros(fd, bytes, length, offset))
		return NEXT(ftruncate)(fd, offset + length) < 0 ? -1 : (ssize_t) length;
	if (!file || length == 0 || offset < 0)
		return NEXT(pwrite)(fd, bytes, length, offset);
	return write_file(file, fd, bytes, length, offset) ? (ssize_t) length : -1;
}
ALIAS_64(pwrite);

EXPORT ssize_t
write(int fd, const void *bytes, size_t length)
{
	const struct descriptor descriptor = descriptor_get(fd);
	off_t end;

	if (!descriptor.file)
		wal_wait_before_reply(fd, binlog_read_position());
	if (!descriptor.file || length == 0)
		return NEXT(write)(fd, bytes, length);
	if ((end = lseek(fd, length, descriptor.append ? SEEK_END : SEEK_CUR)) < 0)
		return -1;
	if (write_file(descriptor.file, fd, bytes, length, end - length))
		return length;
	lseek(fd, end - length, SEEK_SET);
	return -1;
}

/*
 * Local files are a cache, so nothing is synced to disk. A commit waits once, at the binlog's sync:
 * its prepare is earlier in the same WAL. A statement that syncs only redo waits before its reply.
 */
EXPORT int
fsync(int fd)
{
	const struct file *file = descriptor_get(fd).file;

	if (!shim_enabled())
		return NEXT(fsync)(fd);
	if (file && file->kind == FILE_BINLOG)
		group_commit_sync(file);
	else if (file && file->kind != FILE_TABLESPACE)
		wal_sync_before_reply(wal_position());
	return 0;
}

EXPORT int
fdatasync(int fd)
{
	return shim_enabled() ? fsync(fd) : NEXT(fdatasync)(fd);
}

EXPORT int
ftruncate(int fd, off_t size)
{
	struct file *file = descriptor_get(fd).file;

	if (!file || file->kind == FILE_REDO || size < 0)
		return NEXT(ftruncate)(fd, size);
	if (file->kind == FILE_TABLESPACE)
		return tablespace_resize(file, fd, size) ? 0 : -1;
	return plain_resize(file, fd, size) ? 0 : -1;
}
ALIAS_64(ftruncate);

/* Only a redo file's header is written, so its size takes no space. */
static int
extend_sparsely(int fd, off_t size)
{
	struct stat status;

	if (fstat(fd, &status) < 0)
		return -1;
	return size <= status.st_size ? 0 : NEXT(ftruncate)(fd, size);
}

EXPORT int
fallocate(int fd, int mode, off_t offset, off_t length)
{
	const struct file *file = descriptor_get(fd).file;

	if (!file)
		return NEXT(fallocate)(fd, mode, offset, length);
	if (file->kind == FILE_REDO)
		return extend_sparsely(fd, offset + length);
	/* Only extension. Without hole punching, InnoDB does not compress pages. */
	if (mode != 0 && (mode != FALLOC_FL_ZERO_RANGE || (uint64_t) offset < file_size(file)))
	{
		errno = EOPNOTSUPP;
		return -1;
	}
	return (uint64_t) (offset + length) <= file_size(file) ? 0 : ftruncate(fd, offset + length);
}
ALIAS_64(fallocate);

EXPORT int
posix_fallocate(int fd, off_t offset, off_t length)
{
	if (!descriptor_get(fd).file)
		return NEXT(posix_fallocate)(fd, offset, length);
	return fallocate(fd, 0, offset, length) < 0 ? errno : 0;
}
ALIAS_64(posix_fallocate);

/* mysqld has the following, but does not use them on the volume. They would bypass the WAL. */
static void
forbid(const char *call, int fd)
{
	const struct file *file = descriptor_get(fd).file;

	if (file)
		die("%s() on %s would bypass the volume", call, file->name);
}

EXPORT ssize_t
writev(int fd, const struct iovec *parts, int count)
{
	forbid(__func__, fd);
	return NEXT(writev)(fd, parts, count);
}

EXPORT ssize_t
pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
	forbid(__func__, fd);
	return NEXT(pwritev)(fd, parts, count, offset);
}
ALIAS_64(pwritev);

EXPORT ssize_t
sendfile(int to, int from, off_t *offset, size_t length)
{
	forbid(__func__, to);
	forbid(__func__, from);
	return NEXT(sendfile)(to, from, offset, length);
}
ALIAS_64(sendfile);

EXPORT ssize_t
splice(int from, loff_t *from_offset, int to, loff_t *to_offset, size_t length, unsigned flags)
{
	forbid(__func__, to);
	forbid(__func__, from);
	return NEXT(splice)(from, from_offset, to, to_offset, length, flags);
}

EXPORT void *
mmap64(void *address, size_t length, int protection, int flags, int fd, off_t offset)
{
	if (!(flags & MAP_ANONYMOUS))
		forbid(__func__, fd);
	return mmap(address, length, protection, flags, fd, offset);
}

EXPORT FILE *
fdopen(int fd, const char *mode)
{
	forbid(__func__, fd);
	return NEXT(fdopen)(fd, mode);
}
