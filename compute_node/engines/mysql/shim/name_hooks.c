/* Interposers for the libc functions that open, close, rename and remove files and directories. */
#include "common.h"

#include <stdarg.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include "page_miss.h"
#include "wal.h"

/* With the file table's lock. A file that the volume lacks is only read, unless it is empty. */
static int
open_unknown(const char *path, const char *name, int flags, mode_t mode)
{
	const int fd = NEXT(open)(path, flags & ~O_APPEND, mode);

	if (fd < 0 || ((flags & O_ACCMODE) == O_RDONLY && !(flags & O_CREAT)))
		return fd;
	if (lseek(fd, 0, SEEK_END) != 0)
	{
		NEXT(close)(fd);
		return refuse("writing to a file that was copied into the data directory", name);
	}
	if (initial_size(name) > 0 && NEXT(ftruncate)(fd, initial_size(name)) < 0)
		die("cannot write %s in the data directory: %m", name);
	descriptor_set(fd, (struct descriptor){.file = file_create(name, initial_size(name)),
										   .append = flags & O_APPEND});
	return fd;
}

/* With the file table's lock. */
static int
open_known(const char *path, struct file *file, int flags, mode_t mode)
{
	/* Filling a hole writes at an offset, whatever the caller wants the descriptor for. */
	const int fd = NEXT(open)(path, (flags & ~(O_ACCMODE | O_APPEND | O_TRUNC)) | O_RDWR, mode);

	if (fd >= 0)
		descriptor_set(fd, (struct descriptor){.file = file, .append = flags & O_APPEND});
	return fd;
}

/*
 * MySQL opens its general and slow logs by their real paths, which a file in memory lacks. So the
 * agent puts an empty file at such a path, and the link to the spool beside it (log_spool.py).
 */
static int
open_local(const char *path, int flags, mode_t mode)
{
	char spool[PATH_MAX];

	if (flags & O_APPEND && snprintf(spool, sizeof(spool), "%s.spool", path) < PATH_MAX &&
		access(spool, F_OK) == 0)
		return NEXT(open)(spool, flags & ~O_NOFOLLOW, mode);
	return NEXT(open)(path, flags, mode);
}

static int
open_file(const char *path, int flags, mode_t mode)
{
	char buffer[PATH_MAX];
	const char *name = name_of(path, buffer);
	const enum file_kind kind = boreal_file_kind(name);
	struct file *file;
	int fd;

	if (kind == FILE_LOCAL && shim_enabled() && flags & O_CREAT && has_tablespace_suffix(path))
		return refuse("a tablespace outside the data directory", path);
	if (kind == FILE_LOCAL)
		return open_local(path, flags, mode);
	flags &= ~(O_DIRECT | O_SYNC);
	file_table_lock();
	file = kind == FILE_REDO ? &redo_file : file_find(name);
	fd = file ? open_known(path, file, flags, mode) : open_unknown(path, name, flags, mode);
	file_table_unlock();
	if (fd >= 0 && file && flags & O_TRUNC && ftruncate(fd, 0) < 0)
	{
		close(fd);
		return -1;
	}
	return fd;
}

EXPORT int
open(const char *path, int flags, ...)
{
	va_list arguments;
	mode_t mode = 0;

	va_start(arguments, flags);
	if (flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE)
		mode = va_arg(arguments, mode_t);
	va_end(arguments);
	return open_file(path, flags, mode);
}
EXPORT __typeof__(open64) open64 __attribute__((alias("open")));

/* What _FORTIFY_SOURCE makes of it. */
EXPORT int
__open64_2(const char *path, int flags)
{
	return open_file(path, flags, 0);
}

/* Makes `fd` stand for what `original` does. */
static int
copy_descriptor(int original, int fd)
{
	if (fd >= 0 && (descriptor_get(original).file || descriptor_get(fd).file))
	{
		file_table_lock();
		descriptor_set(fd, descriptor_get(original));
		file_table_unlock();
	}
	return fd;
}

EXPORT int
close(int fd)
{
	const struct descriptor closed = descriptor_get(fd);

	if (closed.file || closed.has_carrier)
	{
		file_table_lock();
		descriptor_set(fd, (struct descriptor){0});
		file_table_unlock();
	}
	if (closed.has_carrier)
		NEXT(close)(closed.carrier);
	return NEXT(close)(fd);
}

EXPORT int
dup(int fd)
{
	return copy_descriptor(fd, NEXT(dup)(fd));
}

EXPORT int
dup2(int fd, int copy)
{
	return copy_descriptor(fd, NEXT(dup2)(fd, copy));
}

