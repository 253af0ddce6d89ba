/*
 * LD_PRELOAD library that skips the syncs of a throwaway fleet's files (boreal/local/throwaway.py).
 *
 * It is loaded from FLEET/engine/, and acts only if FLEET has the file MARKER, and only on
 * files in FLEET. So no environment variable can extend it to a lasting fleet, an archive elsewhere
 * or the downloaded engines. Writes still reach the kernel, so a killed process loses nothing.
 */
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE /* it makes `open` an inline function */
#include <dlfcn.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define MARKER "boreal-throwaway"
#define NEXT(name) ((__typeof__(&name)) dlsym(RTLD_NEXT, #name))

/* Looked up ahead, because `open` is also called where `dlsym` is not safe, as after a fork. */
static __typeof__(&open) next_open, next_open64;

static char fleet[PATH_MAX];
static size_t fleet_length; /* 0 if nothing is skipped */

static __attribute__((constructor)) void
begin(void)
{
	Dl_info library;
	char path[PATH_MAX + sizeof "/" MARKER];

	next_open = NEXT(open);
	next_open64 = NEXT(open64);
	if (!dladdr(fleet, &library))
		return;
	snprintf(path, sizeof path, "%s", library.dli_fname);
	if (!realpath(dirname(dirname(path)), fleet))
		return;
	snprintf(path, sizeof path, "%s/" MARKER, fleet);
	if (access(path, F_OK) == 0)
		fleet_length = strlen(fleet);
}

static bool
is_in_fleet(const char *real_path)
{
	return fleet_length && strncmp(real_path, fleet, fleet_length) == 0 &&
		   (real_path[fleet_length] == '/' || real_path[fleet_length] == '\0');
}

static bool
links_into_fleet(const char *link)
{
	char path[PATH_MAX];
	const ssize_t length = readlink(link, path, sizeof path - 1);

	if (length < 0)
		return false;
	path[length] = '\0';
	return is_in_fleet(path);
}

/*
 * Looking up the path would be a quarter of a small append's time. So the open file is marked with
 * a signal for O_ASYNC, which has no effect on regular files, and the mark ends when it is closed.
 */
static bool
is_skipped(int fd)
{
	char link[32];

	if (fcntl(fd, F_GETSIG) == SIGURG)
		return true;
	snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
	if (!links_into_fleet(link))
		return false;
	fcntl(fd, F_SETSIG, SIGURG);
	return true;
}

/* LMDB commits through a second descriptor of its file, which it opens with O_DSYNC. */
static int
open_with(int (*next)(const char *, int, ...), const char *path, int flags, va_list rest)
{
	const bool creates = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE;
	char *real_path = flags & O_DSYNC ? realpath(path, NULL) : NULL;

	if (real_path && is_in_fleet(real_path))
		flags &= ~O_SYNC; /* which includes O_DSYNC */
	free(real_path);
	return next(path, flags, creates ? va_arg(rest, mode_t) : 0);
}

#pragma GCC visibility push(default)

int
fsync(int fd)
{
	return is_skipped(fd) ? 0 : NEXT(fsync)(fd);
}

int
fdatasync(int fd)
{
	return is_skipped(fd) ? 0 : NEXT(fdatasync)(fd);
}

/* Only a whole mapping is recognized. */
int
msync(void *address, size_t length, int flags)
{
	const size_t start = (size_t) address, page = (size_t) getpagesize();
	char link[64];

	snprintf(link, sizeof link, "/proc/self/map_files/%zx-%zx", start,
			 start + (length + page - 1) / page * page);
	return links_into_fleet(link) ? 0 : NEXT(msync)(address, length, flags);
}

int
open(const char *path, int flags, ...)
{
	va_list rest;
	int fd;

	va_start(rest, flags);
	fd = open_with(next_open ? next_open : NEXT(open), path, flags, rest);
	va_end(rest);
	return fd;
}

int
open64(const char *path, int flags, ...)
{
	va_list rest;
	int fd;

	va_start(rest, flags);
	fd = open_with(next_open64 ? next_open64 : NEXT(open64), path, flags, rest);
	va_end(rest);
	return fd;
}
