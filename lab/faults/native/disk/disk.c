/*
 * LD_PRELOAD library that injects disk faults into a storage node.
 *
 * LAB_DISK is the node's directory. LAB_DISK_FAULT is slow, failing or full. The fault is
 * active only while the file LAB_DISK_WHILE exists. Without LAB_DISK_FAULT, that file is a
 * symbolic link to the name of the fault, which can thus change without a restart.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

enum { SLOW_US = 200 * 1000 };

#define REAL(name) ((__typeof__(&name)) dlsym(RTLD_NEXT, #name))

static const char *directory, *fault, *flag;

static __attribute__((constructor)) void
begin(void)
{
	directory = getenv("LAB_DISK");
	fault = getenv("LAB_DISK_FAULT");
	flag = getenv("LAB_DISK_WHILE");
}

static int
is_active(const char *what)
{
	char linked[16] = "";

	if (fault)
		return !strcmp(fault, what) && !access(flag, F_OK);
	return readlink(flag, linked, sizeof linked - 1) > 0 && !strcmp(linked, what);
}

/* Whether `fd` is a file of the node, and this fault is active. */
static int
has_fault(int fd, const char *what)
{
	char link[64], path[PATH_MAX];
	int saved = errno;
	ssize_t length = -1;

	if (directory && flag && is_active(what))
	{
		snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
		length = readlink(link, path, sizeof path - 1);
	}
	errno = saved;
	if (length < 0)
		return 0;
	path[length] = 0;
	return !strncmp(path, directory, strlen(directory)) && path[strlen(directory)] == '/';
}

static int
synced(int fd, int (*sync)(int))
{
	if (has_fault(fd, "slow"))
		usleep(SLOW_US);
	if (!has_fault(fd, "failing"))
		return sync(fd);
	errno = EIO;
	return -1;
}

static int
full(int fd)
{
	if (!has_fault(fd, "full"))
		return 0;
	errno = ENOSPC;
	return 1;
}

#pragma GCC visibility push(default)

int
fsync(int fd)
{
	return synced(fd, REAL(fsync));
}

int
fdatasync(int fd)
{
	return synced(fd, REAL(fdatasync));
}

ssize_t
write(int fd, const void *data, size_t size)
{
	return full(fd) ? -1 : REAL(write)(fd, data, size);
}

ssize_t
pwrite(int fd, const void *data, size_t size, off_t offset)
{
	return full(fd) ? -1 : REAL(pwrite)(fd, data, size, offset);
}

ssize_t
pwrite64(int fd, const void *data, size_t size, off64_t offset)
{
	return full(fd) ? -1 : REAL(pwrite64)(fd, data, size, offset);
}

ssize_t
pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
	return full(fd) ? -1 : REAL(pwritev)(fd, parts, count, offset);
}

int
posix_fallocate(int fd, off_t offset, off_t size)
{
	return full(fd) ? ENOSPC : REAL(posix_fallocate)(fd, offset, size);
}

int
posix_fallocate64(int fd, off64_t offset, off64_t size)
{
	return full(fd) ? ENOSPC : REAL(posix_fallocate64)(fd, offset, size);
}
