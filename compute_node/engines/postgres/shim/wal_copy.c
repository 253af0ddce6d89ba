#include "wal_copy.h"

#include <fcntl.h>

static int copy_fd = -1; /* a new file, which PostgreSQL only appends to */

void
wal_copy_on_open(int fd, const char *path, int flags)
{
	static const char temporary[] = "pg_wal/xlogtemp.";

	if (flags & O_EXCL && strncmp(path, temporary, sizeof temporary - 1) == 0)
		copy_fd = fd;
}

void
wal_copy_on_close(int fd)
{
	if (fd == copy_fd)
		copy_fd = -1;
}

bool
wal_copy_append_hole(int fd, const void *buffer, size_t length)
{
	off_t end;

	if (fd != copy_fd || length != BLCKSZ || !is_zeros(buffer, length))
		return false;
	end = lseek(fd, 0, SEEK_CUR) + BLCKSZ;
	return end >= BLCKSZ && NEXT(ftruncate)(fd, end) == 0 && lseek(fd, end, SEEK_SET) == end;
}
