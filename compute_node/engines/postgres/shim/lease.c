#include "lease.h"

#include "pg_symbols.h"

enum { POLL_NS = 5 * 1000 * 1000 };

static const struct
{
	uint64_t expires_ns; /* CLOCK_MONOTONIC; 0: no lease is needed */
	uint64_t draining;	 /* not 0: no transaction may start */
	uint64_t durable_lsn;
} *lease;

void
lease_init(void)
{
	lease = map_shared_file("lease", sizeof *lease, false);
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

static bool
may_serve(void)
{
	const uint64_t expires_ns = __atomic_load_n(&lease->expires_ns, __ATOMIC_ACQUIRE);

	if (expires_ns != 0 && (uint64_t) monotonic_ns() >= expires_ns)
		return false;
	/* Subscribers must still be able to confirm the last transactions. */
	return __atomic_load_n(&lease->draining, __ATOMIC_ACQUIRE) == 0 ||
		   pg.IsTransactionOrTransactionBlock() || *pg.am_walsender;
}

bool
wait_for_lease(int fd)
{
	const struct timespec pause = {.tv_nsec = POLL_NS};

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
