/*
 * The shim's part for logical replication: what a subscriber is told is durable.
 *
 * PostgreSQL decodes whatever is flushed here, and a flush here makes nothing durable: a failover
 * could take back what a subscriber has already applied, and it would then pass over what the next
 * writer logs at the same place. So whoever decodes reads no further than the volume's log is durable.
 * The agent keeps that LSN beside the lease (compute_node/lease.py).
 *
 * The process that ships the log reads the same files, and must not wait: it is what makes the log
 * durable. It is the only walsender without a database. In recovery all log is durable.
 *
 * The other way round, a subscription here tells its publisher what is flushed, and the publisher lets
 * that go. Its commits do not wait to be durable (CREATE SUBSCRIPTION, synchronous_commit); so what it
 * sends does, for as long as anything flushed before is not.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

#include "shim.h"

enum {
	SEGMENT_SHIFT = 24,			/* 16 MiB */
	PART_DIGITS = 8,			/* a segment's name has three such parts */
	POLL_NS = 1000 * 1000
};

static int decoded = -1;		/* the segment that was opened last, and its first LSN */
static uint64_t decoded_start;

/* PostgreSQL's own (replication/walsender.h, access/xlog.h). */
static const bool *walsender, *walsender_of_database;
static void *const *subscription;	/* set in the processes that apply changes (worker_internal.h) */
static bool (*in_recovery)(void);
static uint64_t (*flushed_lsn)(uint32_t *timeline);

__attribute__((constructor)) static void
start(void)
{
	if (!dlsym(RTLD_DEFAULT, "UsedShmemSegAddr"))
		return;					/* not PostgreSQL */
	walsender = dlsym(RTLD_DEFAULT, "am_walsender");
	walsender_of_database = dlsym(RTLD_DEFAULT, "am_db_walsender");
	subscription = dlsym(RTLD_DEFAULT, "MyLogicalRepWorker");
	in_recovery = (bool (*)(void)) dlsym(RTLD_DEFAULT, "RecoveryInProgress");
	flushed_lsn = (uint64_t (*)(uint32_t *)) dlsym(RTLD_DEFAULT, "GetFlushRecPtr");
	if (!walsender || !walsender_of_database || !subscription || !in_recovery
		|| !flushed_lsn)
		die("this PostgreSQL lacks a symbol the shim needs; it is made for version 16");
}

static uint64_t
part(const char *name, int which)
{
	char digits[PART_DIGITS + 1] = {0};

	memcpy(digits, name + which * PART_DIGITS, PART_DIGITS);
	return strtoull(digits, NULL, 16);
}

bool
is_decoded(const char *path, int flags, struct wal_segment *segment)
{
	static const char directory[] = "pg_wal/";
	const char *name = path + sizeof directory - 1;

	if ((flags & O_ACCMODE) != O_RDONLY || strncmp(path, directory, sizeof directory - 1) != 0
		|| strspn(name, "0123456789ABCDEF") != 3 * PART_DIGITS || name[3 * PART_DIGITS]
		|| (*walsender && !*walsender_of_database) || in_recovery())
		return false;
	segment->timeline = (uint32_t) part(name, 0);
	segment->number = part(name, 1) << (32 - SEGMENT_SHIFT) | part(name, 2);
	return true;
}

void
log_opened(int fd, const char *path, int flags)
{
	struct wal_segment segment;

	if (is_decoded(path, flags, &segment)) {
		decoded = fd;
		decoded_start = segment.number << SEGMENT_SHIFT;
	} else if (fd == decoded)
		decoded = -1;			/* another file has its number now */
}

/* Wait until the log is durable up to there; false with errno if this process is to end instead. */
static bool
wait_durable(uint64_t end)
{
	const struct timespec pause = {.tv_nsec = POLL_NS};

	while (durable_lsn() < end) {
		if (is_unwanted() && !goes_on_after_interrupts()) {
			errno = ECANCELED;
			return false;
		}
		nanosleep(&pause, NULL);
	}
	return true;
}

bool
may_read_log(int fd, off_t offset, size_t length)
{
	uint64_t end, flushed;

	if (fd != decoded || fd < 0)
		return true;
	/* Whole pages are read, but of the last one PostgreSQL takes only what was flushed before. */
	end = decoded_start + (uint64_t) offset + length;
	flushed = flushed_lsn(NULL);
	return wait_durable(end < flushed ? end : flushed);
}

bool
sends_log(void)
{
	return walsender && *walsender;
}

bool
may_confirm(void)
{
	return !subscription || !*subscription || wait_durable(flushed_lsn(NULL));
}
