#include "lease.h"

#include "disk_space.h"
#include "lease_file.h"
#include "pg_symbols.h"

static struct lease_file *lease;

void
lease_init(void)
{
	lease = map_shared_file("lease", sizeof *lease, true);
}

bool
has_lease(void)
{
	return lease != NULL;
}

uint64_t
durable_lsn(void)
{
	return lease ? __atomic_load_n(&lease->durable_lsn, __ATOMIC_ACQUIRE) : UINT64_MAX;
}

/* For the extension's rds.global_db_rpo. */
EXPORT bool
boreal_commits_wait(void)
{
	return lease && lease_commits_wait(lease);
}

/* For the extension's group_commit.c. */
EXPORT int64_t
boreal_group_interval_us(void)
{
	return lease ? lease_group_interval_us(lease) : 0;
}

/* For the extension's remote_apply.c. */
EXPORT void
boreal_count_remote_apply(int change)
{
	if (lease)
		__atomic_add_fetch(&lease->remote_apply_commits, (uint64_t) change, __ATOMIC_SEQ_CST);
}

/* These three are for the extension's disk_full.c. */
EXPORT bool
boreal_disk_full(void)
{
	return lease && lease_disk_full(lease);
}

EXPORT const char *
boreal_disk_full_remedy(void)
{
	return lease->disk_full_remedy;
}

/* Whether the WAL up to `end` could fill this disk, once six nodes have stored and indexed it. */
EXPORT bool
boreal_wal_outruns_disk(uint64_t end)
{
	enum { HARMLESS_BYTES = 4 << 20, COPIES = 8 };
	const uint64_t durable = durable_lsn();

	return end > durable && end - durable > HARMLESS_BYTES &&
		   !has_space(100, COPIES * (end - durable));
}

static bool
may_serve(void)
{
	if (lease_expired(lease))
		return false;
	/* Subscribers must still be able to confirm the last transactions. */
	return !lease_draining(lease) || pg.IsTransactionOrTransactionBlock() || *pg.am_walsender;
}

bool
wait_for_lease(int fd)
{
	const struct timespec pause = {.tv_nsec = LEASE_POLL_MS * 1000 * 1000};

	if (!lease || may_serve() || !is_tcp(fd))
		return true;
	while (!may_serve())
	{
		if (*pg.ProcDiePending || (getpid() != postmaster_pid && getppid() != postmaster_pid))
			return false;
		nanosleep(&pause, NULL); /* PostgreSQL's signal handlers run meanwhile */
	}
	return true;
}
