#include "wal_copy.h"

#include <fcntl.h>

static int copy_fd = -1; /* a new file, which PostgreSQL only appends to */
static char last_page[BLCKSZ];

void
wal_copy_on_open(int fd, const char *path, int flags)
{
	static const char temporary[] = "pg_wal/xlogtemp.";

	if (flags & O_EXCL && strncmp(path, temporary, sizeof temporary - 1) == 0)
	{
		copy_fd = fd;
		memset(last_page, 0, BLCKSZ);
	}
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

	if (fd != copy_fd || length != BLCKSZ)
		return false;
	if (memcmp(buffer, last_page, BLCKSZ) != 0)
	{
		memcpy(last_page, buffer, BLCKSZ);
		return false;
	}
	end = lseek(fd, 0, SEEK_CUR) + BLCKSZ;
	return end >= BLCKSZ && NEXT(ftruncate)(fd, end) == 0 && lseek(fd, end, SEEK_SET) == end;
}
