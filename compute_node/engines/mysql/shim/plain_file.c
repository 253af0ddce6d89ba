/*
 * Logs writes to files that are not tablespaces, as ITEM_BYTES (items.h has the format).
 *
 * Invariant: bytes are logged before they are written locally, under the file's lock, so the WAL
 * has a file's writes in their order. test_mysql_shim_files.py compares the volume with the files.
 */
#include "plain_file.h"

#include "group_commit.h"
#include "lease.h"
#include "local_file.h"
#include "page_miss.h"
#include "wal.h"

struct __attribute__((packed)) bytes_head
{
	uint32_t file;
	uint64_t offset;
};

_Static_assert(sizeof(struct bytes_head) == 12, "the fixed fields of ITEM_BYTES");

static void
log_bytes(const struct file *file, const uint8_t *bytes, size_t length, uint64_t offset)
{
	/* The time comes first: a prefix of the WAL that has these bytes has the commit. */
	if (file->kind == FILE_BINLOG)
		wal_log_time();
	for (size_t done = 0; done < length; done += RECORD_TARGET_BYTES)
	{
		const struct bytes_head head = {file->number, offset + done};

		wal_log(WAL_BYTES, ITEM_BYTES, &head, sizeof head, bytes + done,
				MIN(length - done, RECORD_TARGET_BYTES));
	}
	COUNT(file_bytes, length);
}

/* Takes the file's lock once these bytes are local. False, without it, if a fetch failed. */
static bool
lock_filled(struct file *file, int fd, uint64_t offset, uint64_t length)
{
	bool filled;

	pthread_rwlock_rdlock(&file->eviction_lock);
	if ((filled = fill_holes(file, fd, offset, length)))
		pthread_mutex_lock(&file->lock);
	pthread_rwlock_unlock(&file->eviction_lock);
	return filled;
}

bool
plain_write(struct file *file, int fd, const uint8_t *bytes, size_t length, uint64_t offset)
{
	if (file->kind == FILE_BINLOG)
	{
		hold_for_rpo(); /* a transaction that is not in the binlog is rolled back */
		group_commit_arrive();
	}
	if (!lock_filled(file, fd, offset, length))
		return false;
	if (!file->removed)
		log_bytes(file, bytes, length, offset);
	write_locally(file, fd, bytes, length, offset);
	set_file_size(file, MAX(file->size, offset + length));
	pthread_mutex_unlock(&file->lock);
	return true;
}

bool
plain_resize(struct file *file, int fd, uint64_t size)
{
	if (!lock_filled(file, fd, size, size % BLOCK_BYTES ? 1 : 0))
		return false;
	resize_file(file, fd, size);
	pthread_mutex_unlock(&file->lock);
	return true;
}
