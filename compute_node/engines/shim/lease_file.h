/* The writer's lease, as compute_node/lease.py shares it with the shims of all engines. */
#pragma once

#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>
#include <time.h>

/* How often a held message looks at the lease. */
enum { LEASE_POLL_MS = 5 };

struct lease_file
{
	uint64_t expires_ns; /* CLOCK_MONOTONIC; 0: no lease is needed */
	uint64_t draining;	 /* not 0: no transaction may start */
	uint64_t durable_lsn;
	uint64_t commits_until_ns;	   /* rds.global_db_rpo; 0: no limit */
	uint64_t remote_apply_commits; /* in progress; the server writes it */
	uint64_t disk_full;			   /* not 0: clients' writes are refused */
	uint64_t group_interval_us;	   /* 0: a group of commits waits until the last is durable */
	char disk_full_remedy[400];	   /* for their error; the last byte is always 0 */
};

static inline bool
deadline_passed(const uint64_t *deadline)
{
	const uint64_t deadline_ns = __atomic_load_n(deadline, __ATOMIC_ACQUIRE);
	struct timespec now;

	if (deadline_ns == 0)
		return false;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * UINT64_C(1000000000) + now.tv_nsec >= deadline_ns;
}

static inline bool
lease_expired(const struct lease_file *lease)
{
	return deadline_passed(&lease->expires_ns);
}

static inline bool
lease_commits_wait(const struct lease_file *lease)
{
	return deadline_passed(&lease->commits_until_ns);
}

static inline bool
lease_draining(const struct lease_file *lease)
{
	return __atomic_load_n(&lease->draining, __ATOMIC_ACQUIRE) != 0;
}

static inline bool
lease_disk_full(const struct lease_file *lease)
{
	return __atomic_load_n(&lease->disk_full, __ATOMIC_ACQUIRE) != 0;
}

static inline int64_t
lease_group_interval_us(const struct lease_file *lease)
{
	return (int64_t) __atomic_load_n(&lease->group_interval_us, __ATOMIC_RELAXED);
}

/* Clients connect by TCP. The agent's own sessions do not, and are never held. */
static inline bool
is_tcp(int fd)
{
	struct sockaddr_storage own;
	socklen_t length = sizeof own;

	return getsockname(fd, (struct sockaddr *) &own, &length) == 0 &&
		   (own.ss_family == AF_INET || own.ss_family == AF_INET6);
}
