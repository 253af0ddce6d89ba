#include "decoding.h"

#include <fcntl.h>

#include "agent_client.h"
#include "interrupts.h"
#include "lease.h"
#include "pg_symbols.h"

enum {
	SEGMENT_SHIFT = 24, /* 16 MiB */
	FIELD_DIGITS = 8,	/* a segment's name has three such fields */
	POLL_NS = 1000 * 1000,
	MAX_AHEAD_BYTES = 64 << 20,
	AHEAD_POLL_NS = 10 * POLL_NS
};

static int segment_fd = -1; /* the segment opened last for decoding, and its first LSN */
static uint64_t segment_start;

static uint64_t
name_field(const char *name, int which)
{
	char digits[FIELD_DIGITS + 1] = {0};

	memcpy(digits, name + which * FIELD_DIGITS, FIELD_DIGITS);
	return strtoull(digits, NULL, 16);
}

static bool
opens_for_decoding(const char *path, int flags, uint32_t *timeline, uint64_t *segment)
{
	static const char directory[] = "pg_wal/";
	const char *name = path + sizeof directory - 1;

	if ((flags & O_ACCMODE) != O_RDONLY || strncmp(path, directory, sizeof directory - 1) != 0 ||
		strspn(name, "0123456789ABCDEF") != 3 * FIELD_DIGITS || name[3 * FIELD_DIGITS] ||
		(*pg.am_walsender && !*pg.am_db_walsender) || pg.RecoveryInProgress())
		return false;
	*timeline = (uint32_t) name_field(name, 0);
	*segment = name_field(name, 1) << (32 - SEGMENT_SHIFT) | name_field(name, 2);
	return true;
}

bool
restore_wal_segment(const char *path, int flags)
{
	uint32_t timeline;
	uint64_t segment;

	if (opens_for_decoding(path, flags, &timeline, &segment))
	{
		const struct page_tag wanted = {.relation = timeline, .block = (uint32_t) segment};

		if (agent_call(FETCH_WAL, &wanted))
			return true;
	}
	errno = ENOENT;
	return false;
}

void
decoding_on_open(int fd, const char *path, int flags)
{
	uint32_t timeline;
	uint64_t segment;

	if (opens_for_decoding(path, flags, &timeline, &segment))
	{
		segment_fd = fd;
		segment_start = segment << SEGMENT_SHIFT;
	}
	else if (fd == segment_fd)
		segment_fd = -1; /* the descriptor was reused */
}

static bool
wait_until_durable(uint64_t lsn)
{
	const struct timespec pause = {.tv_nsec = POLL_NS};

	while (durable_lsn() < lsn)
	{
		if (cancel_pending() && !process_interrupts())
		{
			errno = ECANCELED;
			return false;
		}
		nanosleep(&pause, NULL);
	}
	return true;
}

bool
wait_before_wal_read(int fd, off_t offset, size_t length)
{
	uint64_t end, flushed;

	if (fd != segment_fd || fd < 0)
		return true;
	/* PostgreSQL reads whole pages, but uses the last one only up to the flush position. */
	end = segment_start + (uint64_t) offset + length;
	flushed = pg.GetFlushRecPtr(NULL);
	return wait_until_durable(end < flushed ? end : flushed);
}

bool
wait_before_subscriber_send(void)
{
	return !pg.MyLogicalRepWorker || !*pg.MyLogicalRepWorker ||
		   wait_until_durable(pg.GetFlushRecPtr(NULL));
}

void
wait_before_page_write(void)
{
	const struct timespec pause = {.tv_nsec = AHEAD_POLL_NS};
	const uint64_t written = *pg.XactLastRecEnd;

	/* The checkpointer must go on: a shutdown waits for it. */
	if (*pg.MyBackendType != pg_abi.backend && *pg.MyBackendType != pg_abi.background_worker &&
		*pg.MyBackendType != pg_abi.autovacuum_worker)
		return;
	while (written > MAX_AHEAD_BYTES && written - MAX_AHEAD_BYTES > durable_lsn() &&
		   !*pg.CritSectionCount && !cancel_pending() && getppid() == postmaster_pid)
		nanosleep(&pause, NULL);
}
