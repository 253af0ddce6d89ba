/*
 * Preloaded into a process, it appends each change below the directory RECORDED to the file
 * RECORDING, in the order in which they happen. recording.py reads that file.
 *
 * No call announces a store to a shared mapping. So each mapped file is compared with a copy before
 * every sync and note, and its changed sectors are recorded as writes.
 *
 * No sync is really made, since only the recording is used.
 */
#undef _FORTIFY_SOURCE /* which defines some of these functions inline */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name)) dlsym(RTLD_NEXT, #name))
#define ALIAS(name, of) __typeof__(name) name __attribute__((alias(#of)))

enum { SECTOR_BYTES = 512, MAX_MAPPINGS = 512 };

/* A path relative to RECORDED, with a leading slash unless it is that directory. */
typedef char Path[PATH_MAX];

static struct mapping
{
	char *address, *copy;
	size_t bytes;
	int file; /* never closed: that would release the process's locks on the file */
} mappings[MAX_MAPPINGS];
static int mapping_count, recording;
static const char *root;

/* Held from before a change until it is recorded. */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static void __attribute__((constructor))
start(void)
{
	recording = REAL(open)(getenv("RECORDING"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
	root = getenv("RECORDED");
}

static void
record(char kind, uint64_t inode, uint64_t number, const void *data, size_t bytes)
{
	uint64_t header[] = {kind, inode, number, bytes};
	struct iovec parts[] = {{header, sizeof header}, {(void *) data, bytes}};

	if (REAL(writev)(recording, parts, 2) != (ssize_t) (sizeof header + bytes))
		abort();
}

static uint64_t
inode_of(int directory, const char *name)
{
	struct stat status;

	if (fstatat(directory, name, &status, AT_EMPTY_PATH))
		abort();
	return status.st_ino;
}

/* Resolve `name` in `directory` as openat does, or the file `directory` if the name is empty. */
static bool
is_recorded(int directory, const char *name, Path path)
{
	char link[32], whole[2 * PATH_MAX] = "";
	struct stat status;

	if (!root)
		return false;
	if (*name != '/')
	{
		snprintf(link, sizeof link, "/proc/self/fd/%d", directory);
		if (fstat(directory, &status) || !status.st_nlink || readlink(link, whole, PATH_MAX) < 0)
			return false;
		strcat(whole, *name ? "/" : "");
	}
	strcat(whole, name);
	const char *rest = whole + strlen(root);
	if (strncmp(whole, root, strlen(root)) || (*rest && *rest != '/'))
		return false;
	strcpy(path, rest);
	return true;
}

/* Return the result of `call`. If that succeeds on a recorded file, run the statement after it. */
#define RECORDING(directory, name, call, ...)                                                      \
	Path path;                                                                                     \
	if (!is_recorded(directory, name, path))                                                       \
		return call;                                                                               \
	pthread_mutex_lock(&mutex);                                                                    \
	const __auto_type result = call;                                                               \
	if ((intptr_t) result != -1)                                                                   \
		__VA_ARGS__;                                                                               \
	pthread_mutex_unlock(&mutex);                                                                  \
	return result

/* --- syncs and mappings --- */

static void
record_stores(void)
{
	char sector[SECTOR_BYTES];

	for (struct mapping *each = mappings; each < mappings + mapping_count; each++)
		for (size_t at = 0; at < each->bytes; at += SECTOR_BYTES)
		{
			const ssize_t bytes = pread(each->file, sector, SECTOR_BYTES, at);

			if (bytes > 0 && memcmp(sector, each->copy + at, bytes))
				record('W', inode_of(each->file, ""), at, memcpy(each->copy + at, sector, bytes),
					   bytes);
		}
}

static void
record_sync(int file, const char *path)
{
	record_stores();
	record('S', inode_of(file, ""), 0, path, strlen(path));
}

/* Record something that the process has to say, such as an acknowledgement. */
void
record_note(const char *data, size_t bytes)
{
	pthread_mutex_lock(&mutex);
	record_stores();
	record('N', 0, 0, data, bytes);
	pthread_mutex_unlock(&mutex);
}

int
fsync(int file)
{
	RECORDING(file, "", 0, record_sync(file, path));
}

static void
add_mapping(char *address, size_t bytes, int file, off64_t offset)
{
	char *copy = calloc(1, bytes + SECTOR_BYTES);

	if (offset || mapping_count == MAX_MAPPINGS || pread(file, copy, bytes, 0) < 0)
		abort();
	record_stores(); /* those through another mapping, which `copy` has already */
	mappings[mapping_count++] = (struct mapping){address, copy, bytes, dup(file)};
}

void *
mmap64(void *address, size_t bytes, int protection, int flags, int file, off64_t offset)
{
	const bool can_store = flags & MAP_SHARED && protection & PROT_WRITE;

	RECORDING(can_store ? file : -1, "",
			  REAL(mmap64)(address, bytes, protection, flags, file, offset),
			  add_mapping(result, bytes, file, offset));
}

int
msync(void *address, size_t bytes, int flags)
{
	int file = -1;

	pthread_mutex_lock(&mutex);
	for (struct mapping *each = mappings; each < mappings + mapping_count; each++)
		if (each->address == address && each->bytes == bytes && flags & MS_SYNC)
			file = each->file; /* the last one: addresses are reused */
	pthread_mutex_unlock(&mutex);
	return fsync(file);
}

/* --- contents --- */

static void
record_write(int file, const char *path, const struct iovec *parts, size_t bytes, off64_t offset)
{
	for (size_t done = 0, more; done < bytes; done += more, parts++)
	{
		more = parts->iov_len < bytes - done ? parts->iov_len : bytes - done;
		record('W', inode_of(file, ""), offset + done, parts->iov_base, more);
	}
	/* This syncs only the write. LMDB uses it for its meta page, right after it synced the rest. */
	if (fcntl(file, F_GETFL) & O_DSYNC)
		record_sync(file, path);
}

ssize_t
pwrite64(int file, const void *data, size_t bytes, off64_t offset)
{
	RECORDING(file, "", REAL(pwrite64)(file, data, bytes, offset),
			  record_write(file, path, &(struct iovec){(void *) data, bytes}, result, offset));
}

ssize_t
writev(int file, const struct iovec *parts, int count)
{
	RECORDING(file, "", REAL(writev)(file, parts, count),
			  record_write(file, path, parts, result, lseek(file, 0, SEEK_CUR) - result));
}

ssize_t
write(int file, const void *data, size_t bytes)
{
	return writev(file, &(struct iovec){(void *) data, bytes}, 1);
}

int
ftruncate64(int file, off64_t bytes)
{
	RECORDING(file, "", REAL(ftruncate64)(file, bytes),
			  record('T', inode_of(file, ""), bytes, "", 0));
}

/* --- names --- */

static void
record_open(int file, const char *path, int flags)
{
	if (flags & O_CREAT)
		record('C', inode_of(file, ""), 0, path, strlen(path));
	if (flags & O_TRUNC)
		record('T', inode_of(file, ""), 0, "", 0);
}

int
open64(const char *name, int flags, ...)
{
	va_list rest;

	va_start(rest, flags);
	const mode_t mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, int) : 0;
	va_end(rest);
	RECORDING(AT_FDCWD, name, REAL(open64)(name, flags, mode), record_open(result, path, flags));
}

int
mkdir(const char *name, mode_t mode)
{
	RECORDING(AT_FDCWD, name, REAL(mkdir)(name, mode),
			  record('D', inode_of(AT_FDCWD, name), 0, path, strlen(path)));
}

/* Record two paths. The number is the length of the first. */
static void
record_paths(char kind, const char *path, int directory, const char *new_name)
{
	char both[2 * PATH_MAX];

	if (!is_recorded(directory, new_name, stpcpy(both, path)))
		abort();
	record(kind, 0, strlen(path), both, strlen(both));
}

int
rename(const char *name, const char *new_name)
{
	RECORDING(AT_FDCWD, name, REAL(rename)(name, new_name),
			  record_paths('R', path, AT_FDCWD, new_name));
}

int
linkat(int directory, const char *name, int new_directory, const char *new_name, int flags)
{
	RECORDING(directory, name, REAL(linkat)(directory, name, new_directory, new_name, flags),
			  record_paths('L', path, new_directory, new_name));
}

int
unlinkat(int directory, const char *name, int flags)
{
	RECORDING(directory, name, REAL(unlinkat)(directory, name, flags),
			  record('U', 0, 0, path, strlen(path)));
}

int
unlink(const char *name)
{
	return unlinkat(AT_FDCWD, name, 0);
}

int
rmdir(const char *name)
{
	return unlinkat(AT_FDCWD, name, AT_REMOVEDIR);
}

ALIAS(fdatasync, fsync);
ALIAS(ftruncate, ftruncate64);
ALIAS(mmap, mmap64);
ALIAS(open, open64);
ALIAS(pwrite, pwrite64);