/* stdio bypasses the interposers. InnoDB uses it to read each tablespace's first page. */
EXPORT FILE *
fopen(const char *path, const char *mode)
{
	char buffer[PATH_MAX];
	const char *name = name_of(path, buffer);
	const enum file_kind kind = boreal_file_kind(name);

	if (kind == FILE_LOCAL)
		return NEXT(fopen)(path, mode);
	if (strpbrk(mode, "wa+"))
	{
		refuse("writing to the volume through stdio", name);
		return NULL;
	}
	if (!fill_path(path, 0, kind == FILE_TABLESPACE ? HEADER_BLOCKS * BLOCK_BYTES : WHOLE_FILE))
		return NULL;
	return NEXT(fopen)(path, mode);
}
EXPORT __typeof__(fopen64) fopen64 __attribute__((alias("fopen")));

/* InnoDB offers page compression only where the file system's blocks are smaller than a page. */
static int
stat_file(const char *path, struct stat64 *status)
{
	const int result = syscall(SYS_newfstatat, AT_FDCWD, path, status, 0);

	if (result == 0 && shim_enabled() && has_tablespace_suffix(path))
		status->st_blksize = BLOCK_BYTES;
	return result;
}

/* A program has one of these two, depending on the glibc it was built with. */
EXPORT int stat64_hook(const char *path, struct stat64 *status) __asm__("stat64");
EXPORT int xstat64_hook(int version, const char *path, struct stat64 *status) __asm__("__xstat64");

int
stat64_hook(const char *path, struct stat64 *status)
{
	return stat_file(path, status);
}

int
xstat64_hook(int version __attribute__((unused)), const char *path, struct stat64 *status)
{
	return stat_file(path, status);
}

EXPORT int
unlink(const char *path)
{
	char buffer[PATH_MAX];
	const char *name = name_of(path, buffer);
	struct file *file;
	int result;

	if (!in_volume(boreal_file_kind(name)))
		return NEXT(unlink)(path);
	file_table_lock();
	if ((result = NEXT(unlink)(path)) == 0 && (file = file_find(name)))
		file_remove(file);
	file_table_unlock();
	return result;
}

static bool
is_directory(const char *path)
{
	const int fd = NEXT(open)(path, O_PATH | O_DIRECTORY | O_CLOEXEC);

	return fd >= 0 && NEXT(close)(fd) == 0;
}

EXPORT int
rename(const char *from_path, const char *to_path)
{
	char from_buffer[PATH_MAX], to_buffer[PATH_MAX];
	const char *from = name_of(from_path, from_buffer), *to = name_of(to_path, to_buffer);
	const enum file_kind kind = boreal_file_kind(from);
	struct file *file;
	int result;

	if ((boreal_is_volume_directory(from) || boreal_is_volume_directory(to)) &&
		is_directory(from_path))
		return refuse("renaming a directory", from_path);
	if (!in_volume(kind) && !in_volume(boreal_file_kind(to)))
		return NEXT(rename)(from_path, to_path);
	/* Without a name for it, either path may just lack its directory. */
	if (from && to && kind != boreal_file_kind(to))
		return refuse("renaming a file to another kind", from_path);
	file_table_lock();
	file = from ? file_find(from) : NULL;
	if (!file || !to)
	{
		errno = NEXT(access)(from_path, F_OK) < 0 ? ENOENT : EXDEV;
		result = -1;
	}
	else if ((result = NEXT(rename)(from_path, to_path)) == 0)
		file_rename(file, to);
	file_table_unlock();
	return result;
}

static bool
names_volume_file(const char *path)
{
	char buffer[PATH_MAX];

	return boreal_file_kind(name_of(path, buffer)) != FILE_LOCAL;
}

EXPORT int
link(const char *from, const char *to)
{
	if (names_volume_file(from) || names_volume_file(to))
		return refuse("a link", to);
	return NEXT(link)(from, to);
}

EXPORT int
symlink(const char *target, const char *path)
{
	return names_volume_file(path) ? refuse("a link", path) : NEXT(symlink)(target, path);
}

static int
change_directory(enum item_kind kind, const char *path, mode_t mode)
{
	char buffer[PATH_MAX];
	const char *name = name_of(path, buffer);
	int result;

	file_table_lock();
	result = kind == ITEM_MKDIR ? NEXT(mkdir)(path, mode) : NEXT(rmdir)(path);
	if (result == 0 && boreal_is_volume_directory(name))
		wal_log(WAL_METADATA, kind, NULL, 0, name, strlen(name));
	file_table_unlock();
	return result;
}

EXPORT int
mkdir(const char *path, mode_t mode)
{
	return change_directory(ITEM_MKDIR, path, mode);
}

EXPORT int
rmdir(const char *path)
{
	return change_directory(ITEM_RMDIR, path, 0);
}

EXPORT int
remove(const char *path)
{
	return unlink(path) == 0 ? 0 : errno == EISDIR ? rmdir(path) : -1;
}
