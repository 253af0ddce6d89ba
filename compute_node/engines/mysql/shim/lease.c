#include "lease.h"

#include <poll.h>

#include "lease_file.h"
#include "mysqld_symbols.h"

static struct lease_file *lease;

void
lease_init(const char *page_socket)
{
	char path[PATH_MAX];
	size_t length;

	snprintf(path, sizeof path, "%s.lease", page_socket);
	lease = map_file(path, true, &length);
}

/* These two are for the plugin's disk_full.c. */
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

int64_t
group_interval_us(void)
{
	return lease ? lease_group_interval_us(lease) : 0;
}

static bool
may_serve(void)
{
	return !lease_expired(lease) && (!lease_draining(lease) || session_in_transaction());
}

ssize_t
hold_for_lease(int fd, ssize_t received)
{
	/* KILL shuts the socket down, which poll() reports without being asked. */
	struct pollfd ended = {.fd = fd};

	if (received <= 0 || !lease || may_serve() || !is_tcp(fd))
		return received;
	while (!may_serve())
		if (NEXT(poll)(&ended, 1, LEASE_POLL_MS) > 0)
		{
			errno = ECONNRESET;
			return -1;
		}
	return received;
}

void
hold_for_rpo(void)
{
	while (lease && lease_commits_wait(lease))
		NEXT(poll)(NULL, 0, LEASE_POLL_MS);
}
